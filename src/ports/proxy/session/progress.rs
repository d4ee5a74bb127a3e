//! Numbers a session's payloads, and learns from pings how far its process has read. Pure.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::journal::{Journal, LIVES_FOR};
use crate::proxy::connection::{
    frames::{dispatch, resumed},
    socket::BotSocket,
};
use apolo_base::model::{Checkpoint, ShardId};

/// How many bytes may be unread. The answer to a heartbeat waits behind them, and must come within its interval.
const UNREAD_BYTES_MAX: u64 = 1024 * 1024;

/// Guilds take longer to read than other events. A process that misses a heartbeat's answer during its start reconnects,
/// gets all guilds again, and would never finish. So the limit for unread guilds begins this low, and grows while the
/// process reads them within [`READS_WITHIN`].
const GUILD_BYTES_MIN: u64 = 32 * 1024;
const READS_WITHIN: Duration = Duration::from_secs(1);

/// How many pings divide the unread bytes, so that a fast reader never has to wait.
const PINGS_IN_WINDOW: u64 = 4;

/// What a process has been sent, and how much of it the process has read.
#[derive(Debug)]
pub(super) struct ReadProgress {
    journal: Journal<WrittenEvent>,
    written_bytes: u64,
    read_bytes: u64,
    /// How many bytes may be unread before the next guild.
    guild_window: u64,
    /// How many bytes were written up to the end of the last guild.
    guilds_end: u64,
    pings: VecDeque<UnansweredPing>,
    read_at: Instant,
    /// When the last event was written.
    event_at: Option<Instant>,
    /// The process has answered a ping that was sent after it had read up to this position.
    outlived: u64,
    /// The probe that is not answered yet.
    probe: Option<Probe>,
}

/// Libraries answer a ping before they run the handlers of the events that came with it, so that answer does not rule out
/// a hang. A probe is a second ping, sent after the answer. Only a process that has gone on answers the probe.
#[derive(Clone, Copy, Debug)]
struct Probe {
    position: u64,
    /// How far the process had read when it was sent.
    read: u64,
}

/// An event in the journal.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct WrittenEvent {
    pub(super) shard: ShardId,
    pub(super) position: Checkpoint,
    pub(super) is_early: bool,
}

/// A payload for the socket, and the ping that must follow it.
#[derive(Debug)]
#[must_use]
pub(super) struct Transmit {
    pub(super) payload: String,
    pub(super) ping: Option<[u8; 8]>,
}

#[derive(Debug)]
struct UnansweredPing {
    position: u64,
    written_bytes: u64,
    /// Whether a guild was written since the ping before it.
    follows_guild: bool,
    at: Instant,
}

impl Transmit {
    pub(super) fn send(self, socket: &mut BotSocket) {
        socket.write(self.payload);
        if let Some(ping) = self.ping {
            socket.ping(ping);
        }
    }
}

impl ReadProgress {
    /// Continues after the payload with this sequence number.
    pub(super) fn after(sequence: u64, now: Instant) -> Self {
        // A number so high that it could overflow is not one of this gateway.
        let journal = Journal::after(sequence.min(u64::MAX / 2), now);
        Self {
            journal,
            written_bytes: 0,
            read_bytes: 0,
            guild_window: GUILD_BYTES_MIN,
            guilds_end: 0,
            pings: VecDeque::new(),
            read_at: now,
            event_at: None,
            outlived: 0,
            probe: None,
        }
    }

    /// Prepares for the connection's next role. Pongs were not recorded between the roles, so this forgets the unread
    /// bytes and the open events. Only the sequence number and the position continue.
    pub(super) fn begin_anew(&mut self, now: Instant) {
        *self = Self { journal: self.journal.continued(now), ..Self::after(0, now) };
    }

    pub(super) const fn journal(&self) -> &Journal<WrittenEvent> {
        &self.journal
    }

    /// When the process last answered a ping.
    pub(super) const fn read_at(&self) -> Instant {
        self.read_at
    }

    pub(super) const fn has_room(&self) -> bool {
        self.written_bytes - self.read_bytes < UNREAD_BYTES_MAX
    }

    pub(super) const fn has_room_for_guilds(&self) -> bool {
        self.written_bytes - self.read_bytes < self.guild_window
    }

    pub(super) const fn has_unread_guilds(&self) -> bool {
        self.read_bytes < self.guilds_end
    }

    /// The payload that answers a RESUME.
    pub(super) fn resumed(&mut self) -> String {
        resumed(self.journal.next_sequence())
    }

    /// A payload that can't be sent again, so that the session can't be resumed before it.
    pub(super) fn own(&mut self, name: &str, data: &str, now: Instant) -> Transmit {
        let payload = dispatch(name, self.journal.next_own_sequence(), data);
        self.transmit(name, payload, now)
    }

    /// The payload of an event, which stays in the journal until it is handled.
    pub(super) fn event(
        &mut self,
        event: WrittenEvent,
        name: &str,
        data: &str,
        now: Instant,
    ) -> Transmit {
        let payload = dispatch(name, self.journal.next_sequence(), data);
        self.journal.sent(event);
        self.event_at = Some(now);
        self.transmit(name, payload, now)
    }

