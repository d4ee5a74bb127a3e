//! How many events Discord keeps for a RESUME, and which of them a heartbeat lets it forget. Pure.
//!
//! Discord documents neither. It probably frees the events that a heartbeat or a RESUME **names**, and may end a session
//! whose buffer is full. A shard's next owner resumes at the committed checkpoint. So heartbeats name that checkpoint
//! while it keeps up. When it is stuck, they **pass** it, because the live session comes first.
//!
//! ```text
//!   freed ──▶│ named      │ checkpoint      │ last queued event
//!            └──────── at most ¾ of the buffer ────────┘
//! ```
//!
//! The buffer is assumed to hold 75 events for each guild, and between 100 and 3,500 in all. `estimate.rs` lowers that guess.
//!
//! - When three quarters of the buffer are unacknowledged, the shard sends an extra heartbeat, even without a lease.
//! - If the checkpoint itself is that far behind, the heartbeat names the last queued event, and never a later one. After
//!   Discord's op 1, 75 events are enough for that.
//! - Within a session, the number in a node's heartbeats and RESUMEs never falls.
//! - If a replay begins more than three numbers late, Discord has omitted events (`between_connections.rs`). A guild copy
//!   that lacks them is fetched again.

use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{Checkpoint, Sequence};

/// The events that Discord keeps for each guild of a session, and the least and the most in all (discord-api-docs #24).
const EVENTS_OF_A_GUILD: u64 = 75;
const EVENTS_MIN: u64 = 100;
const EVENTS_MAX: u64 = 3_500;

/// Fewer unacknowledged events than this fill no buffer. So they can't be why Discord sends op 1, or ends a session.
const MANY_EVENTS: u64 = 75;

/// A replay may lack this many numbers at its start without a lost event, because READY and each RESUMED use one up.
pub const HARMLESS_HOLE_MAX: u64 = 3;

/// How many events Discord keeps for a session.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ReplayBuffer(u64);

impl ReplayBuffer {
    pub const SMALLEST: Self = Self(EVENTS_MIN);
    pub const LARGEST: Self = Self(EVENTS_MAX);

    /// The buffer of a session with this many guilds.
    pub fn of(guilds: u32) -> Self {
        Self((u64::from(guilds) * EVENTS_OF_A_GUILD).clamp(EVENTS_MIN, EVENTS_MAX))
    }

    /// The buffer that this many unacknowledged events have filled, if they are enough for that.
    pub(super) fn seen(events: u64) -> Option<Self> {
        (events >= MANY_EVENTS).then_some(Self(events.min(EVENTS_MAX)))
    }

    pub const fn events(self) -> u64 {
        self.0
    }

    pub const fn quarter(self) -> u64 {
        self.0 / 4
    }

    /// How far anything may hold the checkpoint back on purpose. A commit and a failover need the rest.
    pub const fn half(self) -> u64 {
        self.0 / 2
    }

    /// From this many events on, the buffer is nearly full.
    pub const fn three_quarters(self) -> u64 {
        self.0 * 3 / 4
    }
}

/// What the cluster knows of a shard. Its agent tells the connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CommittedShard {
    pub checkpoint: Checkpoint,
    /// The buffer of the checkpoint's session, by the guilds that the shard has counted.
    pub buffer: ReplayBuffer,
    /// Whether the shard is stopping. Its session then has no future but the RESUME at its last checkpoint.
    pub is_stopping: bool,
}

/// What a session has let Discord forget.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Acknowledged {
    /// It never falls, because a gateway may answer that with 4007.
    named: Sequence,
    /// By the session's guilds.
    buffer: ReplayBuffer,
    /// By what the shard has learned (`estimate.rs`).
    pub(super) limit: ReplayBuffer,
    /// Whether Discord has asked for the next heartbeat, which probably means that its buffer is full.
    is_asked: bool,
    /// Whether an extra heartbeat waits to be sent.
    has_extra: bool,
}

/// The number for a heartbeat.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Heartbeat {
    pub(super) named: Sequence,
    /// The checkpoint, if this heartbeat passes it.
    pub(super) passed: Option<Sequence>,
}

impl Acknowledged {
    /// A session in which Discord may have forgotten the events up to `named`.
    pub(super) const fn new(named: Sequence, buffer: ReplayBuffer) -> Self {
        Self { named, buffer, limit: ReplayBuffer::LARGEST, is_asked: false, has_extra: false }
    }

    pub(super) const fn named(&self) -> Sequence {
        self.named
    }

    /// The buffer by the session's guilds alone.
    pub(super) const fn guessed_buffer(&self) -> ReplayBuffer {
        self.buffer
    }

    pub(super) fn buffer(&self) -> ReplayBuffer {
        self.buffer.min(self.limit)
    }

    /// Takes a later estimate. After a crash, a shard may count its first guilds only during the replay.
    pub(super) fn widen(&mut self, buffer: ReplayBuffer) {
        self.buffer = self.buffer.max(buffer);
    }

    /// Notes a RESUME after this event, or that a replay has begun after it.
    pub(super) fn resume_after(&mut self, sequence: Sequence) {
        *self =
            Self { named: self.named.max(sequence), is_asked: false, has_extra: false, ..*self };
    }

