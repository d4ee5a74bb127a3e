//! Time in ticks, counted as ages: how long ago something happened. An age stops growing once a higher one would make
//! no difference, so that the number of states stays finite.

/// Ticks since something happened.
pub(super) type Age = u8;

/// The protocol's times in ticks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    /// A leader may renew leases while its last acknowledged heartbeat is younger than this (0.4 s).
    pub(super) renews_others: Age,
    /// A voter refuses to vote for this long after a message from the leader (the longest election timeout, 0.5 s).
    pub(super) election: Age,
    /// A new leader takes the dead leader's shards this long after its election (0.6 s).
    pub(super) dead_leader: Age,
    /// A leader may own shards while its last acknowledged heartbeat is younger than this (1 s).
    pub(super) leader_owns: Age,
    /// A node may own shards while its renewal is younger than this. It is lost when it was granted no lease for this
    /// long (2 s).
    pub(super) ttl: Age,
}

impl Timing {
    /// The smallest times that keep the order of the real ones. They leave no margin in the two conditions on which
    /// safety depends, `renews_others <= election` and `leader_owns <= election + dead_leader`.
    pub(super) const TIGHT: Self =
        Self { renews_others: 1, election: 1, dead_leader: 1, leader_owns: 2, ttl: 3 };

    /// Twice as long, so that time can pass between a heartbeat and the last lease that is renewed after it.
    pub(super) const WIDE: Self =
        Self { renews_others: 2, election: 2, dead_leader: 2, leader_owns: 4, ttl: 5 };
}

/// Makes an age one tick older, up to `most`.
pub(super) fn older(age: &mut Age, most: Age) {
    *age = most.min(*age + 1);
}
