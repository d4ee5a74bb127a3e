//! The state of a shard that outlives its connections: the session, the last queued sequence, and the queue itself.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    batch::ItemBatch,
    control::{HEARTBEAT, ResumeFrom},
    estimate::BufferEstimate,
    feed::Intake,
    interactions::Interactions,
    losses::EventLoss,
    numbering,
    options::GatewayOptions,
    payload::PayloadLimits,
    port::{FeedMarker, LostReason},
    presence::SessionPresence,
    replay::{Acknowledged, CommittedShard, HARMLESS_HOLE_MAX, Heartbeat, ReplayBuffer},
    sequencer::Sequencer,
    status_publisher::StatusPublisher,
    turns::OwnTurn,
};
use apolo_base::log::warn;
use apolo_base::model::{Checkpoint, Sequence, Session, SessionId, SessionNumber, ShardId};

/// How often a shard logs that its heartbeats pass the checkpoint.
const LOG_PASSED_EVERY: Duration = Duration::from_secs(60);

/// What a shard keeps between its connections.
#[derive(Debug)]
pub(super) struct ShardMemory {
    pub(super) feed: ItemBatch,
    pub(super) publisher: StatusPublisher,
    pub(super) sequencer: Sequencer,
    pub(super) limits: PayloadLimits,
    pub(super) interactions: Interactions,
    pub(super) session: Option<Session>,
    pub(super) turn: OwnTurn,
    pub(super) acknowledged: Acknowledged,
    estimate: BufferEstimate,
    names_last_event: bool,
    pub(super) presence: SessionPresence,
    /// Whether the IDENTIFY has a presence.
    has_presence: bool,
    shard: ShardId,
    number: SessionNumber,
    logged_passed: Option<Instant>,
    /// Whether [`FeedMarker::Connected`] was queued and [`FeedMarker::Disconnected`] was not.
    connected: bool,
}

impl ShardMemory {
    pub(super) fn new(
        intake: Intake,
        publisher: StatusPublisher,
        options: &GatewayOptions,
    ) -> Self {
        let resume = options.resume.clone();
        let previous = options.previous;
        let after = resume.as_ref().map_or(Sequence(0), |point| point.after);
        let session = resume.map(|point| point.session);
        let number = session.as_ref().map_or(previous, |session| previous.max(session.number));
        publisher.received.set(after);
        Self {
            feed: ItemBatch::new(intake),
            publisher,
            sequencer: Sequencer::resuming(after),
            limits: options.payload,
            interactions: options.interactions.clone(),
            session,
            turn: OwnTurn::new(options.turns.clone()),
            acknowledged: Acknowledged::new(after, ReplayBuffer::SMALLEST),
            estimate: BufferEstimate::default(),
            names_last_event: options.names_last_event,
            presence: SessionPresence::default(),
            has_presence: options.profile.has_presence(),
            shard: options.shard,
            number,
            logged_passed: None,
            connected: false,
        }
    }

    /// Handles READY: a new session has started.
    pub(super) fn start_session(
        &mut self,
        id: &str,
        resume_url: &str,
        ready: Sequence,
        guilds: u32,
    ) {
        if self.session.is_some() {
            self.lose_session(LostReason::InvalidSession);
        }
        self.number = self.number.next();
        let session = Session {
            number: self.number,
            id: SessionId(id.to_owned()),
            resume_url: numbering::stored_url(resume_url, ready),
        };
        self.sequencer = Sequencer::started_by(ready);
        self.acknowledged = Acknowledged::new(Sequence(0), ReplayBuffer::of(guilds));
        self.estimate.count_from(Sequence(ready.0.saturating_add(guilds.into())));
        self.presence = SessionPresence::identified(self.has_presence);
        self.publisher.session(Some(&session));
        self.session = Some(session.clone());
        self.feed.mark(FeedMarker::SessionStarted(session));
    }

    /// Gives an event of the current session its own sequence. See [`numbering`].
    pub(super) fn numbered(&self, sent: Sequence, json: String) -> (Sequence, String) {
        numbering::received(self.session.as_ref(), sent, json)
    }

    /// Reads what the agent has last said. The checkpoint is at the start while the session is not committed.
    pub(super) fn follow_committed(&mut self) -> Option<CommittedShard> {
        self.acknowledged.limit = self.estimate.limit(Instant::now());
        self.publisher.received.set_buffer_limit(self.acknowledged.limit);
        let committed = self.publisher.received.committed()?;
        let start = self.position(Sequence(0));
        if committed.checkpoint.session != start.session {
            return Some(CommittedShard { checkpoint: start, ..committed });
        }
        self.acknowledged.widen(committed.buffer);
        Some(committed)
    }

    /// The payload of a heartbeat that leaves now.
    pub(super) fn next_heartbeat(&mut self) -> String {
        let committed = self
            .follow_committed()
            .filter(|committed| !self.names_last_event || committed.is_stopping);
        let Some(session) = &self.session else { return HEARTBEAT.to_owned() };
        let Heartbeat { named, passed } = self.acknowledged.beat(
            self.sequencer.last(),
            committed.map(|committed| committed.checkpoint.sequence),
            committed.is_none_or(|committed| !committed.is_stopping),
        );
        let sent = (named > Sequence(0)).then(|| numbering::resumed_after(session, named));
        self.publisher.received.set_named(self.position(named));
        if let Some(checkpoint) = passed {
            self.report_passed(checkpoint, named);
        }
        serde_json::json!({ "op": 1, "d": sent }).to_string()
    }

