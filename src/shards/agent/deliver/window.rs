//! How far a shard's delivery may run ahead of the cluster, and which events the bot may have had before. Pure.
//!
//! The two questions belong together. An owner takes no event beyond the window that follows its committed checkpoint.
//! So after a crash, the next owner knows which events it has to mark as redelivered.
//!
//! On the cluster's gateway, events do not wait for commits, so the window has no end. There, the next owner marks all
//! that Discord replays.

use std::time::Duration;

use tokio::time::Instant;

use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{Checkpoint, Sequence, SessionNumber};

/// How many items are taken from the queue at once. This is enough to spread the cost of a wake-up, and few enough that
/// a finished handler is noticed soon.
pub(super) const BATCH: usize = 64;

/// How far delivery may be ahead of the committed checkpoint, in sequence numbers.
///
/// It limits how many events Discord repeats after a crash, and tells the next process which events the previous one
/// can't have delivered. A shard of a large bot has some hundred events a second, so a handler may take seconds before
/// other events have to wait for it.
pub(super) const AHEAD_MAX: u64 = 2_048;

/// The same while the bot uses the cluster's gateway, whose backlog holds the checkpoint back by as many events again.
pub(super) const AHEAD_WITH_BACKLOG_MAX: u64 = 2 * AHEAD_MAX;

/// At this distance commits have stalled, and early reports would only add to the leader's load.
const AHEAD_STALLED: u64 = 4 * AHEAD_MAX;

/// At this distance, the deliverer asks for an early report. On a busy node, the commit then still comes before
/// delivery has to wait.
const AHEAD_REPORT: u64 = AHEAD_MAX / 4;

/// The least time between two early reports if no event waits for them. A shard that needs them more often exhausts
/// Discord's replay within a second, which is sooner than any failover.
const ENDLESS_REPORT_EVERY: Duration = Duration::from_millis(100);

/// A shard's positions in its session.
#[derive(Debug)]
pub(super) struct DeliveryWindow {
    session: SessionNumber,
    /// The checkpoint that the cluster has committed.
    committed: Sequence,
    /// The highest sequence that was taken from the queue.
    taken: Sequence,
    /// The highest sequence that was passed to the bot.
    delivered: Sequence,
    /// Another process may have delivered events up to this one: up to its committed checkpoint, and a window
    /// beyond it. RESUMED does not reset it, because earlier events may still follow in a replay.
    inherited: Sequence,
    /// The last event of the first replay, once that has ended. No earlier owner can have delivered a later one.
    replayed: Option<Sequence>,
    /// Set while an earlier owner may have delivered any event, because its window was endless.
    open_replay: Option<OpenReplay>,
    /// Whether the cluster does not know yet that the shard runs. Nothing is delivered before that. Otherwise, after a
    /// crash, the next owner would assume that the shard had stopped in an orderly way.
    unreported: bool,
    reported_early_at: Option<Instant>,
}

/// What a replay lacks to be over. RESUMED alone does not show that, because the replay may contain an earlier one.
#[derive(Clone, Copy, Debug)]
enum OpenReplay {
    AwaitsResumed,
    /// With the number of heartbeats that Discord had answered by then.
    AwaitsHeartbeat(u64),
}

/// The size of a window, which depends on where the events go.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum WindowSize {
    Plain,
    /// On the cluster's gateway.
    Endless,
}

impl WindowSize {
    pub(super) const fn of(has_backlog: bool) -> Self {
        if has_backlog { Self::Endless } else { Self::Plain }
    }

    const fn ahead_max(self) -> u64 {
        match self {
            Self::Plain => AHEAD_MAX,
            Self::Endless => AHEAD_WITH_BACKLOG_MAX,
        }
    }

    /// The least progress that is worth an early report.
    const fn report_step(self) -> u64 {
        match self {
            Self::Plain => 1,
            // A backlog may keep the checkpoint far behind for good, which is no reason to report each step.
            Self::Endless => AHEAD_REPORT,
        }
    }
}

impl DeliveryWindow {
    /// The window of a shard that has never run, or that has stopped in an orderly way.
    pub(super) const fn after_stop(Checkpoint { session, sequence }: Checkpoint) -> Self {
        Self {
            session,
            committed: sequence,
            taken: sequence,
            delivered: sequence,
            inherited: Sequence(0),
            replayed: None,
            open_replay: None,
            unreported: true,
            reported_early_at: None,
        }
    }

