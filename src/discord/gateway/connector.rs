//! The loop that keeps a shard connected: one connection after another.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use twilight_gateway::{Session as TwilightSession, ShardId as TwilightShardId};

use super::{
    between_connections::ShardMemory,
    connection::{Around, ConnectionOutcome, EndedConnection, GatewayConnection},
    control::{Commands, Outbox, ReplayRequests},
    feed::{Feed, feed},
    hosts::RefusedUrl,
    identify_gate::IdentifyGate,
    link::GatewayLink,
    losses::EventLoss,
    numbering,
    options::GatewayOptions,
    port::{ConnectionPhase, ConnectionStatus, Exit, LostReason, Permits},
    reconnect::{
        Cause, ConnectionAttempt, LostConnection, ReconnectPolicy, ReconnectStep, ResumeUrl,
    },
    status_publisher::{ReceivedSequence, StatusPublisher},
    stop::Stop,
};
use apolo_base::log::{info, warn};
use apolo_base::model::Session;

/// After Discord has closed a connection with 4008 (rate limited): for how long commands are slowed down, and the least
/// time between two of them. One a second is half of what Discord's limit allows.
const SLOWED: (Duration, Duration) = (Duration::from_secs(600), Duration::from_secs(1));

/// How often Discord may refuse the RESUME of an inherited session, although it calls the session resumable. The paused
/// connection of its last owner may keep it alive for as long as that node is cut off.
const REFUSALS_MAX: u32 = 3;

/// Keeps one shard connected. See the [module](super).
#[derive(Debug)]
pub struct Connector {
    options: GatewayOptions,
    main_url: String,
    permits: Arc<dyn Permits>,
    control: ReplayRequests,
    outbox: Outbox,
    core: ShardMemory,
    reconnect: ReconnectPolicy,
    slowed_until: Option<Instant>,
    /// How often Discord has refused the inherited session. `None` once a connection has been ready.
    refusals: Option<u32>,
}

/// The parts of a connector that the rest of the node uses.
#[derive(Debug)]
pub struct Handles {
    /// The queue with the shard's events.
    pub feed: Feed,
    /// Asks for earlier events of the session.
    pub control: ReplayRequests,
    /// Sends gateway commands.
    pub commands: Commands,
    /// The state of the connection.
    pub status: watch::Receiver<ConnectionStatus>,
    /// The last sequence received.
    pub received: ReceivedSequence,
    /// The session that the last READY started, until Discord drops it. It can still be read after the connector has
    /// ended.
    pub begun: watch::Receiver<Option<Session>>,
}

impl Connector {
    /// Creates a connector. It does nothing until [`Connector::run`] is called.
    ///
    /// # Errors
    ///
    /// If the gateway URL is not trusted with the token.
    pub fn new(
        options: GatewayOptions,
        permits: Arc<dyn Permits>,
    ) -> Result<(Self, Handles), RefusedUrl> {
        let main_url = options.hosts.admit(&options.url)?;
        let (intake, feed) = feed(options.feed);
        let session = options.resume.as_ref().map(|point| point.session.number);
        let (publisher, status) = StatusPublisher::new(session);
        let (commands, outbox) = Outbox::new();
        let control = ReplayRequests::default();
        let received = publisher.received.clone();
        let begun = publisher.begun();
        let core = ShardMemory::new(intake, publisher, &options);
        let reconnect = ReconnectPolicy::new(options.backoff);
        let handles = Handles { feed, control: control.clone(), commands, status, received, begun };
        let connector = Self {
            options,
            main_url,
            permits,
            control,
            outbox,
            core,
            reconnect,
            slowed_until: None,
            refusals: Some(0),
        };
        Ok((connector, handles))
    }

    /// Keeps the shard connected until it is told to stop, or Discord closes the connection with a fatal code.
    pub async fn run(mut self, stop: Stop) -> Exit {
        let mut attempt = self.reconnect.first(self.core.session.is_some(), Instant::now());
        loop {
            // 1. Wait until the queue has room, and the node has a lease.
            tokio::select! {
                biased;
                () = stop.fenced() => return Exit::Stopped,
                () = stop.drained() => return Exit::Stopped,
                () = stop.outside_pause(self.room(attempt)) => {}
            }
            // 2. Go back in the session, if the bot asked for that while there was no connection.
            if let Some(request) = self.control.taken() {
                self.core.rewind(request);
            }
            if stop.is_fenced() {
                return Exit::Stopped;
            }
            // 3. Run one connection, from the attempt to its end.
            let Some(ended) = self.connect(&mut attempt, &stop).await else {
                return Exit::Stopped;
            };
            // 4. Decide what to try next, and when.
            let next = self.reconnect.after(
                &ended,
                self.core.session.is_some(),
                Instant::now(),
                rand::random(),
            );
            self.core.publisher.failed_identifies(self.reconnect.failed_identifies());
            if let Some(reason) = next.lost {
                self.report_refusal();
                self.core.learn_from_loss();
                self.core.lose_session(reason);
                self.outbox.clear();
            }
            // 5. Publish it, and wait until then.
            let until = match next.step {
                ReconnectStep::Halt(fatal) => {
                    self.core.publisher.phase(ConnectionPhase::Halted(fatal));
                    return Exit::Halted(fatal);
                }
                ReconnectStep::Try { at, attempt: tried } => {
                    attempt = tried;
                    self.core.publisher.phase(ConnectionPhase::BackingOff { until: at });
                    at
                }
                ReconnectStep::Park { until } => {
                    attempt = ConnectionAttempt::Identify;
                    metrics::counter!("apolo_gateway_parked_total").increment(1);
                    warn!(
                        shard = self.options.shard.number().0,
                        identifies = self.reconnect.failed_identifies(),
                        "the shard's last identifies led to no lasting session, so it waits before the next one"
                    );
                    self.core.publisher.phase(ConnectionPhase::Parked { until });
                    until
                }
            };
            tokio::select! {
                biased;
                () = stop.fenced() => return Exit::Stopped,
                () = stop.drained() => return Exit::Stopped,
                () = sleep_until(until) => {}
                () = self.core.turn.comes(self.reconnect.delayed_from()), if self.reconnect.may_hurry(attempt) => self.reconnect.hurry(),
            }
        }
    }

