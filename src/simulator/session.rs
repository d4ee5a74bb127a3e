//! One session: the events that were sent, and those that a RESUME can replay.

use std::{collections::VecDeque, net::IpAddr, ops::RangeInclusive, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    truth::SessionTruth,
    world::{Guild, GuildView, MembersQuery},
};
use apolo_base::model::{ShardId, ShardTotal};

/// The API version and compression of a session. A RESUME must use the same.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct SessionTransport {
    pub version: u8,
    pub compression: Compression,
}

/// `compress` of the gateway's URL.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Compression {
    None,
    Zlib,
    Zstd,
}

/// The name and data of an event.
#[derive(Clone, Debug)]
pub(super) enum Body {
    /// Complete text, shared by the sessions that get the event.
    Text { name: &'static str, data: Arc<str> },
    /// A GUILD_CREATE with the guild's state at that time. Its text is written only when it is sent, because thousands
    /// of them follow a READY.
    Guild(Guild),
    /// A chunk of a guild's members. Its text is also written when it is sent.
    Members { query: Arc<MembersQuery>, index: u32, presences: bool },
}

impl Body {
    /// Whether this is the answer to an IDENTIFY or a RESUME, and not something that happened in a guild.
    pub(super) const fn is_answer(&self) -> bool {
        matches!(self, Self::Text { name, .. } if matches!(name.as_bytes(), b"READY" | b"RESUMED"))
    }
}

/// An event with its sequence number.
#[derive(Clone, Debug)]
pub(super) struct SentDispatch {
    pub sequence: u64,
    pub body: Body,
    made: Instant,
}

/// Whether a connection uses the session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Attachment {
    Live { connection: u64 },
    Away { since: Instant },
}

/// Why a session can't be resumed from a sequence number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ResumeError {
    /// The number was never sent.
    Ahead { last: u64 },
    /// The events after it are no longer stored.
    Outrun { trimmed: u64 },
}

/// One session.
#[derive(Debug)]
pub(super) struct SimulatedSession {
    pub id: String,
    pub shard: ShardId,
    pub total: ShardTotal,
    pub intents: u64,
    pub transport: SessionTransport,
    pub view: GuildView,
    pub began_ms: u64,
    /// Whether it gets no interactions.
    pub is_deaf: bool,
    /// Where its IDENTIFY came from.
    pub address: Option<IpAddr>,
    attachment: Attachment,
    /// In ascending order. Events after `sent` are still to be sent.
    entries: VecDeque<SentDispatch>,
    keep: usize,
    last: u64,
    opening: u64,
    succeeded_at: Option<u64>,
    /// The connection was given all events up to this number.
    cursor: u64,
    sent: u64,
    heartbeat: u64,
    /// The last sent event when the previous heartbeat of this connection came.
    sent_at_heartbeat: u64,
    /// Whether op 1 waits for its answer.
    is_asked: bool,
    /// The highest number that a heartbeat or a RESUME has named, if these free the buffer.
    named: u64,
    trimmed: u64,
    skipped: Vec<RangeInclusive<u64>>,
    replayed: u64,
}

impl SimulatedSession {
    /// A new session that is used by a connection, and stores `keep` events for a RESUME.
    pub(super) fn new(
        id: String,
        (shard, total): (ShardId, ShardTotal),
        (intents, transport): (u64, SessionTransport),
        (connection, began_ms): (u64, u64),
        keep: usize,
    ) -> Self {
        Self {
            id,
            shard,
            total,
            intents,
            transport,
            view: GuildView::default(),
            began_ms,
            is_deaf: false,
            address: None,
            attachment: Attachment::Live { connection },
            entries: VecDeque::new(),
            keep,
            last: 0,
            opening: 0,
            succeeded_at: None,
            cursor: 0,
            sent: 0,
            heartbeat: 0,
            sent_at_heartbeat: 0,
            is_asked: false,
            named: 0,
            trimmed: 0,
            skipped: Vec::new(),
            replayed: 0,
        }
    }

    /// The connection that uses the session, if there is one.
    pub(super) const fn connection(&self) -> Option<u64> {
        match self.attachment {
            Attachment::Live { connection } => Some(connection),
            Attachment::Away { .. } => None,
        }
    }

    /// Since when no connection uses the session.
    pub(super) const fn away_since(&self) -> Option<Instant> {
        match self.attachment {
            Attachment::Live { .. } => None,
            Attachment::Away { since } => Some(since),
        }
    }

    /// The last event's sequence number.
    pub(super) const fn last(&self) -> u64 {
        self.last
    }

    /// Appends an event.
    pub(super) fn push(&mut self, body: Body) {
        self.last += 1;
        self.entries.push_back(SentDispatch { sequence: self.last, body, made: Instant::now() });
        self.trim();
    }

    /// Marks the end of the events that every session begins with: READY and the guilds.
    pub(super) const fn opened(&mut self) {
        self.opening = self.last;
    }

