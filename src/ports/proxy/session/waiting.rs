//! Decides which waiting commands a process gets, and reports whether the process survives them.
//!
//! A command is **waiting** if it is held, or if it came well before a new process began to get events. An answer to such
//! a command may be too late, and Discord's error crashes a bot that does not catch it. So after such a crash,
//! `supervised/waiting.rs` withholds waiting commands from the next processes.

use std::time::Duration;

use tokio::time::Instant;

use super::BotSession;
use crate::proxy::supervised::{Counted, Exposure, WithheldCommands};
use apolo_base::log::warn;
use apolo_base::model::BotShard;

/// How long a process must work before its successors get all waiting commands again.
const WORKS_AFTER: Duration = Duration::from_secs(60);

/// What a session knows about its process and waiting commands.
#[derive(Debug)]
pub(super) struct SessionWaiting {
    /// The bot shard for which its crash counts. `None` stands for the whole bot.
    pub(super) scope: Option<BotShard>,
    /// When the process has last got a waiting command.
    got_at: Option<Instant>,
    /// Set while the process's REST requests bypass this node.
    bypass: Option<Counted>,
}

impl SessionWaiting {
    pub(super) const fn new(scope: Option<BotShard>) -> Self {
        Self { scope, got_at: None, bypass: None }
    }
}

impl BotSession<'_, '_> {
    /// Whether the process may get a waiting command that is not held. Its crash would fail the trial of good code, so
    /// a process on trial gets none, as it would alone, unless the owner wants commands to wait.
    pub(super) fn gets_unheld(&self, now: Instant) -> bool {
        let supervised = &self.gateway.supervised;
        supervised.withheld_from(self.waiting.scope, now).is_none()
            && (self.gateway.held.is_some() || !supervised.is_on_trial_alone(&self.claim.process))
    }

    /// Whether the process may get held commands.
    pub(super) fn gets_held(&self, now: Instant) -> bool {
        let supervised = &self.gateway.supervised;
        supervised.withheld_from(self.waiting.scope, now) != Some(WithheldCommands::All)
            && supervised.uses_api(&self.claim.process)
    }

    pub(super) fn note_waiting_command(&mut self, now: Instant) {
        self.waiting.got_at = Some(now);
        self.gateway.supervised.note_waiting_command(&self.claim.process, now);
    }

    /// Notices that the process has worked for long enough. Call it periodically.
    pub(super) fn follow_work(&mut self, now: Instant) {
        let is_old = self.held.loaded_at.is_some_and(|at| now >= at + WORKS_AFTER);
        if is_old && !self.progress.journal().is_stalled(now) {
            self.gateway.supervised.note_work(self.waiting.scope, self.began);
        }
    }

    /// The node must translate the answer to a held command, and can't if the bot's REST requests bypass the node. Warns
    /// of that before the first command fails. Call this periodically.
    pub(super) fn follow_bypass(&mut self, has_just_settled: bool) {
        let supervised = &self.gateway.supervised;
        if self.gateway.held.is_none() || !has_just_settled && self.waiting.bypass.is_none() {
            return;
        }
        if supervised.uses_api(&self.claim.process) {
            self.waiting.bypass = None;
        } else if self.waiting.bypass.replace(supervised.bypassing()).is_none() {
            warn!(
                "the bot's REST requests bypass this node, so it gets no held commands; remove its REST proxy, or `--hold-commands`"
            );
        }
    }

    /// Reports a crash, if the process has had a waiting command. The connection broke at `end`, and was not resumed.
    pub(super) fn count_crash(&self, end: Instant) {
        let Some(at) = self.waiting.got_at else { return };
        let got = Exposure { connected_at: self.began, at };
        let bot_shard = self.claim.process.bot_shard;
        match self.gateway.supervised.count_crash(self.waiting.scope, got, end) {
            Some(WithheldCommands::Unheld) => {
                warn!(%bot_shard, "the bot has crashed after commands that had waited for it, so the next processes get only held ones, until one has worked for a minute; handle the errors of its answers");
            }
            Some(WithheldCommands::All) => {
                warn!(%bot_shard, "the bot has crashed again after commands that had waited for it, so it gets no held ones either, until a deploy or for an hour; handle the errors of its answers");
            }
            None => {}
        }
    }
}
