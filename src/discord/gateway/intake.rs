//! Handles each payload that Discord sends: opcodes, READY, RESUMED, and events on their way into the queue.

use std::{ops::ControlFlow, time::Duration};

use twilight_gateway::EventType;

use super::{
    batch::BatchRefusal,
    connection::{ConnectionStage, GatewayConnection, PayloadOutcome, Pumped, ended},
    losses::EventLoss,
    name::EventName,
    payload::{PayloadEnvelope, PayloadExcess, data},
    port::{Dispatch, Oddity},
    reconnect::{Cause, ConnectionAttempt},
    replay::ReplayBuffer,
    sequencer::DispatchVerdict,
};
use apolo_base::log::{debug, warn};
use apolo_base::model::Sequence;

/// The opcodes that Discord sends (Gateway docs, "Gateway Opcodes").
mod opcode {
    pub(super) const DISPATCH: u8 = 0;
    pub(super) const HEARTBEAT: u8 = 1;
    pub(super) const RECONNECT: u8 = 7;
    pub(super) const INVALID_SESSION: u8 = 9;
    pub(super) const HELLO: u8 = 10;
    pub(super) const HEARTBEAT_ACK: u8 = 11;
}

/// The heartbeat intervals that are accepted. Discord's is about 41 s. A shorter one than the minimum would exceed the
/// limit of 120 sends a minute many times over. With a longer one than the maximum, a dead connection would not be
/// noticed.
const HEARTBEAT: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(600));

/// The round trips until HELLO: for the name, TCP, TLS and the WebSocket.
const HANDSHAKE_ROUND_TRIPS: u32 = 4;

const PASS: PayloadOutcome = ControlFlow::Continue(());

