//! Decides on the leader when claims and pauses have lasted long enough. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use apolo_consensus::state::claims::{
    ClaimCommand, ClaimRequest, Claims, Demand, TakeoverPause, Ticket,
};

/// How long a process that has lost its entry node may take to come back, while another one waits.
const RETURNS_WITHIN: Duration = Duration::from_secs(10);

/// The same if none waits. A library needs up to 90 s to notice that a machine has lost its power.
const RETURNS_ALONE_WITHIN: Duration = Duration::from_mins(3);

/// How long takeovers are paused.
const PAUSED_FOR: Duration = Duration::from_mins(5);

/// How long a free bot shard is kept from a spare that waits for a lower one too.
const SPARE_DELAYED_FOR: Duration = Duration::from_secs(10);

/// Since when this leader has seen each thing that ends with time. A new leader starts these times again.
#[derive(Debug, Default)]
pub(super) struct ClaimTimers(BTreeMap<Timer, Instant>);

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Timer {
    Unconnected(Ticket),
    DelayedSpare(Ticket),
    Pause(TakeoverPause),
}

impl ClaimTimers {
    /// The commands that are due.
    pub(super) fn due(&mut self, claims: &Claims, now: Instant) -> Vec<ClaimCommand> {
        let unconnected = claims.granted().filter(|claim| !claim.is_at_its_node()).map(|claim| {
            let is_wanted = matches!(claims.demand(claim), Some(Demand::Spares { .. }));
            (
                Timer::Unconnected(claim.ticket),
                if is_wanted { RETURNS_WITHIN } else { RETURNS_ALONE_WITHIN },
            )
        });
        let delayed = claims.waiting().iter().filter(|waiter| {
            matches!(claims.request_of(waiter), ClaimRequest::Spare | ClaimRequest::Fallback)
                && claims.rivals(waiter.process.bot_shard).next().is_none()
        });
        let delayed = delayed.map(|waiter| (Timer::DelayedSpare(waiter.ticket), SPARE_DELAYED_FOR));
        let pauses = claims.pauses().map(|pause| (Timer::Pause(pause), PAUSED_FOR));
        let before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for (timer, lasts) in unconnected.chain(delayed).chain(pauses) {
            let since = before.get(&timer).copied().unwrap_or(now);
            if now < since + lasts {
                self.0.insert(timer, since);
                continue;
            }
            due.push(match timer {
                Timer::Unconnected(ticket) => ClaimCommand::End(ticket),
                Timer::DelayedSpare(ticket) => ClaimCommand::Admit(ticket),
                Timer::Pause(pause) => ClaimCommand::Unpause(pause),
            });
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::state::claims::{ClaimChange, fixtures::Cluster};

    #[test]
    fn a_released_claim_ends_after_three_minutes_or_after_ten_seconds_if_a_spare_waits() {
        for (has_spare, seconds) in [(false, 180), (true, 10)] {
            let mut cluster = Cluster::new();
            cluster.identify(1, (0, 1), ClaimRequest::Spare);
            if has_spare {
                cluster.identify(2, (0, 1), ClaimRequest::Spare);
            }
            let mut timers = ClaimTimers::default();
            let start = Instant::now();
            let mut due = |cluster: &Cluster, second| {
                timers.due(cluster.0.claims(), start + Duration::from_secs(second))
            };
            assert_eq!([due(&cluster, 0), due(&cluster, 1_000)].concat(), [], "it is connected");

            cluster.change(1, ClaimChange::Release { is_resumable: true });

            assert_eq!([due(&cluster, 1_000), due(&cluster, 999 + seconds)].concat(), []);
            assert_eq!(due(&cluster, 1_000 + seconds), [ClaimCommand::End(Ticket(1))]);
        }
    }
}
