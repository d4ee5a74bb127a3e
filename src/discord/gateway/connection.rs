//! One connection to the gateway, from opening it to closing it.
//!
//! `live` is the loop: it waits for the next event and acts on it. `pump` handles what Discord sends.

use std::{
    future::{pending, poll_fn},
    ops::ControlFlow,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

use super::{
    between_connections::ShardMemory,
    control::{HEARTBEAT, Outbox, ReplayRequests, ResumeFrom},
    identify_gate::{IdentifyGate, PermitWait},
    link::{GatewayLink, SocketRead},
    options::Timers,
    port::meaning,
    port::{ConnectionPhase, Permit, PermitError, Permits},
    reconnect::{Cause, ConnectionAttempt},
    silence::{SilenceVerdict, SilenceWatch},
    status_publisher::ConnectionAlarm,
    stop::Stop,
};
use apolo_base::log::info;
use apolo_base::model::{ShardId, when_woken};

/// How many payloads are handled before other tasks get their turn. This takes some hundred microseconds.
///
/// A larger number spreads the cost of waking tasks, and of writing to a bot, over more payloads. A smaller one keeps the payloads in the
/// processor's caches until they are delivered.
const BURST: usize = 64;

/// Reading may pause for the heartbeat interval divided by this, in total between two acknowledged heartbeats, while
/// the queue is full. TCP then slows Discord down, so that a burst costs no RESUME.
///
/// Heartbeats pause too, because twilight writes them only while it is polled. The pause is far too short for either
/// side to consider the connection dead.
const PAUSE_DIVISOR: u32 = 8;

/// The least mean time between two heartbeats that make room in Discord's buffer. They count towards the 120 commands of a
/// minute, of which they take a tenth. Two may come at once: if the checkpoint has just got stuck, the first frees little.
const EXTRA_HEARTBEAT_EVERY: Duration = Duration::from_secs(5);

/// The parts of the node that a connection works with.
pub(super) struct Around<'a> {
    pub(super) shard: ShardId,
    pub(super) permits: &'a Arc<dyn Permits>,
    pub(super) control: &'a ReplayRequests,
    pub(super) outbox: &'a mut Outbox,
    pub(super) stop: &'a Stop,
    /// The least time between two commands.
    pub(super) command_spacing: Duration,
}

/// How a connection ended.
#[derive(Debug)]
pub(super) enum ConnectionOutcome {
    /// Discord closed it, or it failed.
    Ended(EndedConnection),
    /// The bot asked for earlier events again.
    Asked(ResumeFrom),
    /// An operator asked for a new session.
    Abandoned,
    /// The node is stopping the shard, or the queue has no reader any more.
    Stopped,
}

/// Why a connection ended, unless the node or the bot ended it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct EndedConnection {
    pub(super) cause: Cause,
    /// For logs and status pages.
    pub(super) reason: String,
}

impl EndedConnection {
    pub(super) fn new(cause: Cause, reason: impl Into<String>) -> Self {
        Self { cause, reason: reason.into() }
    }
}

/// What the reconnect policy needs to know about an ended connection.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct ConnectionLife {
    /// How long events flowed: from READY or RESUMED to the end, or until the handlers fell behind. `None` if neither
    /// came.
    pub(super) ready_for: Option<Duration>,
    /// When IDENTIFY was sent, if it was.
    pub(super) identified: Option<Instant>,
}

/// How far a connection has got.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ConnectionStage {
    Opening,
    WaitingForPermit,
    Identifying { since: Instant },
    Resuming,
    Ready { since: Instant },
}

/// A connection that is open, or being opened.
pub(super) struct GatewayConnection<'a> {
    pub(super) core: &'a mut ShardMemory,
    pub(super) link: GatewayLink,
    gate: IdentifyGate,
    timers: Timers,
    pub(super) attempt: ConnectionAttempt,
    pub(super) stage: ConnectionStage,
    /// Set while dispatches are dropped because the queue is full.
    pub(super) behind_since: Option<Instant>,
    pub(super) heartbeat: Duration,
    /// How long reading has paused since the last acknowledged heartbeat.
    pub(super) paused: Duration,
    pub(super) now: Instant,
    pub(super) opened_at: Instant,
    received_at: Instant,
    pub(super) silence: SilenceWatch,
    pub(super) dispatched_at: Instant,
    /// The permit that this connection's IDENTIFY was sent with.
    pub(super) permit: Option<Permit>,
    /// Whether the next poll sends a RESUME, an IDENTIFY or a command.
    pub(super) has_unsent: bool,
    /// Whether a RESUME was sent, and no event has come since.
    pub(super) awaits_replay: bool,
    /// How many guilds the replay has brought.
    pub(super) replayed_guilds: u32,
    /// The earliest time for the next extra heartbeat.
    extra_heartbeat_from: Instant,
    identified: Option<Instant>,
}

