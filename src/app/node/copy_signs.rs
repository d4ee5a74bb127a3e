//! What the supervisor tells the status about this node's copies of the bot. None of it is in the replicated state.

use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use super::own_deploys::OwnDeploys;
use apolo_base::model::{BotShard, CopyUsage, FolderSigns, Unpoisoned as _};

/// The supervisor writes this, and the health monitor reads it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopySigns(Arc<Mutex<ShownSigns>>);

#[derive(Debug, Default)]
struct ShownSigns {
    usages: Vec<(Option<BotShard>, watch::Receiver<Option<CopyUsage>>)>,
    folder: Option<FolderSigns>,
    was_killed_in_deploy: bool,
    deploys: OwnDeploys,
    has_ended_late: bool,
}

impl CopySigns {
    /// Shows what a copy uses, until the result is dropped.
    pub(crate) fn show_usage(&self, shard: Option<BotShard>) -> watch::Sender<Option<CopyUsage>> {
        let (sender, usage) = watch::channel(None);
        self.0.lock().unpoisoned().usages.push((shard, usage));
        sender
    }

    /// What this node's copies use, each with the number of its bot shard.
    pub(super) fn usages(&self) -> Vec<(Option<u32>, CopyUsage)> {
        let mut shown = self.0.lock().unpoisoned();
        shown.usages.retain(|(_, usage)| usage.has_changed().is_ok());
        let measured = shown.usages.iter().filter_map(|(shard, usage)| {
            let bot_shard = shard.map(|shard| shard.index);
            let mut usage = usage.borrow().clone()?;
            usage.deploy_failure = shown.deploys.failure_of(bot_shard);
            Some((bot_shard, usage))
        });
        measured.collect()
    }

    /// The deploys of this node's copies.
    pub(crate) fn deploys(&self) -> OwnDeploys {
        self.0.lock().unpoisoned().deploys.clone()
    }

    /// Sets whether the last process that was asked to end has outlasted `--stop-timeout`.
    pub(crate) fn show_late_end(&self, is_late: bool) {
        self.0.lock().unpoisoned().has_ended_late = is_late;
    }

    pub(super) fn has_ended_late(&self) -> bool {
        self.0.lock().unpoisoned().has_ended_late
    }

    /// Shows what this node has found in the bot's folder.
    pub(crate) fn show_folder(&self, signs: FolderSigns) {
        self.0.lock().unpoisoned().folder = Some(signs);
    }

    /// `None` unless this node has the bot's command.
    pub(super) fn folder(&self) -> Option<FolderSigns> {
        self.0.lock().unpoisoned().folder
    }

    /// Sets whether the old process was killed beside the new one, in the last deploy.
    pub(crate) fn show_kill_in_deploy(&self, was_killed: bool) {
        self.0.lock().unpoisoned().was_killed_in_deploy = was_killed;
    }

    pub(super) fn was_killed_in_deploy(&self) -> bool {
        self.0.lock().unpoisoned().was_killed_in_deploy
    }
}
