//! The state of a shard that outlives its connections: the session, the last queued sequence, and the queue itself.

use super::{
    batch::ItemBatch,
    control::ResumeFrom,
    feed::Intake,
    interactions::Interactions,
    numbering,
    options::ResumePoint,
    payload::PayloadLimits,
    port::{FeedMarker, LostReason},
    sequencer::Sequencer,
    status_publisher::StatusPublisher,
    turns::OwnTurn,
};
use crate::base::log::warn;
use crate::base::model::{Sequence, Session, SessionId, SessionNumber};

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
    number: SessionNumber,
    /// Whether [`FeedMarker::Connected`] was queued and [`FeedMarker::Disconnected`] was not.
    connected: bool,
}

impl ShardMemory {
    pub(super) fn new(
        intake: Intake,
        publisher: StatusPublisher,
        limits: PayloadLimits,
        interactions: Interactions,
        resume: Option<ResumePoint>,
        previous: SessionNumber,
    ) -> Self {
        let after = resume.as_ref().map_or(Sequence(0), |point| point.after);
        let session = resume.map(|point| point.session);
        let number = session.as_ref().map_or(previous, |session| previous.max(session.number));
        publisher.received.set(after);
        Self {
            feed: ItemBatch::new(intake),
            publisher,
            sequencer: Sequencer::resuming(after),
            limits,
            interactions,
            session,
            turn: OwnTurn::default(),
            number,
            connected: false,
        }
    }

    /// Handles READY: a new session has started.
    pub(super) fn start_session(&mut self, id: &str, resume_url: &str, ready: Sequence) {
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
        self.publisher.session(Some(&session));
        self.session = Some(session.clone());
        self.feed.mark(FeedMarker::SessionStarted(session));
    }

    /// Gives an event of the current session its own sequence. See [`numbering`].
    pub(super) fn numbered(&self, sent: Sequence, json: String) -> (Sequence, String) {
        numbering::received(self.session.as_ref(), sent, json)
    }

    /// A heartbeat with the number of the last event.
    pub(super) fn heartbeat(&self) -> String {
        let last =
            self.session.as_ref().map(|it| numbering::resumed_after(it, self.sequencer.last()));
        serde_json::json!({ "op": 1, "d": last }).to_string()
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
            self.feed.mark(FeedMarker::Disconnected { reason: reason.to_owned() });
        }
    }
}
