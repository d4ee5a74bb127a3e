//! Tracks which events a bot's process has read and handled.
//!
//! Discord's protocol has no acknowledgements, so a WebSocket ping follows the events. Its answer shows that the
//! process has read them. An event counts as handled if the process is still alive a second later. Pure.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// How often a ping is sent while events are sent.
const PING_EVERY: Duration = Duration::from_millis(100);

/// A library that finds dozens of pings after its event loop was blocked may give its connection up. So with this many
/// pings unanswered, further pings come only every `BEHIND_PING_EVERY`.
const UNANSWERED_MAX: usize = 8;
const BEHIND_PING_EVERY: Duration = Duration::from_secs(2);

/// How long a process must stay alive after it has read an event. Most crashes happen sooner.
pub(super) const LIVES_FOR: Duration = Duration::from_secs(1);

/// Events stay in their backlog until they are handled, so a shard could carry only one full backlog in [`LIVES_FOR`]. To
/// lift that limit, an event also counts as handled once the process has read this many more.
const LIVES_THROUGH: u64 = 10_000;

/// How often a ping is sent on an idle connection.
const IDLE_PING_EVERY: Duration = Duration::from_secs(10);

/// While a process waits for guilds, its events wait too, and an owner with a full backlog gives a process up after 10 s
/// of silence. So such a process is pinged this often.
const WAITING_PING_EVERY: Duration = Duration::from_secs(1);

/// A process that does not answer for this long is considered dead. Building a cache takes less time.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The events that were sent in a bot's session and are not handled yet.
#[derive(Debug)]
pub(super) struct Journal<T> {
    /// The sequence number (`s`) of the last payload.
    sequence: u64,
    /// The sequence number of the last payload that can't be sent again.
    own: u64,
    /// The position of that payload.
    own_position: u64,
    /// Counts payloads and skipped events. Pings contain it.
    position: u64,
    open: VecDeque<Entry<T>>,
    /// The position in the last ping.
    asked: u64,
    asked_at: Instant,
    /// The positions in the last pings, as far as they are unanswered.
    unanswered: VecDeque<u64>,
    /// The time between two pings if there is nothing to read.
    idle_ping_every: Duration,
    /// The positions that the process has read, and when.
    read: VecDeque<(u64, Instant)>,
    /// All events up to this position are handled.
    handled: u64,
    heard: Instant,
    /// When the first ping since the last answer was sent.
    unanswered_since: Option<Instant>,
}

#[derive(Debug)]
struct Entry<T> {
    position: u64,
    sequence: u64,
    was_sent: bool,
    event: T,
}