    /// Notes Discord's op 1.
    pub(super) const fn ask(&mut self) {
        self.is_asked = true;
    }

    /// Notes that an extra heartbeat is on its way to [`Self::beat`].
    pub(super) const fn queue_extra(&mut self) {
        self.has_extra = true;
    }

    /// Whether Discord's buffer is nearly full of events up to `last`, so that a heartbeat should not wait for its turn.
    pub(super) fn needs_heartbeat(&self, last: Sequence) -> bool {
        !self.has_extra && last.0.saturating_sub(self.named.0) >= self.buffer().three_quarters()
    }

    /// Chooses the number for a heartbeat that leaves now. `last` is the last queued event, so a dropped one is never
    /// named. `checkpoint` is `None` for a session that no other node would resume.
    pub(super) fn beat(
        &mut self,
        last: Sequence,
        checkpoint: Option<Sequence>,
        may_pass: bool,
    ) -> Heartbeat {
        self.has_extra = false;
        let is_asked = std::mem::take(&mut self.is_asked);
        let buffer = self.buffer();
        let limit =
            if is_asked { buffer.quarter().min(MANY_EVENTS) } else { buffer.three_quarters() };
        let kept_from = checkpoint.map_or(last, |checkpoint| checkpoint.min(last)).max(self.named);
        let is_stuck = last.0.saturating_sub(kept_from.0) >= limit;
        let passes = is_stuck && may_pass && !is_planted(PlantedFault::UnpassedCheckpoint);
        self.named = if passes || is_planted(PlantedFault::NamedLastEvent) {
            last.max(self.named)
        } else {
            kept_from
        };
        Heartbeat { named: self.named, passed: if passes { checkpoint } else { None } }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A session with a buffer of 300 events that was resumed after event 10.
    fn session() -> Acknowledged {
        Acknowledged::new(Sequence(10), ReplayBuffer::of(4))
    }

    fn beat(session: &mut Acknowledged, last: u64, checkpoint: u64) -> (u64, bool) {
        let Heartbeat { named, passed } =
            session.beat(Sequence(last), Some(Sequence(checkpoint)), true);
        (named.0, passed.is_some())
    }

    #[test]
    fn the_buffer_has_75_events_for_each_guild_within_its_bounds() {
        let sizes = [0, 1, 2, 46, 47, u32::MAX].map(|guilds| ReplayBuffer::of(guilds).events());

        assert_eq!(sizes, [100, 100, 150, 3_450, 3_500, 3_500]);
    }

    #[test]
    fn a_heartbeat_names_the_checkpoint_until_that_is_three_quarters_behind() {
        assert_eq!(beat(&mut session(), 244, 20), (20, false));
        assert_eq!(beat(&mut session(), 245, 20), (245, true));
    }

    #[test]
    fn only_the_answer_to_op_1_passes_a_checkpoint_that_is_a_quarter_behind() {
        let mut session = session();

        session.ask();
        assert_eq!(beat(&mut session, 94, 20), (20, false));
        assert_eq!(beat(&mut session, 95, 20), (20, false));
        session.ask();
        assert_eq!(beat(&mut session, 95, 20), (95, true));
    }

    #[test]
    fn in_a_large_buffer_the_answer_to_op_1_passes_a_checkpoint_that_is_75_events_behind() {
        let mut session = Acknowledged::new(Sequence(10), ReplayBuffer::LARGEST);

        session.ask();
        assert_eq!(beat(&mut session, 94, 20), (20, false));
        session.ask();
        assert_eq!(beat(&mut session, 95, 20), (95, true));
    }

    #[test]
    fn a_checkpoint_that_was_passed_gets_time_to_catch_up() {
        let mut session = session();
        beat(&mut session, 300, 20);

        assert_eq!(beat(&mut session, 400, 20), (300, false));
        assert_eq!(beat(&mut session, 450, 440), (440, false));
    }

    #[test]
    fn a_stopping_shard_never_passes_its_checkpoint() {
        let heartbeat = session().beat(Sequence(9_000), Some(Sequence(20)), false);

        assert_eq!(heartbeat, Heartbeat { named: Sequence(20), passed: None });
    }

    #[test]
    fn a_session_without_a_checkpoint_names_its_last_event() {
        let heartbeat = session().beat(Sequence(900), None, true);

        assert_eq!(heartbeat, Heartbeat { named: Sequence(900), passed: None });
    }

    proptest! {
        #[test]
        fn the_named_number_never_falls_and_leaves_room_in_the_buffer(
            steps in prop::collection::vec((0..1_000u64, 0..1_000u64, any::<bool>()), 1..50),
        ) {
            let mut session = session();
            for (last, checkpoint, is_asked) in steps {
                let before = session.named().0;
                if is_asked {
                    session.ask();
                }

                let (named, _) = beat(&mut session, last, checkpoint);

                prop_assert!((before..=before.max(last)).contains(&named));
                prop_assert!(!session.needs_heartbeat(Sequence(last)));
            }
        }
    }
}