    /// Records an event that the process does not get.
    pub(super) fn pass_over(&mut self, event: WrittenEvent) {
        self.journal.passed_over(event);
    }

    /// Sets whether the process waits for guilds, or a deploy for its answer. It is then pinged more often.
    pub(super) const fn set_waiting(&mut self, is_waiting: bool) {
        self.journal.set_waiting(is_waiting);
    }

    /// A ping, if one is due. An urgent one is due whenever something was written since the last one.
    pub(super) fn ping(&mut self, is_urgent: bool, now: Instant) -> Option<[u8; 8]> {
        let ping = self.journal.ping(now, is_urgent)?;
        let position = self.journal.position();
        let written_bytes = self.written_bytes;
        // Only a ping after new bytes is recorded, because the answer to any other ping makes no more room.
        if self.pinged_bytes() < written_bytes {
            let follows_guild = self.pinged_bytes() < self.guilds_end;
            self.pings.push_back(UnansweredPing {
                position,
                written_bytes,
                follows_guild,
                at: now,
            });
        }
        Some(ping)
    }

    /// A ping, if the process has read events and has not yet shown that it goes on after them.
    pub(super) fn probe(&mut self, now: Instant) -> Option<[u8; 8]> {
        let read = self.journal.last_read();
        if self.probe.is_some() || !self.journal.has_open(self.outlived, read) {
            return None;
        }
        // The answer must differ from those to earlier pings.
        self.probe = Some(Probe { position: self.journal.skip_position(), read });
        self.ping(true, now)
    }

    /// Whether the process has read everything, and has gone on after it.
    pub(super) fn has_outlived_all(&self) -> bool {
        let position = self.journal.position();
        self.journal.has_read(position) && !self.journal.has_open(self.outlived, position)
    }

    /// Whether the process has had the time to handle all events, also those that were acknowledged early.
    pub(super) fn has_handled_all(&self, now: Instant) -> bool {
        self.journal.unhandled().next().is_none()
            && self.event_at.is_none_or(|at| now >= at + LIVES_FOR)
    }

    /// Takes the answer to a ping. Returns the events that count as handled now.
    pub(super) fn pong(&mut self, payload: &[u8], now: Instant) -> Vec<WrittenEvent> {
        self.read_at = now;
        self.journal.pong(payload, now);
        while let Some(ping) = self.pings.pop_front_if(|ping| self.journal.has_read(ping.position))
        {
            let growth = if ping.follows_guild { ping.written_bytes - self.read_bytes } else { 0 };
            let grown = self.guild_window + growth;
            let window = if now < ping.at + READS_WITHIN { grown } else { self.guild_window / 2 };
            self.guild_window = window.clamp(GUILD_BYTES_MIN, UNREAD_BYTES_MAX);
            self.read_bytes = ping.written_bytes;
        }
        if let Some(probe) = self.probe.take_if(|probe| self.journal.has_read(probe.position)) {
            self.outlived = probe.read;
        }
        self.journal.handled()
    }

    /// Removes and returns the matching events after which the process has answered a [probe](Self::probe).
    pub(super) fn remove_outlived_if(
        &mut self,
        is_meant: impl Fn(&WrittenEvent) -> bool,
    ) -> Vec<WrittenEvent> {
        self.journal.remove_up_to_if(self.outlived, is_meant)
    }

    /// Removes and returns the matching events that the process has read, unless it may hang with them.
    pub(super) fn remove_read_if(
        &mut self,
        now: Instant,
        is_meant: impl Fn(&WrittenEvent) -> bool,
    ) -> Vec<WrittenEvent> {
        if self.journal.is_stalled(now) {
            Vec::new()
        } else {
            self.journal.remove_read_if(is_meant)
        }
    }

    /// Removes and returns the matching events, read or not.
    pub(super) fn remove_if(
        &mut self,
        is_meant: impl Fn(&WrittenEvent) -> bool,
    ) -> Vec<WrittenEvent> {
        self.journal.remove_if(is_meant)
    }

    /// Removes and returns the events up to the sequence number of a RESUME. `None` if the session can't continue there.
    pub(super) fn read_through(&mut self, sequence: u64) -> Option<Vec<WrittenEvent>> {
        self.journal.read_through(sequence)
    }

    /// Removes and returns the events up to this sequence number.
    pub(super) fn remove_through(&mut self, sequence: u64) -> Vec<WrittenEvent> {
        self.journal.remove_through(sequence)
    }

    fn pinged_bytes(&self) -> u64 {
        self.pings.back().map_or(self.read_bytes, |ping| ping.written_bytes)
    }

