//! Decides which interactions a process can still answer. Pure.

use std::time::Duration;

use serde::Deserialize;
use tokio::time::Instant;

use crate::base::model::UnixMillis;
use crate::shards::backlog::WaitingEvent;

/// How long an interaction can be answered (Discord's documentation, "Receiving and Responding").
const ANSWERABLE_FOR: Duration = Duration::from_secs(3);

/// The epoch of Discord's ids.
const DISCORD_EPOCH_MS: u64 = 1_420_070_400_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct InteractionFilter {
    /// When the session began.
    began: Instant,
    /// Whether nothing is known about the last events of the session before.
    follows_loss: bool,
}

impl InteractionFilter {
    pub(super) const fn new(began: Instant, follows_loss: bool) -> Self {
        Self { began, follows_loss }
    }

    /// Whether an interaction is too old, or may have been answered before this session. Its id says when it was made.
    /// That is compared with this machine's clock only if it has waited, so that a wrong clock costs no live interaction.
    pub(super) fn is_unanswerable(
        &self,
        event: &WaitingEvent,
        data: &str,
        now: Instant,
        clock: UnixMillis,
    ) -> bool {
        #[derive(Deserialize)]
        struct Interaction<'a> {
            id: &'a str,
        }
        if Duration::from_millis(event.waited_ms.into()) > ANSWERABLE_FOR {
            return true;
        }
        let id = serde_json::from_str(data)
            .ok()
            .and_then(|it: Interaction<'_>| it.id.parse::<u64>().ok());
        let Some(made) = id.map(|id| UnixMillis((id >> 22) + DISCORD_EPOCH_MS)) else {
            return false;
        };
        let age = clock.since(made);
        let is_from_before = age > now.duration_since(self.began);
        is_from_before && (age > ANSWERABLE_FOR || event.is_repeated && self.follows_loss)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::proxy::session::fixtures::event;

    /// Asks a session of this age about an interaction of this age.
    fn is_dropped(event: &WaitingEvent, age_ms: u64, session_ms: u64, follows_loss: bool) -> bool {
        let (began, clock) = (Instant::now(), UnixMillis(DISCORD_EPOCH_MS + age_ms));
        let now = began + Duration::from_millis(session_ms);
        InteractionFilter::new(began, follows_loss).is_unanswerable(
            event,
            r#"{"id":"0"}"#,
            now,
            clock,
        )
    }

    #[test]
    fn an_old_interaction_is_dropped_only_if_it_has_waited() {
        let live = event("INTERACTION_CREATE", 1);

        assert!(!is_dropped(&live, 3_000, 0, false));
        assert!(is_dropped(&live, 3_001, 0, false));
        assert!(!is_dropped(&live, 9_000, 60_000, false), "the clock may be wrong");
        assert!(is_dropped(&WaitingEvent { waited_ms: 3_001, ..live }, 0, 60_000, false));
    }

    #[test]
    fn an_interaction_that_a_lost_session_may_have_had_is_dropped() {
        let first = event("INTERACTION_CREATE", 1);
        let repeated = WaitingEvent { is_repeated: true, ..first.clone() };

        assert!(is_dropped(&repeated, 500, 100, true));
        assert!(!is_dropped(&repeated, 500, 100, false));
        assert!(!is_dropped(&repeated, 50, 100, true));
        assert!(!is_dropped(&first, 500, 100, true));
    }
}