impl<T> Journal<T> {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            sequence: 0,
            own: 0,
            own_position: 0,
            position: 0,
            open: VecDeque::new(),
            asked: 0,
            asked_at: now,
            unanswered: VecDeque::new(),
            idle_ping_every: IDLE_PING_EVERY,
            read: VecDeque::new(),
            handled: 0,
            heard: now,
            unanswered_since: None,
        }
    }

    /// A journal that continues after the payload with this sequence number.
    pub(super) fn after(sequence: u64, now: Instant) -> Self {
        Self { sequence, own: sequence, ..Self::new(now) }
    }

    /// A journal that continues on the same connection, where answers to this one's pings may still come.
    pub(super) fn continued(&self, now: Instant) -> Self {
        let position = self.position;
        Self { position, asked: position, handled: position, ..Self::after(self.sequence, now) }
    }

    /// The current position. [`Journal::has_read`] tells whether the process has read everything before it.
    pub(super) const fn position(&self) -> u64 {
        self.position
    }

    /// Whether the process has read everything up to this position.
    pub(super) fn has_read(&self, position: u64) -> bool {
        self.last_read() >= position
    }

    /// Whether the process has read all payloads that can't be sent again.
    pub(super) fn has_read_own(&self) -> bool {
        self.has_read(self.own_position)
    }

    /// The position up to which the process has read.
    pub(super) fn last_read(&self) -> u64 {
        self.read.back().map_or(self.handled, |(position, _)| *position)
    }

    /// Whether an event after the first position, and up to the second, is not handled yet.
    pub(super) fn has_open(&self, after: u64, up_to: u64) -> bool {
        let first = self.open.partition_point(|entry| entry.position <= after);
        self.open.get(first).is_some_and(|entry| entry.position <= up_to)
    }

    /// Advances the position without a payload, so that the answer to the next ping differs from all earlier answers.
    pub(super) const fn skip_position(&mut self) -> u64 {
        self.position += 1;
        self.position
    }

    /// The sequence number for the next payload.
    pub(super) const fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.position += 1;
        self.sequence
    }

    /// The sequence number for a payload that the endpoint creates itself, such as a guild from the node's copy. The
    /// payload is not stored, so the session can't be resumed before it.
    pub(super) const fn next_own_sequence(&mut self) -> u64 {
        self.own = self.next_sequence();
        self.own_position = self.position;
        self.own
    }

    /// Records the event of the last payload.
    pub(super) fn sent(&mut self, event: T) {
        self.note(event, true);
    }

    /// Records an event that is not sent. It counts as handled together with the events before it.
    pub(super) fn passed_over(&mut self, event: T) {
        self.position += 1;
        self.note(event, false);
    }

    fn note(&mut self, event: T, was_sent: bool) {
        let position = self.position;
        let sequence = self.sequence;
        self.open.push_back(Entry { position, sequence, was_sent, event });
    }

    /// The payload of a ping, if one is due. With `hurry`, a ping for new events is due at once.
    pub(super) fn ping(&mut self, now: Instant, hurry: bool) -> Option<[u8; 8]> {
        let is_urgent =
            hurry && self.asked < self.position && self.unanswered.len() < UNANSWERED_MAX;
        if !is_urgent && now < self.next_ping() {
            return None;
        }
        self.asked = self.position;
        self.asked_at = now;
        self.unanswered.truncate(UNANSWERED_MAX - 1);
        self.unanswered.push_front(self.position);
        self.unanswered_since.get_or_insert(now);
        Some(self.position.to_be_bytes())
    }

    /// Sets whether an idle connection is pinged every second, as while the process waits for its guilds or its events.
    pub(super) const fn set_waiting(&mut self, is_waiting: bool) {
        self.idle_ping_every = if is_waiting { WAITING_PING_EVERY } else { IDLE_PING_EVERY };
    }

    /// When the next ping is due.
    pub(super) fn next_ping(&self) -> Instant {
        let asked = self.asked;
        let at = self.asked_at;
        if self.unanswered.len() >= UNANSWERED_MAX {
            return at + BEHIND_PING_EVERY;
        }
        if asked < self.position {
            return at + PING_EVERY;
        }
        match self.read.front() {
            // Only a pong shows that the process is still alive. So a ping is due a second after the oldest unhandled
            // events were read.
            Some((_, read)) => (*read + LIVES_FOR).max(at + PING_EVERY),
            None => at + self.idle_ping_every,
        }
    }

    /// Handles the answer to a ping.
    pub(super) fn pong(&mut self, payload: &[u8], now: Instant) {
        // Unsolicited pongs are allowed (RFC 6455, 5.5.3). They only show that the process is alive.
        self.heard = now;
        self.unanswered_since = None;
        while let Some((position, _)) = self.read.pop_front_if(|(_, at)| now >= *at + LIVES_FOR) {
            self.handled = position;
        }
        let Ok(position) = payload.try_into().map(u64::from_be_bytes) else { return };
        self.unanswered.retain(|asked| *asked > position);
        let before = self.last_read();
        if (before + 1..=self.asked).contains(&position) {
            self.read.push_back((position, now));
            self.handled = self.handled.max(position.saturating_sub(LIVES_THROUGH));
            self.read.retain(|(read, _)| *read > self.handled);
        }
    }

    /// Removes and returns the handled events.
    pub(super) fn handled(&mut self) -> Vec<T> {
        let mut handled = Vec::new();
        while let Some(entry) = self.open.pop_front_if(|entry| entry.position <= self.handled) {
            handled.push(entry.event);
        }
        handled
    }

    /// Removes and returns the events that were read and for which `is_urgent` returns true.
    pub(super) fn remove_read_if(&mut self, is_urgent: impl Fn(&T) -> bool) -> Vec<T> {
        self.remove_up_to_if(self.last_read(), is_urgent)
    }

    /// Removes and returns the matching events up to this position.
    pub(super) fn remove_up_to_if(&mut self, last: u64, is_meant: impl Fn(&T) -> bool) -> Vec<T> {
        self.take_out(|entry| entry.position <= last && is_meant(&entry.event))
    }

    /// Removes and returns the events for which `is_meant` returns true, read or not. The caller decides whether they
    /// count as handled.
    pub(super) fn remove_if(&mut self, is_meant: impl Fn(&T) -> bool) -> Vec<T> {
        self.take_out(|entry| is_meant(&entry.event))
    }

    fn take_out(&mut self, is_meant: impl Fn(&Entry<T>) -> bool) -> Vec<T> {
        let (out, rest) = self.open.drain(..).partition::<VecDeque<_>, _>(is_meant);
        self.open = rest;
        out.into_iter().map(|entry| entry.event).collect()
    }

    /// Removes and returns the events up to the payload with this sequence number. `None` if the number is impossible,
    /// or if the process lacks something that can't be sent again.
    pub(super) fn read_through(&mut self, sequence: u64) -> Option<Vec<T>> {
        let is_possible = (self.own..=self.sequence).contains(&sequence);
        is_possible.then(|| self.remove_through(sequence))
    }

    /// The same for a session that will not continue, so that any number will do.
    pub(super) fn remove_through(&mut self, sequence: u64) -> Vec<T> {
        self.take_out(|entry| entry.sequence <= sequence)
    }

    /// The events that were sent and are not handled yet.
    pub(super) fn unhandled(&self) -> impl Iterator<Item = &T> {
        self.open.iter().filter(|entry| entry.was_sent).map(|entry| &entry.event)
    }

    /// Whether the process has handled everything, and owes no answer.
    pub(super) fn is_idle(&self) -> bool {
        self.handled == self.position
            && self.unanswered_since.is_none()
            && self.idle_ping_every == IDLE_PING_EVERY
    }

    /// Whether the process may have hung or ended before it has handled its last events.
    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        self.unanswered_for(now) >= LIVES_FOR
    }

    /// For how long the process has owed the answer to a ping.
    pub(super) fn unanswered_for(&self, now: Instant) -> Duration {
        self.unanswered_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// Whether the process has not answered for too long.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        now >= self.heard + SILENCE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Rig {
        journal: Journal<u64>,
        began: Instant,
    }

    impl Rig {
        fn new() -> Self {
            let began = Instant::now();
            Self { journal: Journal::new(began), began }
        }

        fn at(&self, millis: u64) -> Instant {
            self.began + Duration::from_millis(millis)
        }

        fn send(&mut self, events: std::ops::RangeInclusive<u64>) {
            for event in events {
                self.journal.next_sequence();
                self.journal.sent(event);
            }
        }

        /// Sends a ping, which must be due, and answers it.
        fn ping(&mut self, millis: u64) {
            let now = self.at(millis);
            let ping = self.journal.ping(now, false).expect("a ping is due");
            self.journal.pong(&ping, now);
        }
    }

    #[test]
    fn a_process_is_stalled_while_a_ping_has_had_no_answer_for_a_second() {
        let mut rig = Rig::new();
        rig.send(1..=1);
        rig.ping(100);

        for millis in [1_100, 1_200] {
            rig.journal.ping(rig.at(millis), false).expect("a ping is due");
        }

        assert_eq!(
            [2_099, 2_100].map(|milliseconds| rig.journal.is_stalled(rig.at(milliseconds))),
            [false, true]
        );
        rig.ping(3_000);
        assert!(!rig.journal.is_stalled(rig.at(9_000)));
    }

    #[test]
    fn an_event_is_handled_once_the_process_has_lived_with_it_for_a_second() {
        let mut rig = Rig::new();
        rig.send(1..=2);
        rig.ping(100);
        rig.send(3..=3);
        rig.ping(600);
        assert!(rig.journal.handled().is_empty());

        assert_eq!(rig.journal.next_ping(), rig.at(1_100));
        rig.ping(1_100);

        assert_eq!(rig.journal.handled(), [1, 2]);
        rig.ping(1_600);
        assert_eq!(rig.journal.handled(), [3]);
        assert!(rig.journal.open.is_empty());
    }

    #[test]
    fn an_event_is_handled_sooner_if_the_process_has_read_very_many_more() {
        let mut rig = Rig::new();
        rig.send(1..=1);
        rig.ping(100);
        rig.send(2..=LIVES_THROUGH + 2);
        assert!(rig.journal.handled().is_empty());

        rig.ping(200);

        assert_eq!(rig.journal.handled(), [1, 2]);
    }

    #[test]
    fn pings_come_ten_times_a_second_at_most_and_seldom_where_nothing_happens() {
        let mut rig = Rig::new();
        assert_eq!(rig.journal.next_ping(), rig.at(10_000));
        rig.send(1..=1);
        assert_eq!(rig.journal.ping(rig.at(99), false), None);
        assert!(rig.journal.ping(rig.at(50), true).is_some(), "a shard that stops does not wait");
        rig.send(2..=2);

        assert_eq!(rig.journal.ping(rig.at(149), false), None);
        assert!(rig.journal.ping(rig.at(150), false).is_some());
    }

    #[test]
    fn a_shard_that_stops_gets_what_was_read_at_once() {
        let mut rig = Rig::new();
        rig.send(1..=4);
        rig.ping(100);
        rig.send(5..=6);

        assert_eq!(rig.journal.remove_read_if(|event| event % 2 == 0), [2, 4]);

        rig.ping(200);
        rig.ping(1_200);
        assert_eq!(rig.journal.handled(), [1, 3, 5, 6]);
    }

    #[test]
    fn a_process_that_has_not_read_its_guilds_can_not_resume() {
        let mut rig = Rig::new();
        let guild = rig.journal.next_own_sequence();
        rig.send(1..=1);

        assert_eq!(rig.journal.read_through(guild - 1), None);
        assert_eq!(rig.journal.read_through(guild + 2), None, "there was no such dispatch");
        assert_eq!(rig.journal.read_through(guild), Some(vec![]));
        assert_eq!(rig.journal.read_through(guild + 1), Some(vec![1]));
    }

    #[test]
    fn a_pong_without_a_matching_ping_marks_no_event_as_handled() {
        let mut rig = Rig::new();
        rig.send(1..=1);

        rig.journal.pong(&9_u64.to_be_bytes(), rig.at(10));
        rig.journal.pong(b"", rig.at(20));
        rig.journal.pong(&1_u64.to_be_bytes(), rig.at(2_000));
        rig.journal.pong(b"", rig.at(4_000));

        assert!(rig.journal.handled().is_empty());
        assert!(!rig.journal.is_silent(rig.at(63_999)));
        assert!(rig.journal.is_silent(rig.at(64_000)));
    }
}