    /// The window of a shard whose last owner may have used all of a window of this `size`.
    pub(super) fn after_crash(start: Checkpoint, size: WindowSize) -> Self {
        let has_run = start.session > SessionNumber::default();
        let inherited = if has_run {
            Sequence(start.sequence.0 + size.ahead_max() + BATCH as u64)
        } else {
            Sequence::default()
        };
        let open_replay =
            (has_run && size == WindowSize::Endless).then_some(OpenReplay::AwaitsResumed);
        Self { inherited, open_replay, unreported: false, ..Self::after_stop(start) }
    }

    /// Goes on in a new session, of which no owner has delivered anything.
    pub(super) const fn begin_session(&mut self, session: SessionNumber) {
        self.session = session;
        self.committed = Sequence(0);
        self.taken = Sequence(0);
        self.delivered = Sequence(0);
        self.inherited = Sequence(0);
        self.open_replay = None;
    }

    /// Notes that the events after this one will come again.
    pub(super) const fn rewind(&mut self, after: Sequence) {
        self.taken = after;
    }

    pub(super) fn note_taken(&mut self, sequence: Sequence) {
        self.taken = self.taken.max(sequence);
    }

    /// Notes that the bot gets an event. It may be of an earlier session, if it has waited in its lane.
    pub(super) fn note_delivered(&mut self, event: Checkpoint) {
        if event.session == self.session {
            self.delivered = self.delivered.max(event.sequence);
        }
    }

    /// Notes that all events of a replay have been taken.
    pub(super) fn note_replayed(&mut self) {
        self.replayed.get_or_insert(self.taken);
    }

    /// Notes that a RESUMED has been taken. If the replay seemed to be over, it may have contained an earlier one.
    pub(super) const fn note_resumed(&mut self) {
        if self.open_replay.is_some() && self.replayed.is_some() {
            self.replayed = Some(self.taken);
        }
    }

    /// Notes how many heartbeats Discord has answered, and the last event that had come from the socket after that.
    pub(super) fn note_heartbeats(&mut self, answered: u64, received: Sequence) {
        match self.open_replay {
            Some(OpenReplay::AwaitsResumed) if self.replayed.is_some() => {
                self.open_replay = Some(OpenReplay::AwaitsHeartbeat(answered));
            }
            Some(OpenReplay::AwaitsHeartbeat(before)) if answered > before => {
                self.open_replay = None;
                self.inherited = self.inherited.max(received);
            }
            _ => {}
        }
    }

    /// Notes the cluster's checkpoint. Returns whether it is of this session.
    pub(super) fn note_committed(&mut self, checkpoint: Checkpoint) -> bool {
        let is_current = checkpoint.session == self.session;
        if is_current {
            self.committed = self.committed.max(checkpoint.sequence);
        }
        is_current
    }

    /// Notes that the cluster knows that the shard runs here.
    pub(super) const fn note_reported(&mut self) {
        self.unreported = false;
    }

    /// Whether a batch may be taken from the queue.
    pub(super) fn has_room(&self, size: WindowSize) -> bool {
        !self.is_full(size) && (!self.unreported || self.awaits_session())
    }

    /// The most items in that batch.
    pub(super) fn batch_max(&self) -> usize {
        if self.unreported && self.awaits_session() { 1 } else { BATCH }
    }

    /// Whether events wait until the cluster has committed a report.
    pub(super) const fn awaits_commit(&self, size: WindowSize) -> bool {
        self.is_full(size) || self.unreported
    }

    /// Whether so much of the window is used that it is time to look for a newer checkpoint.
    pub(super) const fn is_filling(&self) -> bool {
        self.ahead() >= AHEAD_REPORT
    }

    /// Whether to report the checkpoint `handled` now, before its turn.
    pub(super) fn take_early_report(
        &mut self,
        handled: Sequence,
        size: WindowSize,
        now: Instant,
    ) -> bool {
        let is_too_soon = size == WindowSize::Endless
            && self.reported_early_at.is_some_and(|last| now < last + ENDLESS_REPORT_EVERY);
        let is_due = !is_too_soon && self.needs_early_report(handled, size);
        if is_due {
            self.reported_early_at = Some(now);
        }
        is_due
    }

