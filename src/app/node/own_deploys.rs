//! Carries the requests about deploys to the supervisors of this node's copies, and their results back.
//!
//! None of this is in the replicated state. A request names only a copy, never a command or code.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::Instant};

use super::deploy_crashes::{CrashWatch, RepeatedCrashes};
use apolo_base::model::{BotShard, Unpoisoned as _};
use apolo_consensus::state::State;
use apolo_consensus::state::copies::{CopyId, DeployNote};
use apolo_ports::api::DeployOptions;

/// For how long a copy still counts as being replaced. This outlasts the pause before `apolo ship` replaces the next one,
/// and a round of the nodes' health.
const SETTLES_WITHIN: Duration = Duration::from_secs(3);

/// The deploys of this node's copies. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnDeploys(Arc<Mutex<KnownDeploys>>);

#[derive(Debug, Default)]
struct KnownDeploys {
    copies: BTreeMap<CopyId, SupervisedCopy>,
    /// The number of the last deploy of the whole bot that had options, and these.
    options: (u32, DeployOptions),
    /// The number of the switch of the last `apolo start` that had a timeout, and that.
    start_timeout: Option<(u32, Duration)>,
    /// The last copies that were asked to make way.
    in_the_way: watch::Sender<Vec<CopyId>>,
    crashes: CrashWatch,
}

#[derive(Debug)]
struct SupervisedCopy {
    bot_shard: Option<u32>,
    /// Its supervisor has the only receiver.
    replacement: watch::Sender<Replacement>,
}

/// What a node asks of the node with a copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum CopyRequest {
    Replace {
        copy: CopyId,
        #[serde(flatten)]
        options: DeployOptions,
    },
    Show(CopyId),
    /// The deploy of the whole bot with this number is about to begin, and is urgent.
    Hurry(u32),
    /// A copy that has moved must end its `--stop-delay`, because its successor is to be replaced.
    MakeWay(CopyId),
    /// The deploy of the whole bot with this number is about to begin, and has a timeout in milliseconds.
    AllowDeploy(u32, u64),
    /// The same for the switch of `apolo start` with this number.
    AllowStart(u32, u64),
}

/// The last replacement of one copy's process.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Replacement {
    /// 0 if there was none.
    pub(crate) number: u32,
    #[serde(skip)]
    pub(crate) options: DeployOptions,
    pub(crate) is_over: bool,
    pub(crate) failure: Option<String>,
    pub(crate) failed_pid: Option<u32>,
    pub(crate) notes: Vec<DeployNote>,
    /// Whether the folder's code has had another chance since, so that the status no longer blames it.
    #[serde(skip)]
    pub(crate) is_outdated: bool,
    #[serde(skip)]
    pub(crate) ended_at: Option<Instant>,
}

impl OwnDeploys {
    /// Takes requests for a copy, until the receiver is dropped. Each request raises the replacement's number.
    pub(crate) fn listen(
        &self,
        id: CopyId,
        bot_shard: Option<BotShard>,
    ) -> (watch::Sender<Replacement>, watch::Receiver<Replacement>) {
        let (replacement, requests) = watch::channel(Replacement::default());
        let bot_shard = bot_shard.map(|bot_shard| bot_shard.index);
        let copy = SupervisedCopy { bot_shard, replacement: replacement.clone() };
        self.known().copies.insert(id, copy);
        (replacement, requests)
    }

    /// What the caller of the deploy of the whole bot with this number has asked for.
    pub(crate) fn options_of(&self, number: u32) -> DeployOptions {
        let (known, options) = self.known().options;
        if known == number { options } else { DeployOptions::default() }
    }

    /// The timeout of the `apolo start` with this switch.
    pub(super) fn timeout_of_start(&self, switch: u32) -> Option<Duration> {
        let (known, timeout) = self.known().start_timeout?;
        (known == switch).then_some(timeout)
    }

    /// Fails if that deploy has to stop.
    pub(crate) fn judge_crashes(&self, number: u32) -> Result<(), RepeatedCrashes> {
        self.known().crashes.judge(number)
    }