    fn transmit(&mut self, name: &str, payload: String, now: Instant) -> Transmit {
        self.written_bytes += payload.len() as u64;
        if name == "GUILD_CREATE" {
            self.guilds_end = self.written_bytes;
        }
        let window = if self.has_unread_guilds() { self.guild_window } else { UNREAD_BYTES_MAX };
        let is_due = self.written_bytes - self.pinged_bytes() >= window / PINGS_IN_WINDOW;
        Transmit { payload, ping: if is_due { self.ping(true, now) } else { None } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::session::fixtures::at;

    const fn written(sequence: u64) -> WrittenEvent {
        WrittenEvent { shard: ShardId(0), position: at(sequence), is_early: false }
    }

    #[test]
    fn a_process_that_is_a_megabyte_behind_gets_more_when_it_answers_a_ping() {
        let now = Instant::now();
        let data = " ".repeat((UNREAD_BYTES_MAX / PINGS_IN_WINDOW) as usize);
        let mut progress = ReadProgress::after(0, now);
        let pings = [(); 4].map(|()| progress.own("GUILD_CREATE", &data, now).ping.unwrap());

        progress.pong(b"unasked", now);
        assert!(!progress.has_room());
        progress.pong(&pings[0], now);

        assert!(progress.has_room());
    }

    #[test]
    fn only_guilds_that_are_read_quickly_make_room_for_more_guilds() {
        let has_room_after = |name| {
            let now = Instant::now();
            let data = " ".repeat(GUILD_BYTES_MIN as usize);
            let mut progress = ReadProgress::after(0, now);
            let ping = progress.event(written(1), name, &data, now).ping;
            let ping = ping.or_else(|| progress.ping(true, now)).unwrap();
            progress.pong(&ping, now);
            drop(progress.event(written(2), "GUILD_CREATE", &data, now));
            progress.has_room_for_guilds()
        };

        assert_eq!(["GUILD_CREATE", "MESSAGE_CREATE"].map(has_room_after), [true, false]);
    }

    #[test]
    fn a_process_with_nothing_to_read_is_pinged_each_second_while_it_waits_for_guilds() {
        let pings = |is_waiting| {
            let began = Instant::now();
            let mut progress = ReadProgress::after(0, began);
            progress.set_waiting(is_waiting);
            let checks = (1..=100).map(|nth| began + Duration::from_millis(100) * nth);
            checks
                .filter_map(|now| progress.ping(false, now).map(|ping| progress.pong(&ping, now)))
                .count()
        };

        assert_eq!((pings(true), pings(false)), (10, 1));
    }

    #[test]
    fn a_process_that_blocks_for_fifteen_seconds_finds_few_pings() {
        let began = Instant::now();
        let mut progress = ReadProgress::after(0, began);

        let pings = (1..=150).filter_map(|nth| {
            progress.pass_over(written(nth));
            progress.ping(true, began + Duration::from_millis(100 * nth))
        });

        assert_eq!(pings.count(), 15);
    }

    #[test]
    fn a_skipped_event_takes_no_sequence_number_and_is_handled_with_the_others() {
        let now = Instant::now();
        let mut progress = ReadProgress::after(7, now);

        progress.pass_over(written(1));
        let Transmit { payload, ping } = progress.event(written(2), "TYPING_START", "{}", now);

        assert_eq!((payload, ping), (dispatch("TYPING_START", 8, "{}"), None));
        let ping = progress.ping(true, now).unwrap();
        assert_eq!(progress.pong(&ping, now), []);
        assert_eq!(progress.pong(&ping, now + Duration::from_secs(1)), [written(1), written(2)]);
    }

    #[test]
    fn a_process_that_hangs_right_after_it_has_read_an_event_has_not_outlived_it() {
        let now = Instant::now();
        let mut progress = ReadProgress::after(0, now);
        let pings = [1, 2].map(|sequence| {
            drop(progress.event(written(sequence), "TYPING_START", "{}", now));
            progress.ping(true, now).unwrap()
        });
        assert_eq!(progress.probe(now), None, "nothing is read yet");
        progress.pong(&pings[0], now);
        let probe = progress.probe(now).unwrap();

        // This answer may have left the process together with the first one.
        progress.pong(&pings[1], now);
        assert_eq!(progress.remove_outlived_if(|_| true), []);
        progress.pong(&probe, now);

        assert_eq!(progress.remove_outlived_if(|_| true), [written(1)]);
        assert!(!progress.has_outlived_all());
        let probe = progress.probe(now).unwrap();
        progress.pong(&probe, now);
        assert!(progress.has_outlived_all());
        assert_eq!(progress.probe(now), None);
    }

    #[test]
    fn an_event_that_is_acknowledged_early_still_gets_its_second() {
        let now = Instant::now();
        let mut progress = ReadProgress::after(0, now);
        assert!(progress.has_handled_all(now));
        drop(progress.event(written(1), "TYPING_START", "{}", now));
        let ping = progress.ping(true, now).unwrap();
        progress.pong(&ping, now);

        assert_eq!(progress.remove_read_if(now, |_| true), [written(1)]);

        assert_eq!([now, now + LIVES_FOR].map(|at| progress.has_handled_all(at)), [false, true]);
    }

    #[test]
    fn the_highest_sequence_number_in_a_resume_does_not_overflow() {
        let mut progress = ReadProgress::after(u64::MAX, Instant::now());

        assert_eq!(progress.resumed(), resumed(u64::MAX / 2 + 1));
    }
}