/// What the connection's loop reacts to.
enum ConnectionEvent {
    Fenced,
    Drain,
    Asked(ResumeFrom),
    Abandon,
    Leave(Result<Permit, PermitError>),
    CaughtUp,
    Room,
    Command(String),
    Tick,
    Pumped(Pumped),
}

/// Why the pump returned.
pub(super) enum Pumped {
    /// The stage or something else that is published has changed.
    Changed,
    Ended(EndedConnection),
    Fenced,
    /// The queue has no reader any more.
    Unread,
}

/// Whether the pump continues after a payload.
pub(super) type PayloadOutcome = ControlFlow<Pumped>;

impl<'a> GatewayConnection<'a> {
    pub(super) fn new(
        core: &'a mut ShardMemory,
        link: GatewayLink,
        gate: IdentifyGate,
        timers: Timers,
        attempt: ConnectionAttempt,
    ) -> Self {
        let now = Instant::now();
        Self {
            core,
            link,
            gate,
            timers,
            attempt,
            stage: ConnectionStage::Opening,
            behind_since: None,
            heartbeat: Duration::ZERO,
            paused: Duration::ZERO,
            now,
            opened_at: now,
            received_at: now,
            silence: SilenceWatch::new(now),
            dispatched_at: now,
            permit: None,
            has_unsent: false,
            awaits_replay: false,
            replayed_guilds: 0,
            extra_heartbeat_from: now.checked_sub(EXTRA_HEARTBEAT_EVERY).unwrap_or(now),
            identified: None,
        }
    }

    /// Runs the connection until it ends, and closes it.
    pub(super) async fn run(
        mut self,
        around: &mut Around<'_>,
    ) -> (ConnectionOutcome, ConnectionLife) {
        let (outcome, close) = self.live(around).await;
        if !matches!(outcome, ConnectionOutcome::Stopped) {
            self.count_failure();
        }
        if self.silence.is_urgent() {
            let is_broken =
                matches!(&outcome, ConnectionOutcome::Ended(it) if it.cause != Cause::Own);
            self.core.publisher.received.set_alarm(is_broken.then_some(ConnectionAlarm::Broken));
        }
        let lived = self.lived(Instant::now());
        around.outbox.set_connected(false);
        if let Some(wait) = close
            && !around.stop.is_fenced()
            && !around.stop.is_paused()
        {
            let is_last = matches!(outcome, ConnectionOutcome::Abandoned)
                || around.stop.ends_session() && matches!(outcome, ConnectionOutcome::Stopped);
            self.link.close(wait, is_last, || self.core.next_heartbeat()).await;
        }
        (outcome, lived)
    }

    fn lived(&self, now: Instant) -> ConnectionLife {
        let ready_for = match self.stage {
            ConnectionStage::Ready { since } => {
                Some(self.behind_since.unwrap_or(now).saturating_duration_since(since))
            }
            ConnectionStage::Opening
            | ConnectionStage::WaitingForPermit
            | ConnectionStage::Identifying { .. }
            | ConnectionStage::Resuming => None,
        };
        ConnectionLife { ready_for, identified: self.identified }
    }

    /// Counts a RESUME or an IDENTIFY that failed.
    fn count_failure(&self) {
        match self.stage {
            ConnectionStage::Resuming => {
                metrics::counter!("apolo_gateway_resumes_total", "outcome" => "failed")
                    .increment(1);
            }
            ConnectionStage::Identifying { .. } => {
                metrics::counter!("apolo_gateway_identifies_total", "outcome" => "failed")
                    .increment(1);
            }
            ConnectionStage::Opening
            | ConnectionStage::WaitingForPermit
            | ConnectionStage::Ready { .. } => {}
        }
    }