    /// Waits until a copy that has moved holds up the replacement of its successor, or its node's departure.
    pub(crate) async fn until_in_the_way(&self, id: CopyId) {
        let mut requests = self.known().in_the_way.subscribe();
        // `self` has the sender.
        let _ = requests.wait_for(|copies| copies.contains(&id)).await;
    }

    /// Ends the `--stop-delay` of these copies, if they have moved.
    pub(super) fn make_way(&self, copies: Vec<CopyId>) {
        self.known().in_the_way.send_replace(copies);
    }

    /// Returns the copy's last replacement. `None` unless this node runs that copy.
    pub(super) fn answer(&self, request: CopyRequest) -> Option<Replacement> {
        let mut known = self.known();
        match request {
            CopyRequest::Replace { copy, options } => {
                let replacement = &known.copies.get(&copy)?.replacement;
                let number = replacement.borrow().number + 1;
                let begun = Replacement { number, options, ..Replacement::default() };
                replacement.send_replace(begun.clone());
                Some(begun)
            }
            CopyRequest::Show(copy) => Some(known.copies.get(&copy)?.replacement.borrow().clone()),
            CopyRequest::MakeWay(copy) => {
                known.in_the_way.send_replace(vec![copy]);
                None
            }
            CopyRequest::Hurry(number) => {
                known.options_of(number).is_urgent = true;
                None
            }
            CopyRequest::AllowDeploy(number, timeout_ms) => {
                known.options_of(number).timeout_ms = Some(timeout_ms);
                None
            }
            CopyRequest::AllowStart(switch, timeout_ms) => {
                known.start_timeout = Some((switch, Duration::from_millis(timeout_ms)));
                None
            }
        }
    }

    /// The bot shards that are being replaced on request.
    pub(super) fn replacing(&self, now: Instant) -> Vec<Option<u32>> {
        let known = self.known();
        let busy = known.copies.values().filter(|copy| {
            let last = copy.replacement.borrow();
            last.number > 0 && last.ended_at.is_none_or(|ended| now - ended < SETTLES_WITHIN)
        });
        busy.map(|copy| copy.bot_shard).collect()
    }

    /// Why the last replacement of a bot shard has failed, while the folder may still have that code.
    pub(super) fn failure_of(&self, bot_shard: Option<u32>) -> Option<String> {
        let known = self.known();
        let copy = known.copies.values().rfind(|copy| copy.bot_shard == bot_shard)?;
        let last = copy.replacement.borrow();
        if last.is_outdated { None } else { last.failure.clone() }
    }

    /// Takes the next state.
    pub(super) fn observe(&self, state: &State, now: Instant) {
        self.known().crashes.observe(state, now);
    }

    /// Takes the bot shards that any node is replacing. Their crashes so far belong to code that no longer runs.
    pub(super) fn forget_old_crashes(&self, replacing: &BTreeSet<Option<u32>>, now: Instant) {
        // A bot shard is listed for some time after its replacement, in which the new process may crash.
        let Some(before) = now.checked_sub(2 * SETTLES_WITHIN) else { return };
        for bot_shard in replacing {
            self.known().crashes.forget(bot_shard.unwrap_or_default(), before);
        }
    }

    /// How long ago the bot shard has last crashed on any node, if that was lately.
    pub(super) fn since_crash(&self, bot_shard: u32, now: Instant) -> Option<Duration> {
        self.known().crashes.since_crash(bot_shard, now)
    }

    fn known(&self) -> MutexGuard<'_, KnownDeploys> {
        let mut known = self.0.lock().unpoisoned();
        known.copies.retain(|_, copy| !copy.replacement.is_closed());
        known
    }
}

impl KnownDeploys {
    fn options_of(&mut self, number: u32) -> &mut DeployOptions {
        if self.options.0 != number {
            self.options = (number, DeployOptions::default());
        }
        &mut self.options.1
    }
}
