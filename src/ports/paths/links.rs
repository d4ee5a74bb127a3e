//! Decides which of this node's links to other nodes are down or slow. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::report::{LinkFault, NAMED_MAX};
use apolo_base::model::{NodeId, Profile, whole_millis};

/// How long a fault must last before it is reported. By then, a node that has died counts as lost.
const LASTS: Duration = Duration::from_secs(3);

/// The faults of this node's links, and since when each has lasted.
#[derive(Debug)]
pub struct LinkWatch {
    slow_from: Duration,
    faults: BTreeMap<NodeId, (LinkFault, Instant)>,
}

impl LinkWatch {
    pub const fn new(profile: Profile) -> Self {
        // Several times what is usual within a region, or more than between continents.
        let slow_from = Duration::from_millis(match profile {
            Profile::Lan | Profile::Fast => 60,
            Profile::Wan => 300,
        });
        Self { slow_from, faults: BTreeMap::new() }
    }

    /// Takes the round trip to each running node, or `None` without a connection. Returns the lasting faults.
    pub fn observe(
        &mut self,
        round_trips: impl IntoIterator<Item = (NodeId, Option<Duration>)>,
        now: Instant,
    ) -> Vec<(NodeId, LinkFault)> {
        let faults = round_trips.into_iter().filter_map(|(node, round_trip)| {
            let since = self.faults.get(&node).map_or(now, |(_, since)| *since);
            // A round trip near the limit must not turn the warning on and off.
            let limit = if now >= since + LASTS { self.slow_from * 2 / 3 } else { self.slow_from };
            let fault = match round_trip {
                None => LinkFault::Down,
                Some(span) if span >= limit => {
                    LinkFault::Slow { round_trip_ms: whole_millis(span) }
                }
                Some(_) => return None,
            };
            Some((node, (fault, since)))
        });
        self.faults = faults.collect();
        let lasting = self.faults.iter().filter(|(_, (_, since))| now >= *since + LASTS);
        lasting.map(|(node, (fault, _))| (*node, *fault)).take(NAMED_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_faults_are_reported_and_they_do_not_flap() {
        let mut watch = LinkWatch::new(Profile::Lan);
        let start = Instant::now();
        let mut at = |second, ms: Option<u64>| {
            let seen = [(NodeId(2), ms.map(Duration::from_millis))];
            watch.observe(seen, start + Duration::from_secs(second)).pop().map(|(_, fault)| fault)
        };

        assert_eq!([at(0, None), at(2, Some(1)), at(3, Some(80)), at(5, Some(80))], [None; 4]);
        assert_eq!(at(6, Some(80)), Some(LinkFault::Slow { round_trip_ms: 80 }));
        assert_eq!(at(7, Some(55)), Some(LinkFault::Slow { round_trip_ms: 55 }));
        assert_eq!([at(8, None), at(9, Some(1))], [Some(LinkFault::Down), None]);
    }
}
