//! Shards that a fatal close code has stopped. The node reports them as dead until they start again or another node
//! owns them. Without these reports, the cluster would go on showing their last state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::agent::{
    Agent,
    report::{self, ObservedShard},
    shard::RunningShard,
};
use apolo_base::log::{error, warn};
use apolo_base::model::{Epoch, ShardId, ShardStatus, UnixMillis};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, ShardReport, State};
use apolo_discord::gateway::FatalClose;

/// How long to try to commit a halt. The shard stays stopped for at least this long, even if the halt is not committed.
const HALT_WITHIN: Duration = Duration::from_secs(30);

/// The wait between two attempts.
const HALT_RETRY: Duration = Duration::from_millis(500);

/// What this node knows about halts.
#[derive(Debug, Default)]
pub(in crate::agent) struct Halts {
    /// Shards that got a fatal close code and wait for the operator.
    pub(crate) resting: BTreeSet<ShardId>,
    /// Those of them that have stopped, with their last observed state.
    stopped: BTreeMap<ShardId, (Epoch, ObservedShard)>,
    /// Whether the last state that this node has seen halts identifies.
    is_committed: bool,
    /// When this node last asked for a halt. It may not be committed yet.
    asked: Option<Instant>,
}

impl Halts {
    pub(in crate::agent) fn add(&mut self, epoch: Epoch, seen: ObservedShard) {
        self.stopped
            .insert(seen.shard, (epoch, ObservedShard { status: ShardStatus::Dead, ..seen }));
    }

    pub(in crate::agent) fn remove(&mut self, shard: ShardId) {
        self.stopped.remove(&shard);
    }

    /// Removes the shards that this node no longer owns, and returns them.
    pub(super) fn forget_the_moved(&mut self, state: &State) -> Vec<ShardId> {
        let moved: Vec<_> = self
            .stopped
            .iter()
            .filter(|(shard, (epoch, _))| {
                state.shard(**shard).is_none_or(|record| record.epoch() != Some(*epoch))
            })
            .map(|(shard, _)| *shard)
            .collect();
        moved.iter().for_each(|shard| self.remove(*shard));
        moved
    }

    /// The reports that are due for these shards.
    pub(in crate::agent) fn reports<'a>(
        &'a self,
        state: &'a State,
        now: UnixMillis,
        interval: Duration,
    ) -> impl Iterator<Item = ShardReport> + 'a {
        self.stopped.iter().filter_map(move |(shard, (epoch, seen))| {
            let committed = state.shard(*shard)?;
            let due = report::due(seen, committed, now, interval)?;
            (committed.epoch() == Some(*epoch)).then_some(due)
        })
    }
}

impl Agent {
    /// Handles a fatal close code: stops the shard, and halts identifies in the whole cluster.
    pub(in crate::agent) fn halt(&mut self, shard: ShardId, fatal: FatalClose) {
        let key = self.running.get(&shard).map(|running| running.key);
        if is_replaced(&self.raft, key) {
            return;
        }
        self.halts.resting.insert(shard);
        self.halts.asked = Some(Instant::now());
        if let Some(abort) = self.abort_for(shard, fatal) {
            return self.commit_halt(shard, key, abort);
        }
        let shard = shard.number();
        error!(shard = shard.0, code = fatal.0, "{}", fatal.advice(self.options.learns_intents));
        metrics::counter!("apolo_halts_total", "code" => fatal.0.to_string()).increment(1);
        if self.options.token.closed(fatal) {
            // Only this node's token is wrong. The node is about to stop, and others will run its shards.
            return;
        }
        self.commit_halt(shard, key, Command::Halt { code: fatal.0, shard });
    }

    fn commit_halt(&self, shard: ShardId, key: Option<ShardId>, halt: Command) {
        let raft = self.raft.clone();
        tokio::spawn(async move {
            let until = Instant::now() + HALT_WITHIN;
            while !is_replaced(&raft, key)
                && let Err(error) = raft.propose(halt.clone()).await
            {
                warn!(shard = shard.0, %error, "could not confirm that the halt is committed");
                if !error.is_retryable() || Instant::now() > until {
                    return;
                }
                sleep(HALT_RETRY).await;
            }
        });
    }

    /// Learns from the state which shards have to wait for the operator.
    pub(in crate::agent) fn note_halt(&mut self, state: &State) {
        match state.ledger().halted() {
            Some(halted) => {
                self.halts.is_committed = true;
                self.halts.resting.insert(halted.shard);
            }
            // The halt was lifted. If this node has asked for one that may still be committed, it keeps waiting.
            None if self
                .halts
                .asked
                .is_none_or(|at| self.halts.is_committed || at.elapsed() > HALT_WITHIN) =>
            {
                self.halts.is_committed = false;
                self.halts.asked = None;
                self.halts.resting.clear();
            }
            None => {}
        }
        self.halts.resting.retain(|shard| state.shard(*shard).is_some());
        for shard in self.halts.forget_the_moved(state) {
            self.options.registry.remove(shard);
        }
    }

    /// Keeps showing a shard after a fatal close code has stopped it.
    pub(in crate::agent) fn keep_halted(
        &mut self,
        shard: ShardId,
        mut running: RunningShard,
        fatal: FatalClose,
    ) {
        let seen = running.seen(shard, Instant::now(), self.options.shard_timeout);
        self.options.registry.halt(shard);
        self.halts.add(running.epoch, seen);
        if !shard.is_side() {
            self.tell_dead(running.shared, fatal.advice(self.options.learns_intents));
        }
    }
}

/// Whether a resharding has closed the shard with this key. Its close code must not halt the shards that replace it.
fn is_replaced(raft: &RaftHandle, key: Option<ShardId>) -> bool {
    key.is_some_and(|key| raft.states().borrow().id_of(key).is_none())
}
