//! Decides which interactions a process can still answer, and which have waited for its start. Pure.

use std::time::Duration;

use tokio::time::Instant;

use apolo_discord::gateway::Interactions;
use apolo_shards::backlog::WaitingEvent;

/// How long an interaction can be answered (Discord's documentation, "Receiving and Responding").
pub(super) const ANSWERABLE_FOR: Duration = Duration::from_secs(3);

/// An interaction counts as waiting if it came this long before its process got events. A younger interaction still
/// leaves the bot most of its time to answer.
const WAITING_FROM: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub(super) struct InteractionFilter {
    /// When the session began.
    began: Instant,
    /// Whether the previous claim was lost with its entry node. A repeated interaction may then have been answered
    /// already.
    follows_loss: bool,
    start: ProcessStart,
}

/// When a process began to get events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ProcessStart {
    Awaited,
    At(Instant),
    /// Before this session.
    Earlier,
}

impl InteractionFilter {
    pub(super) const fn new(began: Instant, follows_loss: bool) -> Self {
        Self { began, follows_loss, start: ProcessStart::Awaited }
    }

    /// The process gets events. Only the first call counts, and reads the clock.
    pub(super) fn note_start(&mut self, now: impl FnOnce() -> Instant) {
        if self.start == ProcessStart::Awaited {
            self.start = ProcessStart::At(now());
        }
    }

    /// The process is not new, so no interaction has waited for its start.
    pub(super) const fn note_earlier_start(&mut self) {
        self.start = ProcessStart::Earlier;
    }

    /// Whether an interaction came well before a new process began to get events.
    pub(super) fn has_waited(
        &self,
        event: &WaitingEvent,
        data: &str,
        now: Instant,
        interactions: &Interactions,
    ) -> bool {
        let served_for = match self.start {
            ProcessStart::Awaited => Duration::ZERO,
            ProcessStart::At(start) => now.duration_since(start),
            ProcessStart::Earlier => return false,
        };
        let waited = Duration::from_millis(event.waited_ms.into());
        interactions.age(data, waited, now).max(waited) > served_for + WAITING_FROM
    }

    /// Whether an interaction is too old, or may have been answered before this session. One that Discord sends late
    /// during the session is passed on, because the bot would get it without apolo too.
    pub(super) fn is_unanswerable(
        &self,
        event: &WaitingEvent,
        data: &str,
        now: Instant,
        interactions: &Interactions,
    ) -> bool {
        let waited = Duration::from_millis(event.waited_ms.into());
        let age = interactions.age(data, waited, now);
        let session = now.duration_since(self.began);
        let may_be_answered = event.is_repeated && self.follows_loss;
        waited > ANSWERABLE_FOR
            || age > session.max(ANSWERABLE_FOR)
            || may_be_answered && age + interactions.clock().error() > session
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::session::fixtures::event;

    /// Asks a session of this age about an interaction of this age. By the machine's clock, it is years old.
    fn is_dropped(event: &WaitingEvent, age_ms: u64, session_ms: u64, follows_loss: bool) -> bool {
        let began = Instant::now();
        let interactions = Interactions::default();
        let now = began + Duration::from_millis(session_ms);
        interactions.clock().observe_live(age_ms << 22, now);
        let filter = InteractionFilter::new(began, follows_loss);
        filter.is_unanswerable(event, r#"{"id":"0"}"#, now, &interactions)
    }

    #[test]
    fn a_node_that_knows_nothing_of_discords_time_drops_only_what_may_have_been_answered() {
        let first = event("INTERACTION_CREATE", 1);
        let now = Instant::now();
        let repeated = WaitingEvent { is_repeated: true, ..first.clone() };
        let filter = InteractionFilter::new(now, true);

        let dropped = [first, repeated].map(|event| {
            filter.is_unanswerable(&event, r#"{"id":"0"}"#, now, &Interactions::default())
        });

        assert_eq!(dropped, [false, true]);
    }

    #[test]
    fn an_old_interaction_is_dropped_only_if_it_has_waited() {
        let live = event("INTERACTION_CREATE", 1);

        assert!(!is_dropped(&live, 3_000, 0, false));
        assert!(is_dropped(&live, 3_001, 0, false));
        assert!(!is_dropped(&live, 9_000, 60_000, false), "Discord has sent it late");
        assert!(is_dropped(&WaitingEvent { waited_ms: 3_001, ..live }, 0, 60_000, false));
    }

    #[test]
    fn only_an_interaction_from_well_before_the_start_of_a_new_process_has_waited() {
        let began = Instant::now();
        let second = Duration::from_secs(1);
        let has_waited = |filter: InteractionFilter, waited_ms| {
            let event = WaitingEvent { waited_ms, ..event("INTERACTION_CREATE", 1) };
            filter.has_waited(&event, "{}", began + second, &Interactions::default())
        };
        let [starting, mut started, mut resumed] = [InteractionFilter::new(began, false); 3];

        started.note_start(|| began);
        started.note_start(|| began + second);
        resumed.note_earlier_start();

        assert_eq!([500, 501].map(|ms| has_waited(starting, ms)), [false, true]);
        assert_eq!([1_500, 1_501].map(|ms| has_waited(started, ms)), [false, true]);
        assert!(!has_waited(resumed, 2_900));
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