impl GatewayConnection<'_> {
    /// Handles one payload.
    pub(super) fn payload(&mut self, json: String) -> PayloadOutcome {
        let Some(envelope) = PayloadEnvelope::of(&json) else { return unreadable("no opcode") };
        if let Err(excess) = self.core.limits.check(&json) {
            return self.excess(envelope, excess);
        }
        match envelope.op {
            opcode::DISPATCH => {
                let name = envelope.name.map(EventName::new);
                self.dispatch(envelope.sequence.map(Sequence), name, json)
            }
            opcode::HEARTBEAT => {
                self.core.note_asked(self.now);
                PASS
            }
            opcode::RECONNECT => ended(Cause::Reconnect, "Discord asked to reconnect (op 7)"),
            opcode::INVALID_SESSION => {
                let resumable = data::<bool>(&json).unwrap_or(false);
                let reason = format!("invalid session (op 9, resumable: {resumable})");
                ended(Cause::InvalidSession { resumable }, reason)
            }
            opcode::HELLO => self.hello(&json),
            opcode::HEARTBEAT_ACK => {
                self.paused = Duration::ZERO;
                self.core.note_confirmed(self.now);
                self.core.publisher.received.count_heartbeat();
                let latency = self.link.latency();
                self.core.publisher.latency(latency);
                self.silence.round_trip = latency.unwrap_or(self.silence.round_trip);
                PASS
            }
            unknown => {
                metrics::counter!("apolo_gateway_unknown_opcodes_total").increment(1);
                debug!(opcode = unknown, "unknown opcode");
                PASS
            }
        }
    }

    fn hello(&mut self, json: &str) -> PayloadOutcome {
        #[derive(serde::Deserialize)]
        struct Hello {
            heartbeat_interval: u64,
        }

        let interval =
            data::<Hello>(json).map(|hello| Duration::from_millis(hello.heartbeat_interval));
        let believed = interval.filter(|span| (HEARTBEAT.0..=HEARTBEAT.1).contains(span));
        let (Some(heartbeat), ConnectionStage::Opening) = (believed, self.stage) else {
            return ended(Cause::Garbage, "an invalid HELLO");
        };
        self.heartbeat = heartbeat;
        self.silence.round_trip = (self.now - self.opened_at) / HANDSHAKE_ROUND_TRIPS;
        self.core.publisher.received.set_alarm(None);
        self.core.turn.greeted();
        self.dispatched_at = self.now;
        self.stage = match self.attempt {
            ConnectionAttempt::Resume(_) => ConnectionStage::Resuming,
            ConnectionAttempt::Identify => ConnectionStage::WaitingForPermit,
        };
        if self.stage == ConnectionStage::Resuming {
            self.has_unsent = true;
            self.awaits_replay = true;
            self.core.resume_after(self.core.sequencer.last());
        }
        ControlFlow::Break(Pumped::Changed)
    }

    fn dispatch(
        &mut self,
        sequence: Option<Sequence>,
        name: Option<EventName>,
        json: String,
    ) -> PayloadOutcome {
        self.dispatched_at = self.now;
        let kind = name.as_ref().and_then(EventName::kind);
        if kind == Some(EventType::InteractionCreate) {
            self.core.interactions.received(&json, self.stage != ConnectionStage::Resuming);
        }
        if kind == Some(EventType::GuildCreate) {
            self.count_replayed_guild();
        }
        let (sequence, json) = match sequence {
            // READY decides how its session is numbered.
            Some(sent) if kind == Some(EventType::Ready) => {
                return self.ready(sent, EventName::new("READY"), json);
            }
            Some(sent) => {
                let (sequence, json) = self.core.numbered(sent, json);
                (Some(sequence), json)
            }
            None => (None, json),
        };
        match (sequence, name) {
            // Discord does not document whether RESUMED has a sequence number of its own.
            (sequence, Some(name)) if kind == Some(EventType::Resumed) => {
                self.resumed(sequence.unwrap_or_else(|| self.core.sequencer.last()), name, json)
            }
            (Some(sequence), Some(name)) => self.offer(sequence, name, json, None),
            (Some(sequence), None) => {
                count_undecodable();
                self.offer(sequence, EventName::new(""), json, Some(Oddity::Undecodable))
            }
            (None, _) => unreadable("an event without a sequence number"),
        }
    }

    /// If the last owner has died before the guilds were counted, only the replay shows the size of Discord's buffer. The
    /// deliverer may count them too late.
    fn count_replayed_guild(&mut self) {
        if self.stage == ConnectionStage::Resuming {
            self.replayed_guilds = self.replayed_guilds.saturating_add(1);
            self.core.acknowledged.widen(ReplayBuffer::of(self.replayed_guilds));
        }
    }

    fn ready(&mut self, sent: Sequence, name: EventName, json: String) -> PayloadOutcome {
        #[derive(serde::Deserialize)]
        struct Ready {
            session_id: String,
            resume_gateway_url: Option<String>,
            guilds: Option<Vec<serde::de::IgnoredAny>>,
        }

        let Some(Ready { session_id, resume_gateway_url, guilds }) = data(&json) else {
            return ended(Cause::Garbage, "a READY without a session");
        };
        if let Some(answered) = self.permit.take().and_then(|permit| permit.answered) {
            // The receiver is gone if the leader has changed.
            let _ = answered.send(());
        }
        if self.core.is_session(&session_id) {
            // A RESUME from the very beginning replays READY, because no event of the session had been handled. Discord
            // may also send READY twice.
            let (sequence, json) = self.core.numbered(sent, json);
            return self.offer(sequence, name, json, None);
        }
        metrics::counter!("apolo_gateway_identifies_total", "outcome" => "accepted").increment(1);
        let guilds = guilds.map_or(0, |guilds| u32::try_from(guilds.len()).unwrap_or(u32::MAX));
        self.awaits_replay = false;
        // Without a URL of its own, the session is resumed at the main URL.
        self.core.start_session(&session_id, &resume_gateway_url.unwrap_or_default(), sent, guilds);
        let (sequence, json) = self.core.numbered(sent, json);
        self.behind_since = None;
        self.stage = ConnectionStage::Ready { since: self.now };
        self.offer(sequence, name, json, None)?;
        self.core.connect(false);
        ControlFlow::Break(Pumped::Changed)
    }

    fn resumed(&mut self, sequence: Sequence, name: EventName, json: String) -> PayloadOutcome {
        match self.offer(sequence, name, json, None) {
            ControlFlow::Continue(()) | ControlFlow::Break(Pumped::Changed) => {}
            ControlFlow::Break(other) => return ControlFlow::Break(other),
        }
        if self.stage == ConnectionStage::Resuming {
            self.stage = ConnectionStage::Ready { since: self.now };
            metrics::counter!("apolo_gateway_resumes_total", "outcome" => "accepted").increment(1);
            self.core.connect(true);
        }
        ControlFlow::Break(Pumped::Changed)
    }

    /// Puts a dispatch into the queue, unless it is a duplicate, its sequence is implausible, or the queue is full.
    fn offer(
        &mut self,
        sequence: Sequence,
        name: EventName,
        json: String,
        oddity: Option<Oddity>,
    ) -> PayloadOutcome {
        if self.behind_since.is_some() {
            self.core.publisher.received.set(sequence);
            self.core.publisher.counters.dropped_behind.increment(1);
            return PASS;
        }
        let found = match self.core.sequencer.judge(sequence) {
            DispatchVerdict::Pass(found) => found,
            DispatchVerdict::Duplicate => {
                self.core.publisher.counters.duplicates.increment(1);
                return PASS;
            }
            DispatchVerdict::Implausible => {
                let last = self.core.sequencer.last();
                warn!(%sequence, %last, "dropped an event with an impossible sequence number");
                count_undecodable();
                return PASS;
            }
        };
        self.core.publisher.received.set(sequence);
        if std::mem::take(&mut self.awaits_replay) {
            self.core.begin_replay(sequence);
        }
        if let Some(Oddity::Gap { after }) = found {
            self.core.publisher.counters.gaps.increment(1);
            debug!(%after, before = %sequence, "Discord skipped sequence numbers");
        }
        let dispatch = Dispatch { sequence, name, json, oddity: oddity.or(found) };
        match self.core.feed.dispatch(dispatch) {
            Ok(()) => {
                self.core.sequencer.passed(sequence);
                PASS
            }
            Err(BatchRefusal::Full) => {
                self.behind_since = Some(self.now);
                self.core.publisher.counters.dropped_behind.increment(1);
                ControlFlow::Break(Pumped::Changed)
            }
            Err(BatchRefusal::Closed) => ControlFlow::Break(Pumped::Unread),
        }
    }

    /// Skips a payload that is too large or nested too deep. Reconnecting would not help, because a RESUME would bring
    /// it again. The next dispatch reports the gap.
    fn excess(&mut self, envelope: PayloadEnvelope<'_>, excess: PayloadExcess) -> PayloadOutcome {
        metrics::counter!("apolo_gateway_excess_total").increment(1);
        let reason = match excess {
            PayloadExcess::Bytes => "a payload that is too large",
            PayloadExcess::Depth => "a payload that is nested too deep",
        };
        if !self.has_session() {
            return ended(Cause::Garbage, reason);
        }
        self.awaits_replay = false;
        self.core.publisher.received.note_loss(EventLoss::Skipped);
        warn!(sequence = envelope.sequence, name = envelope.name, reason, "skipped an event");
        PASS
    }

    /// Ends the connection, because its compressed stream is broken and can't be read any further.
    ///
    /// If this happens a second time at the same place, the next event is skipped: the RESUME claims that it was
    /// received.
    pub(super) fn uninflatable(&mut self) -> PayloadOutcome {
        metrics::counter!("apolo_gateway_uninflatable_total").increment(1);
        let in_order = self.has_session() && self.behind_since.is_none();
        if in_order && self.core.sequencer.breaks_again() {
            self.core.sequencer.skip_next();
            self.core.publisher.received.note_loss(EventLoss::Skipped);
            let sequence = self.core.sequencer.last();
            warn!(%sequence, "skipped an event that could not be decompressed");
        }
        ended(Cause::Garbage, "a message that could not be decompressed")
    }

    /// Whether events of a session can arrive on this connection.
    const fn has_session(&self) -> bool {
        matches!(self.stage, ConnectionStage::Resuming | ConnectionStage::Ready { .. })
    }
}

/// Skips a payload whose envelope can't be read, and which therefore has no known place in the session. A RESUME would
/// bring it unchanged.
fn unreadable(reason: &'static str) -> PayloadOutcome {
    count_undecodable();
    debug!(reason, "skipped an unreadable payload");
    PASS
}

fn count_undecodable() {
    metrics::counter!("apolo_gateway_undecodable_total").increment(1);
}