    const fn needs_early_report(&self, handled: Sequence, size: WindowSize) -> bool {
        self.is_filling()
            && self.ahead() < AHEAD_STALLED
            && handled.0 >= self.committed.0 + size.report_step()
    }

    /// Whether the bot may have had this event before, from any owner.
    pub(super) fn is_redelivery(&self, sequence: Sequence) -> bool {
        (sequence <= self.delivered.max(self.inherited) || self.open_replay.is_some())
            && !is_planted(PlantedFault::UnmarkedRedelivery)
    }

    /// Whether this event has come after the first replay.
    pub(super) fn follows_replay(&self, sequence: Sequence) -> bool {
        self.replayed.is_some_and(|last| sequence > last)
    }

    /// The highest sequence that an earlier owner may have passed to the bot.
    pub(super) fn inherited(&self) -> Sequence {
        let most = if self.open_replay.is_some() { Sequence(u64::MAX) } else { self.inherited };
        self.replayed.map_or(most, |last| last.min(most))
    }

    pub(super) const fn is_unreported(&self) -> bool {
        self.unreported
    }

    pub(super) const fn session(&self) -> SessionNumber {
        self.session
    }

    pub(super) const fn committed(&self) -> Sequence {
        self.committed
    }

    pub(super) const fn taken(&self) -> Sequence {
        self.taken
    }

    pub(super) const fn delivered(&self) -> Sequence {
        self.delivered
    }

    /// The position of a sequence of this session.
    pub(super) const fn position(&self, sequence: Sequence) -> Checkpoint {
        Checkpoint { session: self.session, sequence }
    }

    /// Whether the shard has no session yet. The first item in its queue is then the start of one. It is committed
    /// without waiting for the first report, because until then the session would be lost together with this node.
    fn awaits_session(&self) -> bool {
        self.session == SessionNumber::default()
    }

    const fn ahead(&self) -> u64 {
        self.taken.0.saturating_sub(self.committed.0)
    }

    const fn is_full(&self, size: WindowSize) -> bool {
        !matches!(size, WindowSize::Endless) && self.ahead() >= size.ahead_max()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        WindowSize::{Endless, Plain},
        *,
    };

    const fn at(session: u64, sequence: u64) -> Checkpoint {
        Checkpoint { session: SessionNumber(session), sequence: Sequence(sequence) }
    }

    #[test]
    fn a_replay_that_contains_an_earlier_resumed_ends_with_the_last_one() {
        let mut window = DeliveryWindow::after_crash(at(1, 10), Endless);
        window.note_taken(Sequence(12));
        window.note_resumed();
        window.note_replayed();

        window.note_taken(Sequence(20));
        window.note_resumed();

        assert_eq!(window.inherited(), Sequence(20));
    }

    /// A reported shard that goes on after event 10 of session 1, and has inherited nothing.
    fn running() -> DeliveryWindow {
        let mut window = DeliveryWindow::after_stop(at(1, 10));
        window.note_reported();
        window
    }

    #[test]
    fn a_full_window_takes_nothing_until_a_commit() {
        let size = Plain;
        let mut window = running();

        window.note_taken(Sequence(2_058));
        window.note_taken(Sequence(11));
        assert!(!window.has_room(size) && window.awaits_commit(size));

        window.note_committed(at(1, 11));
        assert!(window.has_room(size) && !window.awaits_commit(size));
    }

    #[test]
    fn the_next_owner_marks_all_that_a_crashed_one_can_have_taken() {
        let size = Plain;
        let mut crashed = running();
        let full = (10..10_000).find(|taken| {
            crashed.note_taken(Sequence(*taken));
            !crashed.has_room(size)
        });
        let last = Sequence(full.unwrap() + crashed.batch_max() as u64);

        let next = DeliveryWindow::after_crash(at(1, 10), size);

        assert!(next.has_room(size));
        assert!(next.is_redelivery(last) && !next.is_redelivery(last.next()));
    }