    /// Records that another session of the same shard begins.
    pub(super) fn succeeded(&mut self) {
        self.succeeded_at.get_or_insert(self.last);
    }

    /// Skips the next `by` sequence numbers.
    pub(super) fn skip(&mut self, by: u64) {
        if by > 0 && self.skipped.len() < SKIPS_MAX {
            self.skipped.push(self.last + 1..=self.last + by);
            self.last += by;
        }
    }

    /// Removes such events after `from`. Their sequence numbers are not used again.
    pub(super) fn forget(&mut self, from: u64, is_such: fn(&Body) -> bool) {
        let skipped = &mut self.skipped;
        self.entries.retain(|SentDispatch { sequence, body, .. }| {
            let forgotten = *sequence > from && is_such(body) && skipped.len() < SKIPS_MAX;
            if forgotten {
                skipped.push(*sequence..=*sequence);
            }
            !forgotten
        });
    }

    /// How many events that the connection was not given are at least `delay` old.
    pub(super) fn due(&self, now: Instant, delay: Duration) -> usize {
        let from = self.entries.partition_point(|entry| entry.sequence <= self.cursor);
        self.entries.partition_point(|entry| entry.made + delay <= now).saturating_sub(from)
    }

    /// The next events for the connection, at most `max`.
    pub(super) fn pull(&mut self, max: usize) -> Vec<SentDispatch> {
        let from = self.entries.partition_point(|entry| entry.sequence <= self.cursor);
        let batch: Vec<SentDispatch> = self.entries.range(from..).take(max).cloned().collect();
        if let Some(last) = batch.last() {
            self.replayed +=
                batch.iter().filter(|entry| entry.sequence <= self.sent).count() as u64;
            self.cursor = last.sequence;
            self.sent = self.sent.max(self.cursor);
            self.trim();
        }
        batch
    }

    /// The last event that the connection was given.
    pub(super) fn newest_sent(&self) -> Option<SentDispatch> {
        let end = self.entries.partition_point(|entry| entry.sequence <= self.cursor);
        end.checked_sub(1).and_then(|index| self.entries.get(index)).cloned()
    }

    /// Whether so many events wait for the connection that it has to be cut.
    pub(super) fn is_overrun(&self) -> bool {
        self.connection().is_some() && self.entries.len() > self.keep.max(UNSENT_MAX)
    }

    /// Whether more events are unacknowledged than it keeps.
    pub(super) fn is_full(&self) -> bool {
        self.unacknowledged() > self.keep as u64
    }

    /// Whether op 1 is due, because so many events are unacknowledged. It is due only once until a heartbeat comes.
    pub(super) fn ask_from(&mut self, count: u64) -> bool {
        self.unacknowledged() >= count && !std::mem::replace(&mut self.is_asked, true)
    }

    fn unacknowledged(&self) -> u64 {
        self.cursor.saturating_sub(self.heartbeat.max(self.named).max(self.opening))
    }

    /// Whether a heartbeat with this number leaves out events from before the previous heartbeat.
    pub(super) const fn is_old(&self, sequence: u64) -> bool {
        sequence < self.sent_at_heartbeat
    }

    /// Handles a heartbeat with this sequence number. Returns whether the number is valid.
    pub(super) fn heard(&mut self, sequence: u64, trim: bool) -> bool {
        if !(self.named..=self.sent).contains(&sequence) {
            return false;
        }
        self.heartbeat = self.heartbeat.max(sequence);
        self.sent_at_heartbeat = self.cursor;
        self.is_asked = false;
        if trim {
            self.free_up_to(sequence);
        }
        true
    }

    /// Forgets the events that the client has acknowledged.
    pub(super) fn free_up_to(&mut self, sequence: u64) {
        self.named = sequence;
        while self.entries.front().is_some_and(|entry| entry.sequence <= sequence) {
            self.drop_first();
        }
    }

    /// The connection has ended, and the session can be resumed.
    pub(super) fn leave(&mut self, now: Instant) {
        self.attachment = Attachment::Away { since: now };
        self.trim();
    }

    /// Resumes the session after the event `from`. Returns how many events will be sent, some of them again.
    pub(super) fn resume(&mut self, from: u64, connection: u64) -> Result<u64, ResumeError> {
        if from > self.sent {
            return Err(ResumeError::Ahead { last: self.sent });
        }
        if from < self.trimmed {
            return Err(ResumeError::Outrun { trimmed: self.trimmed });
        }
        Ok(self.attach(from, connection))
    }

    /// Gives a connection the events after `from`, and returns their number.
    pub(super) fn attach(&mut self, from: u64, connection: u64) -> u64 {
        self.attachment = Attachment::Live { connection };
        self.succeeded_at = None;
        self.sent_at_heartbeat = 0;
        self.is_asked = false;
        self.cursor = from;
        let first = self.entries.partition_point(|entry| entry.sequence <= from);
        (self.entries.len() - first) as u64
    }