    /// Waits until the queue has room for the markers of another connection. Before an IDENTIFY it waits until half of
    /// the queue is free: a new session whose events don't fit would be lost as well. Then it waits for the node's
    /// processor.
    async fn room(&self, attempt: ConnectionAttempt) {
        if attempt == ConnectionAttempt::Identify || !self.core.feed.has_room_for_markers() {
            self.core.feed.intake().low().await;
        }
        self.core.turn.may_open(self.options.total).await;
    }

    /// Runs one connection, from the attempt to its end. Returns `None` if it was told to stop.
    async fn connect(
        &mut self,
        attempt: &mut ConnectionAttempt,
        stop: &Stop,
    ) -> Option<LostConnection> {
        let gate = IdentifyGate::default();
        let link = self.link(attempt, gate.clone());
        self.core.publisher.connecting();
        self.core.turn.count_attempt();
        metrics::counter!("apolo_gateway_connects_total").increment(1);
        let mut around = Around {
            shard: self.options.shard,
            permits: &self.permits,
            control: &self.control,
            outbox: &mut self.outbox,
            stop,
            command_spacing: match self.slowed_until {
                Some(until) if until > Instant::now() => SLOWED.1,
                Some(_) | None => Duration::ZERO,
            },
        };
        let connection =
            GatewayConnection::new(&mut self.core, link, gate, self.options.timers, *attempt);
        let (outcome, lived) = connection.run(&mut around).await;
        let end = match outcome {
            ConnectionOutcome::Ended(end) => end,
            ConnectionOutcome::Asked(request) => {
                self.core.disconnect("the bot asked for earlier events again");
                self.core.rewind(request);
                EndedConnection::new(Cause::Own, "the bot asked for earlier events again")
            }
            ConnectionOutcome::Abandoned => {
                let reason = "an operator asked for a new session";
                self.core.disconnect(reason);
                self.core.lose_session(LostReason::Closed(1000));
                self.outbox.clear();
                EndedConnection::new(Cause::Own, reason)
            }
            ConnectionOutcome::Stopped => {
                self.core.disconnect("stopped");
                return None;
            }
        };
        self.core.disconnect(&end.reason);
        self.note(&end);
        Some(LostConnection {
            cause: self.count_refusal(end.cause, lived.ready_for.is_some()),
            attempt: *attempt,
            was_greeted: self.core.turn.was_greeted(),
            ready_for: lived.ready_for,
            identified: lived.identified,
        })
    }

    /// Tells the status if the session that is now lost was inherited and has never been resumed here.
    fn report_refusal(&mut self) {
        if self.refusals.take().is_some() && self.options.resume.is_some() {
            metrics::counter!("apolo_gateway_takeovers_refused_total").increment(1);
            self.core.publisher.received.note_loss(EventLoss::RefusedResume);
        }
    }

    /// Returns the cause for the reconnect policy, in which the last refusal is final.
    fn count_refusal(&mut self, cause: Cause, was_ready: bool) -> Cause {
        if was_ready {
            self.refusals = None;
        }
        let (Some(refusals), Cause::InvalidSession { resumable: true }) =
            (&mut self.refusals, cause)
        else {
            return cause;
        };
        *refusals += 1;
        Cause::InvalidSession { resumable: *refusals < REFUSALS_MAX }
    }

    fn link(&self, attempt: &mut ConnectionAttempt, gate: IdentifyGate) -> GatewayLink {
        let shard = TwilightShardId::new(self.options.shard.number().0, self.options.total.get());
        let mut config = self.options.profile.connection(&self.main_url, gate);
        if let (ConnectionAttempt::Resume(url), Some(session)) = (&mut *attempt, &self.core.session)
        {
            let after = numbering::resumed_after(session, self.core.sequencer.last());
            config = config.session(TwilightSession::new(after, session.id.0.clone()));
            if *url == ResumeUrl::Session {
                match self.options.hosts.admit(&session.resume_url) {
                    Ok(admitted) => config = config.proxy_url(admitted),
                    Err(error) => {
                        metrics::counter!("apolo_gateway_refused_urls_total").increment(1);
                        warn!(shard = self.options.shard.number().0, %error, "resume URL refused");
                        *url = ResumeUrl::Main;
                    }
                }
            }
        }
        GatewayLink::new(shard, config.build())
    }

    fn note(&mut self, end: &EndedConnection) {
        let code = match end.cause {
            Cause::Closed(Some(code)) => code.to_string(),
            Cause::Closed(None) => "none".to_owned(),
            Cause::NotConnected => "not_connected".to_owned(),
            Cause::Reconnect => "reconnect".to_owned(),
            Cause::InvalidSession { .. } => "invalid_session".to_owned(),
            Cause::Silent => "silent".to_owned(),
            Cause::Garbage => "garbage".to_owned(),
            Cause::Own => "own".to_owned(),
        };
        metrics::counter!("apolo_gateway_disconnects_total", "cause" => code).increment(1);
        info!(shard = self.options.shard.number().0, reason = end.reason, "connection ended");
        if end.cause == Cause::Closed(Some(4008)) {
            self.slowed_until = Some(Instant::now() + SLOWED.0);
        }
    }
}