    /// The connection's loop. Returns how it ended, and how long to wait for the answer to a close frame. `None` means
    /// that no close frame is sent.
    async fn live(&mut self, around: &mut Around<'_>) -> (ConnectionOutcome, Option<Duration>) {
        let mut waiting: Option<PermitWait> = None;
        let mut command_at = self.opened_at;
        loop {
            // 1. If twilight wants to send IDENTIFY, ask for a permit.
            if let Some(sender) = self.gate.asked() {
                waiting = Some(PermitWait::new(around.permits.as_ref(), around.shard, sender));
            }
            self.publish(around.outbox);
            self.send_extra_heartbeat(around.outbox);

            // 2. Wait for the next event, and act on it.
            match self.happening(around, &mut waiting, command_at).await {
                ConnectionEvent::Fenced | ConnectionEvent::Pumped(Pumped::Fenced) => {
                    return (ConnectionOutcome::Stopped, None);
                }
                ConnectionEvent::Drain | ConnectionEvent::Pumped(Pumped::Unread) => {
                    return (ConnectionOutcome::Stopped, Some(self.timers.close));
                }
                ConnectionEvent::Asked(request) => {
                    return (ConnectionOutcome::Asked(request), Some(Duration::ZERO));
                }
                ConnectionEvent::Abandon if self.core.session.is_some() => {
                    return (ConnectionOutcome::Abandoned, Some(self.timers.close));
                }
                ConnectionEvent::CaughtUp => {
                    let end = EndedConnection::new(Cause::Own, "the handlers have caught up");
                    return (ConnectionOutcome::Ended(end), Some(Duration::ZERO));
                }
                ConnectionEvent::Pumped(Pumped::Ended(end)) => {
                    return (ConnectionOutcome::Ended(end), Some(Duration::ZERO));
                }
                ConnectionEvent::Tick => {
                    let now = Instant::now();
                    if let Some(reason) = self
                        .overdue(now)
                        .or_else(|| self.count_silence(now, around.stop, command_at))
                    {
                        let end = EndedConnection::new(Cause::Silent, reason);
                        return (ConnectionOutcome::Ended(end), Some(Duration::ZERO));
                    }
                }
                ConnectionEvent::Leave(leave) => self.granted(around, &mut waiting, leave),
                ConnectionEvent::Command(json) if self.core.presence.admits(&json) => {
                    command_at = Instant::now() + around.command_spacing;
                    self.has_unsent = true;
                    self.link.send(json);
                }
                ConnectionEvent::Abandon
                | ConnectionEvent::Command(_)
                | ConnectionEvent::Room
                | ConnectionEvent::Pumped(Pumped::Changed) => {}
            }
        }
    }

    /// Waits for the next event. If several are ready, the order below decides.
    async fn happening(
        &mut self,
        around: &mut Around<'_>,
        waiting: &mut Option<PermitWait>,
        command_at: Instant,
    ) -> ConnectionEvent {
        // 1. Find out what is allowed now, and when the next deadline is.
        let now = Instant::now();
        let feed = self.core.feed.intake().clone();
        let behind = self.behind_since.is_some();
        let awaits_permit = waiting.is_some();
        let command_at = command_at.max(self.link.command_at(now));
        let ready = matches!(self.stage, ConnectionStage::Ready { .. });
        let may_send = ready && command_at <= now;
        let mut deadline =
            if ready && !may_send { self.deadline().0.min(command_at) } else { self.deadline().0 };
        if let Some(step_ends) = self.silence.step_ends(self.heartbeat) {
            deadline = deadline.min(step_ends);
        }
        if self.needs_extra_heartbeat() {
            deadline = deadline.min(self.extra_heartbeat_from);
        }
        let pause = self.pause_left();
        if let Some(left) = pause {
            deadline = deadline.min(now + left);
        }

        // 2. Wait. The socket is read too, unless reading is paused because the queue is full.
        let rare = async {
            tokio::select! {
                biased;
                () = around.stop.fenced() => ConnectionEvent::Fenced,
                () = around.stop.drained() => ConnectionEvent::Drain,
                request = around.control.asked() => ConnectionEvent::Asked(request),
                () = around.control.ending() => ConnectionEvent::Abandon,
                leave = around.stop.outside_pause(granted(waiting)), if awaits_permit => ConnectionEvent::Leave(leave),
                () = around.stop.outside_pause(feed.low()), if behind => ConnectionEvent::CaughtUp,
                () = feed.low(), if pause.is_some() => ConnectionEvent::Room,
                () = sleep_until(deadline) => ConnectionEvent::Tick,
            }
        };
        let happening = tokio::select! {
            biased;
            event = when_woken(rare) => event,
            pumped = poll_fn(|cx| self.pump(cx, around.stop)), if pause.is_none() => ConnectionEvent::Pumped(pumped),
            // After the pump: it sends the previous command, which then counts against the rate limit.
            command = when_woken(around.stop.outside_pause(around.outbox.next())), if may_send && pause.is_none() => {
                ConnectionEvent::Command(command)
            }
        };
        // 3. Count the pause. The sum is limited until the next heartbeat is acknowledged.
        if pause.is_some() {
            self.paused += now.elapsed();
            self.silence.excuse(Instant::now());
        }
        happening
    }

