//! Detects a data directory that was restored from an old copy.
//!
//! Such a directory is intact, so the startup check accepts it. But its node has forgotten votes and entries that it
//! had acknowledged, which breaks Raft's guarantees. So each node states in its hello how far its log reaches. A leader
//! to which the node has acknowledged more refuses it, before it sends the node anything. If no such leader is running,
//! the old copy can't be detected.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, OnceLock, Weak},
};

use openraft::{RaftMetrics, async_runtime::watch::WatchReceiver as _};
use tokio::sync::watch;

use super::{
    codec::decode_vote,
    log::Tail,
    types::{Types, Vote},
};
use crate::{
    state::State,
    store::{LogPosition, Recovered},
    transport::{LocalHello, LogStanding},
};
use apolo_base::model::Unpoisoned as _;
use apolo_base::model::{Format, Formats, NodeId};

type Metrics = openraft::type_config::alias::WatchReceiverOf<Types, RaftMetrics<Types>>;

/// How many admitted processes are remembered. This is more than there are members. A process that was dropped from the
/// list is checked again.
const PASSED_MAX: usize = 4_096;

/// Provides this node's log position for its hellos, and checks the positions of others. It is created before the
/// transport, and connected to Raft once that runs.
pub struct LogStandings {
    /// The position when the directory was opened.
    before: LogStanding,
    /// The newest data format that the operator allows.
    format_max: Format,
    running: OnceLock<RunningRaft>,
    /// The process of each node that has passed the check. It is not checked again: the node may acknowledge more
    /// entries while its second hello is on the way, and would then look outdated.
    passed: Mutex<BTreeMap<NodeId, u64>>,
    /// The reason why a leader refused this node's directory.
    told: watch::Sender<Option<String>>,
}

/// Holds only weak references, so that it does not keep the store open.
struct RunningRaft {
    tail: Weak<Mutex<Tail>>,
    metrics: Metrics,
    states: watch::Receiver<Arc<State>>,
}

impl fmt::Debug for LogStandings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogStandings").field("before", &self.before).finish_non_exhaustive()
    }
}

impl LogStandings {
    /// For a directory that was just opened. `format_max` is the newest data format to which the cluster may be raised.
    #[must_use]
    pub fn new(recovered: &Recovered, format_max: Format) -> Self {
        let vote = recovered.vote.as_ref().and_then(|vote| decode_vote(vote).ok());
        let records = recovered.records.last().map(|record| record.position);
        let snapshot = recovered.snapshot.as_ref().and_then(|snapshot| snapshot.last);
        let last = records.max(recovered.purged).max(snapshot);
        Self {
            before: standing(vote.as_ref(), last),
            format_max,
            running: OnceLock::new(),
            passed: Mutex::default(),
            told: watch::Sender::new(None),
        }
    }

    /// The reason that a leader gave when it refused this node's directory as an old copy.
    #[must_use]
    pub fn told(&self) -> watch::Receiver<Option<String>> {
        self.told.subscribe()
    }

    pub(super) fn bind(
        &self,
        tail: Weak<Mutex<Tail>>,
        metrics: Metrics,
        states: watch::Receiver<Arc<State>>,
    ) {
        let _ = self.running.set(RunningRaft { tail, metrics, states });
    }
}

impl LocalHello for LogStandings {
    fn standing(&self) -> LogStanding {
        let Some(tail) = self.running.get().and_then(|running| running.tail.upgrade()) else {
            return self.before;
        };
        let tail = tail.lock().unpoisoned();
        standing(tail.vote(), tail.last())
    }

    fn formats(&self) -> Formats {
        let known = Formats::allowing(self.format_max);
        let running = self.running.get();
        let writes = running.map_or(known.writes, |running| running.states.borrow().format());
        Formats { writes, ..known }
    }

    fn admit(&self, node: NodeId, process: u64, theirs: LogStanding) -> Result<(), String> {
        let mut passed = self.passed.lock().unpoisoned();
        if passed.get(&node) == Some(&process) {
            return Ok(());
        }
        if let Some(running) = self.running.get() {
            let metrics = running.metrics.borrow_watched();
            let replication = metrics.replication.as_ref();
            if let Some(acknowledged) = replication.and_then(|all| all.get(&node)?.as_ref()) {
                judge(theirs, acknowledged.index, metrics.current_term)?;
            }
        }
        if passed.len() >= PASSED_MAX {
            passed.clear();
        }
        passed.insert(node, process);
        Ok(())
    }

    fn refused(&self, reason: &str) {
        self.told.send_replace(Some(reason.to_owned()));
    }
}

/// Checks whether a log at position `theirs` can belong to the node that acknowledged entry `acknowledged` to the
/// leader of `term`.
///
/// A node makes an entry and its vote for the leader durable before it acknowledges the entry, and a leader's entries
/// are never truncated while it leads. So neither the log nor the vote can be older.
fn judge(theirs: LogStanding, acknowledged: u64, term: u64) -> Result<(), String> {
    if theirs.last_index < acknowledged {
        return Err(format!(
            "this node's log ends at entry {}, but it has acknowledged entry {acknowledged}: its data directory was \
             restored from an old copy",
            theirs.last_index
        ));
    }
    if theirs.vote_term < term {
        return Err(format!(
            "this node's vote is from term {}, but it has acknowledged the leader of term {term}: its data directory \
             was restored from an old copy",
            theirs.vote_term
        ));
    }
    Ok(())
}

fn standing(vote: Option<&Vote>, last: Option<LogPosition>) -> LogStanding {
    let last = last.unwrap_or(LogPosition { term: 0, index: 0 });
    LogStanding {
        vote_term: vote.map_or(0, |vote| vote.leader_id.term),
        vote_node: vote.map_or(0, |vote| vote.leader_id.voted_for.0),
        last_term: last.term,
        last_index: last.index,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stands(vote_term: u64, last_index: u64) -> LogStanding {
        LogStanding { vote_term, vote_node: 1, last_term: vote_term, last_index }
    }

    #[test]
    fn a_directory_that_has_all_it_acknowledged_is_admitted() {
        assert_eq!(judge(stands(3, 100), 100, 3), Ok(()));
        assert_eq!(judge(stands(4, 120), 100, 3), Ok(()));
    }

    #[test]
    fn an_older_log_or_an_older_vote_is_not() {
        assert!(judge(stands(3, 99), 100, 3).unwrap_err().contains("entry 100"));
        assert!(judge(stands(2, 100), 100, 3).unwrap_err().contains("term 3"));
    }
}
