//! The time of day that most voters agree on, for jobs with a date. One wrong clock starts nothing early, even if it is
//! the leader's.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use tokio::sync::watch;

use apolo_base::model::{NodeId, UnixMillis, Unpoisoned as _, whole_millis};
use apolo_consensus::lease::{Clock, Moment};
use apolo_consensus::raft::ClusterMembers;
use apolo_consensus::transport::Clocks;
use apolo_services::jobs::ClusterClock;

/// How far this machine's clock may move against the time since its start before it counts as set.
pub(super) const SET_MS: u64 = 1_000;

/// How long the time is unknown after this machine's clock was set. By then, this node has connected to the others
/// again, and knows how far their clocks differ from the new time.
const UNKNOWN_FOR: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(in crate::app::node) struct ClusterTime {
    node: NodeId,
    members: watch::Receiver<ClusterMembers>,
    heard: Clocks,
    own: Mutex<OwnClock>,
}

impl ClusterTime {
    pub(in crate::app::node) fn new(
        node: NodeId,
        members: watch::Receiver<ClusterMembers>,
        heard: Clocks,
    ) -> Self {
        Self { node, members, heard, own: Mutex::default() }
    }
}

impl ClusterClock for ClusterTime {
    fn now(&self) -> Option<UnixMillis> {
        let now = UnixMillis::now();
        let moment = Clock::Boottime.now();
        let is_known = {
            let mut own = self.own.lock().unpoisoned();
            own.is_known(now, moment)
        };
        let mut ahead: BTreeMap<_, _> =
            self.heard.heard().into_iter().map(|clock| (clock.node, clock.ahead_ms)).collect();
        ahead.insert(self.node, 0);
        let members = self.members.borrow();
        let ahead_ms = agreed(members.voters.iter().map(|voter| ahead.get(voter).copied()))?;
        // A sole voter has no other clock to wait for.
        (is_known || members.voters.len() == 1)
            .then(|| UnixMillis(now.0.saturating_add_signed(ahead_ms)))
    }
}

/// The lower median of the voters' clocks, as far as they are known. `None` if most are not.
fn agreed(clocks: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    let all: Vec<_> = clocks.collect();
    let mut known: Vec<_> = all.iter().flatten().copied().collect();
    known.sort_unstable();
    (known.len() > all.len() / 2).then(|| known[(known.len() - 1) / 2])
}

/// Notices that this machine's clock was set.
#[derive(Debug, Default)]
struct OwnClock {
    started: Option<MachineStart>,
}

/// When the machine was started, by its clock, and since when that has not changed.
#[derive(Debug)]
struct MachineStart {
    unix_ms: u64,
    since: Moment,
}

impl OwnClock {
    /// Whether the clock has been correct for long enough.
    fn is_known(&mut self, now: UnixMillis, moment: Moment) -> bool {
        let up_ms = whole_millis(moment.since(Moment::NEVER));
        let started = now.0.saturating_sub(up_ms);
        match &mut self.started {
            None => {
                // Nothing is known of earlier changes, but the node has just connected to the others.
                self.started = Some(MachineStart { unix_ms: started, since: Moment::NEVER });
                true
            }
            Some(MachineStart { unix_ms, since }) => {
                if unix_ms.abs_diff(started) >= SET_MS {
                    *unix_ms = started;
                    *since = moment;
                }
                *since == Moment::NEVER || moment.since(*since) >= UNKNOWN_FOR
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_changes_nothing_and_never_makes_it_early() {
        const HOUR: i64 = 3_600_000;
        // The first clock is this node's own.
        assert_eq!(agreed([Some(0), Some(HOUR), Some(5)].into_iter()), Some(5));
        assert_eq!(agreed([Some(0), Some(-HOUR), Some(-HOUR)].into_iter()), Some(-HOUR));
        assert_eq!(agreed([Some(0), Some(-HOUR), None].into_iter()), Some(-HOUR));
        assert_eq!(agreed([Some(0), None, None].into_iter()), None, "most are not known");
        assert_eq!(agreed([Some(0)].into_iter()), Some(0));
    }

    #[test]
    fn after_its_clock_was_set_a_node_waits_until_it_has_compared_it() {
        let mut own = OwnClock::default();
        let at = |seconds| Moment::NEVER + Duration::from_secs(seconds);
        let mut look = |wall: u64, up| own.is_known(UnixMillis(wall * 1_000), at(up));

        assert!(look(1_000_000, 100));
        assert!(look(1_000_010, 110));
        assert!(!look(1_003_611, 111), "it is an hour ahead of what it showed before");
        assert!(!look(1_003_620, 120));
        assert!(look(1_003_621, 121));
    }
}
