//! The durations of the lease protocol, and the conditions between them.

use std::time::Duration;

use apolo_base::model::Profile;

/// The durations of the lease protocol.
///
/// [`Timing::check`] asserts the conditions between them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timing {
    /// How long a node may run shards after it sent a renewal that was granted.
    pub ttl: Duration,
    /// The time between two renewals. There are eight in a TTL, so some may be lost.
    pub renew_every: Duration,
    /// How long a renewal may take. After that, a second connection is opened.
    pub renew_within: Duration,
    /// How long a follower votes for no other node after it has heard from the leader.
    pub election: Duration,
    /// How long a new leader waits before it begins the loss of its silent predecessor.
    pub dead_leader: Duration,
    /// How far two machines' clocks may drift apart within a TTL, and how late a leader's loop may be.
    pub margin: Duration,
}

impl Timing {
    /// The default.
    pub const LAN: Self = Self {
        ttl: Duration::from_secs(2),
        renew_every: Duration::from_millis(250),
        renew_within: Duration::from_millis(400),
        election: Profile::Lan.election(),
        dead_leader: Duration::from_millis(600),
        margin: Duration::from_millis(100),
    };

    /// For nodes in one data centre. Failures are noticed sooner, but a shorter stall already counts as a failure.
    pub const FAST: Self = Self {
        ttl: Duration::from_millis(1_200),
        renew_every: Duration::from_millis(150),
        renew_within: Duration::from_millis(250),
        election: Profile::Fast.election(),
        dead_leader: Duration::from_millis(400),
        margin: Duration::from_millis(100),
    };

    /// For machines that pause for seconds.
    pub const WAN: Self = Self {
        ttl: Duration::from_secs(6),
        renew_every: Duration::from_millis(500),
        renew_within: Duration::from_secs(1),
        election: Profile::Wan.election(),
        dead_leader: Duration::from_millis(1_400),
        margin: Duration::from_millis(200),
    };

    /// The durations of a profile.
    #[must_use]
    pub const fn of(profile: Profile) -> Self {
        match profile {
            Profile::Lan => Self::LAN,
            Profile::Fast => Self::FAST,
            Profile::Wan => Self::WAN,
        }
    }

    /// Asserts the conditions that the protocol needs.
    pub fn check(&self) {
        assert!(
            self.ttl > 2 * self.election + self.dead_leader,
            "a lease outlasts two elections: a change of the leader moves nobody's shards"
        );
        assert!(self.renew_every * 4 <= self.ttl, "three renewals may be lost");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_holds_what_the_protocol_rests_on() {
        for profile in Profile::ALL {
            let timing = Timing::of(profile);

            timing.check();
            assert_eq!(timing.election, profile.election());
            assert!(timing.renew_within < timing.ttl);
        }
    }
}