    /// Whether Discord's buffer is nearly full. During a replay, the checkpoint has had no time to move.
    fn needs_extra_heartbeat(&self) -> bool {
        matches!(self.stage, ConnectionStage::Ready { .. })
            && self.core.acknowledged.needs_heartbeat(self.core.sequencer.last())
    }

    /// Makes room in Discord's buffer, if that is due. Unlike a command, this needs no lease.
    fn send_extra_heartbeat(&mut self, outbox: &mut Outbox) {
        self.core.follow_committed();
        self.silence.buffer = self.core.acknowledged.buffer();
        let now = Instant::now();
        if now >= self.extra_heartbeat_from && self.needs_extra_heartbeat() {
            self.extra_heartbeat_from = now.max(self.extra_heartbeat_from + EXTRA_HEARTBEAT_EVERY);
            if outbox.admit_heartbeat(now) {
                self.core.acknowledged.queue_extra();
                self.link.send(HEARTBEAT.to_owned());
            }
        }
    }

    /// How long reading may still pause. `None` if it should not pause: the queue has room, or the pause is used up and
    /// events are already being dropped.
    fn pause_left(&self) -> Option<Duration> {
        let reads = matches!(self.stage, ConnectionStage::Resuming | ConnectionStage::Ready { .. })
            && self.behind_since.is_none();
        let left = (self.heartbeat / PAUSE_DIVISOR).saturating_sub(self.paused);
        (reads && !left.is_zero() && self.core.feed.is_full()).then_some(left)
    }

    /// Handles the payloads that have arrived, and puts their events into the queue.
    fn pump(&mut self, cx: &mut Context<'_>, stop: &Stop) -> Poll<Pumped> {
        let pumped = self.burst(cx, stop);
        self.core.feed.flush();
        pumped
    }

    /// Handles payloads until no more have arrived, the burst is over, or the loop has to act.
    fn burst(&mut self, cx: &mut Context<'_>, stop: &Stop) -> Poll<Pumped> {
        self.now = Instant::now();
        if stop.is_paused() {
            self.core.feed.intake().widen();
        }
        for _ in 0..BURST {
            // 1. Stop if the node has lost this shard, if it needs a lease that it lacks, or if the queue is full.
            if stop.is_fenced() {
                return Poll::Ready(Pumped::Fenced);
            }
            if (self.has_unsent || self.stage == ConnectionStage::Opening) && stop.is_paused() {
                let end = EndedConnection::new(Cause::Own, "the node has no lease");
                return Poll::Ready(Pumped::Ended(end));
            }
            if self.pause_left().is_some() {
                return Poll::Ready(Pumped::Changed);
            }
            // 2. Poll twilight. This also sends what is due, such as a heartbeat or the IDENTIFY.
            let read = self.link.poll_read(cx, &mut || self.core.next_heartbeat());
            if std::mem::take(&mut self.has_unsent) {
                self.link.flush(cx, &mut || self.core.next_heartbeat());
            }
            if let Some(sent) = self.permit.as_mut().and_then(|permit| permit.sent.take()) {
                // The receiver is gone if the leader has changed. The permit is spent in any case.
                let _ = sent.send(());
            }
            let Poll::Ready(read) = read else { return Poll::Pending };
            // 3. Handle the payload.
            self.received_at = self.now;
            let has_new_step = matches!(self.stage, ConnectionStage::Ready { .. })
                && self.silence.received(self.now);
            if has_new_step {
                self.core.publisher.received.set_alarm(None);
            }
            let was_nearly_full = self.needs_extra_heartbeat();
            if let ControlFlow::Break(pumped) = self.take(read) {
                return Poll::Ready(pumped);
            }
            if has_new_step || !was_nearly_full && self.needs_extra_heartbeat() {
                return Poll::Ready(Pumped::Changed);
            }
        }
        // The burst is over, but more payloads may be waiting: ask to be polled again.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn take(&mut self, read: SocketRead) -> PayloadOutcome {
        match read {
            SocketRead::Text(json) => self.payload(json),
            SocketRead::Uninflatable => self.uninflatable(),
            SocketRead::Closed(code) => ended(Cause::Closed(code), closed_reason(code)),
            SocketRead::NotConnected(error) => ended(Cause::NotConnected, error),
            SocketRead::Panicked => ended(Cause::Garbage, "a frame that could not be handled"),
        }
    }