    /// Notes op 1.
    pub(super) fn note_asked(&mut self, now: Instant) {
        self.acknowledged.ask();
        self.estimate.ask(self.last_received(), now);
    }

    /// Notes the answer to a heartbeat.
    pub(super) fn note_confirmed(&mut self, now: Instant) {
        self.estimate.confirm(self.acknowledged.named(), self.last_received(), now);
    }

    /// Discord has ended the session. Lowers the estimate of its buffer, if a full one was probably the cause.
    pub(super) fn learn_from_loss(&mut self) {
        let assumed = self.acknowledged.guessed_buffer();
        if let Some(buffer) = self.estimate.lose(assumed, Instant::now()) {
            metrics::counter!("apolo_gateway_buffers_lowered_total").increment(1);
            self.publisher.received.note_loss(EventLoss::SmallBuffer);
            warn!(
                shard = self.shard.number().0,
                events = buffer.events(),
                assumed = assumed.events(),
                "Discord has ended a session with many unacknowledged events, so heartbeats now come sooner; if it happens again, set `--heartbeats last`"
            );
        }
    }

    /// The last event that has come, even if the queue had no room for it.
    fn last_received(&self) -> Sequence {
        self.sequencer.last().max(self.publisher.received.sequence())
    }

    fn report_passed(&mut self, checkpoint: Sequence, named: Sequence) {
        metrics::counter!("apolo_gateway_checkpoints_passed_total").increment(1);
        let now = Instant::now();
        if self.logged_passed.is_none_or(|at| now >= at + LOG_PASSED_EVERY) {
            self.logged_passed = Some(now);
            warn!(
                shard = self.shard.number().0,
                %checkpoint,
                %named,
                "Discord's buffer is nearly full, so a heartbeat has passed the checkpoint; until that catches up, a move may cost the session"
            );
        }
    }

    /// Notes that Discord may have forgotten the events up to this one, because the session goes on after it.
    pub(super) fn resume_after(&mut self, sequence: Sequence) {
        self.acknowledged.resume_after(sequence);
        self.estimate.count_from(self.acknowledged.named());
        self.publisher.received.set_named(self.position(self.acknowledged.named()));
    }

    /// Notes the first event after a RESUME. Discord frees the oldest events first, so only a hole here can be a loss.
    pub(super) fn begin_replay(&mut self, first: Sequence) {
        let after = self.sequencer.last();
        let before_first = Sequence(first.0.saturating_sub(1));
        self.resume_after(before_first);
        let omitted = before_first.0.saturating_sub(after.0);
        if omitted > HARMLESS_HOLE_MAX {
            metrics::counter!("apolo_gateway_omitted_total").increment(omitted);
            self.publisher.received.set_omitted(self.position(before_first));
            self.publisher.received.note_loss(EventLoss::Omitted);
            warn!(
                shard = self.shard.number().0,
                %after,
                events = omitted,
                "Discord has resumed the session, but has left out its oldest events; the bot's cache may be stale"
            );
        }
    }

    fn position(&self, sequence: Sequence) -> Checkpoint {
        Checkpoint {
            session: self.session.as_ref().map_or(self.number, |session| session.number),
            sequence,
        }
    }

    /// Whether the current session has this id.
    pub(super) fn is_session(&self, id: &str) -> bool {
        self.session.as_ref().is_some_and(|session| session.id.0 == id)
    }

    /// Forgets the session, because Discord no longer has it.
    pub(super) fn lose_session(&mut self, reason: LostReason) {
        let Some(session) = self.session.take() else { return };
        let after = self.sequencer.last();
        self.sequencer = Sequencer::default();
        self.publisher.session(None);
        warn!(session = %session.number, %after, %reason, "session lost");
        let received = after.max(self.publisher.received.sequence());
        self.feed.mark(FeedMarker::SessionLost {
            session: session.number,
            after,
            received,
            reason,
        });
    }

    /// Goes back in the session, so that Discord repeats events. Does nothing if a new session has started since.
    pub(super) fn rewind(&mut self, request: ResumeFrom) {
        let ResumeFrom { session, after, undecodable } = request;
        if self.session.as_ref().is_none_or(|current| current.number != session) {
            return;
        }
        let after = self.sequencer.rewind(after, undecodable);
        metrics::counter!("apolo_gateway_rewinds_total").increment(1);
        self.feed.mark(FeedMarker::Rewound { session, after });
    }

    /// Notes that READY or RESUMED has arrived.
    pub(super) fn connect(&mut self, resumed: bool) {
        self.connected = true;
        self.feed.mark(FeedMarker::Connected { resumed });
    }

    /// Notes that the connection has ended.
    pub(super) fn disconnect(&mut self, reason: &str) {
        self.publisher.ended(reason);
        if std::mem::take(&mut self.connected) {
            self.estimate.disconnect(self.last_received(), Instant::now());
            self.feed.mark(FeedMarker::Disconnected { reason: reason.to_owned() });
        }
    }
}