    #[test]
    fn nothing_is_inherited_after_an_orderly_stop_or_without_a_session() {
        assert!(!running().is_redelivery(Sequence(11)));
        assert!(!DeliveryWindow::after_crash(at(0, 0), Plain).is_redelivery(Sequence(1)));
    }

    #[test]
    fn only_the_start_of_a_session_is_taken_before_the_first_report() {
        let mut window = DeliveryWindow::after_stop(at(0, 0));
        assert_eq!((window.has_room(Plain), window.batch_max()), (true, 1));

        window.begin_session(SessionNumber(1));
        assert!(!window.has_room(Plain) && window.awaits_commit(Plain));

        window.note_reported();
        assert_eq!((window.has_room(Plain), window.batch_max()), (true, BATCH));
    }

    #[test]
    fn an_older_checkpoint_or_one_of_another_session_changes_nothing() {
        let mut window = running();

        assert!(window.note_committed(at(1, 9)));
        assert!(!window.note_committed(at(2, 500)));

        assert_eq!(window.committed(), Sequence(10));
    }

    #[test]
    fn a_rewind_does_not_forget_what_was_delivered() {
        let mut window = running();
        window.note_taken(Sequence(14));
        window.note_delivered(at(1, 13));
        window.note_delivered(at(1, 12));

        window.rewind(Sequence(10));

        assert_eq!(window.taken(), Sequence(10));
        assert!(window.is_redelivery(Sequence(13)) && !window.is_redelivery(Sequence(14)));
    }

    #[test]
    fn the_first_replay_bounds_what_is_reported_as_inherited_but_not_the_marks() {
        let mut window = DeliveryWindow::after_crash(at(1, 10), Plain);
        assert_eq!(window.inherited(), Sequence(2_122));

        for last in [20, 30] {
            window.note_taken(Sequence(last));
            window.note_replayed();
        }

        assert_eq!(window.inherited(), Sequence(20));
        assert!(window.is_redelivery(Sequence(31)));
    }

    #[test]
    fn a_new_session_keeps_no_position_of_the_old_one() {
        let mut window = DeliveryWindow::after_crash(at(1, 10), Plain);
        window.note_replayed();

        window.begin_session(SessionNumber(2));
        window.note_delivered(at(1, 11));

        let positions =
            [window.committed(), window.taken(), window.delivered(), window.inherited()];
        assert_eq!(positions, [Sequence(0); 4]);
    }

    #[test]
    fn an_early_report_needs_a_filling_window_and_enough_progress() {
        for (size, enough) in [(Plain, 11), (Endless, 522)] {
            let mut window = running();

            window.note_taken(Sequence(521));
            assert!(!window.needs_early_report(Sequence(521), size));

            window.note_taken(Sequence(522));
            assert!(window.needs_early_report(Sequence(enough), size));
            assert!(!window.needs_early_report(Sequence(enough - 1), size));
        }
    }

    #[test]
    fn early_reports_are_spaced_unless_events_wait_for_them() {
        for (size, is_spaced) in [(Plain, false), (Endless, true)] {
            let mut window = running();
            let now = Instant::now();
            window.note_taken(Sequence(1_000));

            let times = [0, 99, 100].map(|millis| now + Duration::from_millis(millis));
            let reports = times.map(|at| window.take_early_report(Sequence(1_000), size, at));

            assert_eq!(reports, [true, !is_spaced, true]);
        }
    }

    #[test]
    fn the_window_on_the_gateway_is_endless() {
        let mut window = running();

        window.note_taken(Sequence(1_000_000));

        assert!(window.has_room(WindowSize::of(true)));
        assert!(!window.has_room(WindowSize::of(false)));
    }

    #[test]
    fn after_an_endless_window_all_is_marked_until_a_heartbeat_follows_the_replay() {
        let mut window = DeliveryWindow::after_crash(at(1, 10), Endless);
        window.note_heartbeats(0, Sequence(20));
        window.note_heartbeats(1, Sequence(30));
        window.note_replayed();
        window.note_heartbeats(1, Sequence(40));
        assert!(window.is_redelivery(Sequence(1_000_000)));

        window.note_heartbeats(2, Sequence(9_000));

        assert!(window.is_redelivery(Sequence(9_000)) && !window.is_redelivery(Sequence(9_001)));
    }
}