    /// Handles the answer to a permit request.
    fn granted(
        &mut self,
        around: &Around<'_>,
        waiting: &mut Option<PermitWait>,
        leave: Result<Permit, PermitError>,
    ) {
        let Some(request) = waiting.take() else { return };
        let now = Instant::now();
        match leave {
            Ok(permit) if permit.expires > now => {
                request.open();
                self.has_unsent = true;
                self.permit = Some(permit);
                self.identified = Some(now);
                self.stage = ConnectionStage::Identifying { since: now };
            }
            Ok(_) => {
                let shard = around.shard.number().0;
                info!(shard, "an identify permit came too late, so the shard asks for another");
                *waiting = Some(request.again(around.permits.as_ref(), around.shard));
            }
            // The node is stopping. twilight's sender is kept, because twilight asks again at once if it is dropped.
            Err(PermitError) => *waiting = Some(request.never()),
        }
    }

    fn publish(&self, outbox: &Outbox) {
        let phase = match self.stage {
            ConnectionStage::Opening => ConnectionPhase::Connecting,
            ConnectionStage::WaitingForPermit => ConnectionPhase::WaitingForPermit,
            ConnectionStage::Identifying { .. } => ConnectionPhase::Identifying,
            ConnectionStage::Resuming => ConnectionPhase::Resuming,
            ConnectionStage::Ready { .. } if self.behind_since.is_some() => ConnectionPhase::Behind,
            ConnectionStage::Ready { .. } => ConnectionPhase::Connected,
        };
        self.core.publisher.phase(phase);
        outbox.set_connected(matches!(self.stage, ConnectionStage::Ready { .. }));
    }

    /// When the connection is closed if nothing arrives until then, and the reason to give.
    fn deadline(&self) -> (Instant, &'static str) {
        let silence = self.heartbeat.saturating_mul(self.timers.silent_beats);
        let silent = (self.received_at + silence, "nothing was received for two heartbeats");
        match self.stage {
            ConnectionStage::Opening => (self.opened_at + self.timers.hello, "no HELLO"),
            ConnectionStage::WaitingForPermit | ConnectionStage::Ready { .. } => silent,
            ConnectionStage::Identifying { since } => {
                silent.min((since + self.timers.ready, "no READY"))
            }
            ConnectionStage::Resuming => {
                silent.min((self.dispatched_at + self.timers.resumed, "no RESUMED"))
            }
        }
    }

    fn overdue(&self, now: Instant) -> Option<&'static str> {
        let (deadline, reason) = self.deadline();
        (now >= deadline).then_some(reason)
    }

    /// Counts a step of a busy shard's silence, if one has ended. Returns the reason to give the connection up.
    fn count_silence(
        &mut self,
        now: Instant,
        stop: &Stop,
        command_at: Instant,
    ) -> Option<&'static str> {
        self.silence.step_ends(self.heartbeat).filter(|at| *at <= now)?;
        // Without a lease, the shard could not resume.
        if stop.is_paused() {
            self.silence.excuse(now);
            return None;
        }
        match self.silence.end_step(now, command_at.max(self.link.command_at(now)) <= now) {
            SilenceVerdict::Wait => None,
            SilenceVerdict::Ask => {
                self.link.send(HEARTBEAT.to_owned());
                let alarm = self.silence.is_urgent().then_some(ConnectionAlarm::Silent);
                self.core.publisher.received.set_alarm(alarm);
                None
            }
            SilenceVerdict::GiveUp => Some("its events stopped, and a heartbeat got no answer"),
        }
    }
}

pub(super) fn ended(cause: Cause, reason: impl Into<String>) -> PayloadOutcome {
    ControlFlow::Break(Pumped::Ended(EndedConnection::new(cause, reason)))
}

pub(super) fn closed_reason(code: Option<u16>) -> String {
    match code {
        Some(1006) => "the connection broke, or no heartbeat was acknowledged".to_owned(),
        Some(code) => format!("closed with {code}{}", meaning(code)),
        None => "closed without a code".to_owned(),
    }
}

async fn granted(waiting: &mut Option<PermitWait>) -> Result<Permit, PermitError> {
    match waiting {
        Some(waiting) => waiting.granted().await,
        None => pending().await,
    }
}