    /// The session's record.
    pub(super) fn truth(&self) -> SessionTruth {
        SessionTruth {
            id: self.id.clone(),
            shard: self.shard.0,
            total: self.total.get(),
            intents: self.intents,
            began_ms: self.began_ms,
            last: self.last,
            opening: self.opening,
            succeeded_at: self.succeeded_at,
            sent: self.sent,
            heartbeat: self.heartbeat,
            trimmed: self.trimmed,
            skipped: self.skipped.clone(),
            replayed: self.replayed,
            connected: self.connection().is_some(),
            end: None,
            ended_ms: None,
        }
    }

    /// Drops the oldest events beyond `keep`, but none that the connection was not given yet.
    fn trim(&mut self) {
        let live = self.connection().is_some();
        while self.entries.len() > self.keep
            && self.entries.front().is_some_and(|entry| !live || entry.sequence <= self.cursor)
        {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.trimmed = entry.sequence;
        }
    }
}

/// A connection is cut if more events than this wait for it. This is two seconds of the fastest burst that a test
/// needs, and more than the 2,500 guilds that follow a READY.
pub(super) const UNSENT_MAX: usize = 40_000;

/// The maximum number of skipped ranges in a session.
const SKIPS_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn session(keep: usize) -> SimulatedSession {
        let transport = SessionTransport { version: 10, compression: Compression::None };
        SimulatedSession::new(
            "s".into(),
            (ShardId(0), ShardTotal::ONE),
            (0, transport),
            (1, 0),
            keep,
        )
    }

    fn push(session: &mut SimulatedSession, count: u64) {
        for _ in 0..count {
            session.push(Body::Text { name: "X", data: "{}".into() });
        }
    }

    fn sequences(batch: &[SentDispatch]) -> Vec<u64> {
        batch.iter().map(|entry| entry.sequence).collect()
    }

    #[test]
    fn a_resume_brings_everything_behind_its_sequence_in_order() {
        let mut session = session(100);
        push(&mut session, 5);
        session.pull(3);
        session.leave(Instant::now());
        push(&mut session, 2);

        let replayed = session.resume(2, 7);

        assert_eq!(replayed, Ok(5));
        assert_eq!(sequences(&session.pull(100)), [3, 4, 5, 6, 7]);
        assert_eq!(session.truth().replayed, 1);
    }

    #[test]
    fn a_resume_from_before_the_buffer_is_refused() {
        let mut session = session(3);
        push(&mut session, 5);
        session.pull(5);

        assert_eq!(session.resume(1, 7), Err(ResumeError::Outrun { trimmed: 2 }));
        assert_eq!(session.resume(2, 7), Ok(3));
    }

    #[test]
    fn a_resume_from_a_sequence_that_was_never_sent_is_refused() {
        let mut session = session(10);
        push(&mut session, 5);
        session.pull(2);

        assert_eq!(session.resume(3, 7), Err(ResumeError::Ahead { last: 2 }));
    }

    #[test]
    fn nothing_is_trimmed_before_its_connection_was_given_it() {
        let mut session = session(2);
        push(&mut session, 6);

        assert_eq!(session.truth().trimmed, 0);
        assert_eq!(sequences(&session.pull(4)), [1, 2, 3, 4]);
        assert_eq!(session.truth().trimmed, 4);
    }

    #[test]
    fn a_buffer_without_a_connection_keeps_its_bound() {
        let mut session = session(2);
        session.leave(Instant::now());

        push(&mut session, 1_000);

        assert_eq!(session.entries.len(), 2);
        assert_eq!(session.truth().trimmed, 998);
    }

    #[test]
    fn a_heartbeat_frees_the_buffer_only_where_that_is_asked_for() {
        let mut session = session(10);
        push(&mut session, 4);
        session.pull(4);

        assert!(session.heard(3, false));
        assert_eq!(session.truth().trimmed, 0);
        assert!(session.heard(3, true));
        assert_eq!(session.truth().trimmed, 3);
        assert!(!session.heard(5, true));
        assert!(!session.heard(2, true));
    }

    #[test]
    fn answers_can_be_left_out_of_a_replay_and_their_numbers_are_not_used_again() {
        let mut session = session(10);
        session.push(Body::Text { name: "READY", data: "{}".into() });
        push(&mut session, 2);
        session.push(Body::Text { name: "RESUMED", data: "{}".into() });
        push(&mut session, 1);
        session.pull(9);

        session.resume(0, 2).unwrap();
        session.forget(0, Body::is_answer);
        push(&mut session, 1);

        assert_eq!(sequences(&session.pull(9)), [2, 3, 5, 6]);
        assert_eq!(session.truth().skipped, [1..=1, 4..=4]);
    }

    #[test]
    fn skipped_numbers_stay_a_hole_in_the_replay() {
        let mut session = session(10);
        push(&mut session, 2);
        session.skip(3);
        push(&mut session, 1);
        session.pull(9);

        session.resume(1, 2).unwrap();

        assert_eq!(sequences(&session.pull(9)), [2, 6]);
        assert_eq!(session.truth().skipped, [RangeInclusive::new(3, 5)]);
    }
}
