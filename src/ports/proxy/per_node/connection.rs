//! One gateway connection of a bot.

use std::{
    collections::BTreeSet,
    mem::{replace, take},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tokio::{
    sync::broadcast,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    Hub,
    commands::Outgoing,
    kept::recent_login,
    session::PerNodeSession,
    share_claims::{RESUMABLE_FOR, ShareGuard},
    socket::PerNodeSocket,
    succession::succession,
    voice::{CallChange, ProcessCalls},
};
use crate::groups::Subscription;
use crate::listener::Busy;
use crate::proxy::{
    connection::{
        accepted::Accepted,
        admission::{self, Refusal},
        bot_payload::{BotPayload, Command, Identify, Resume},
        frames::{self, BotDisconnect, BotFrame, Socket, checked},
    },
    guilds::library::Library,
    rest::RequestNotes,
    traffic,
};
use apolo_base::log::{debug, info, warn};
use apolo_base::model::{ShardSet, ShardShare};
use apolo_shards::bot::EventIdentity;

/// How many events are sent before the bot's frames are read again.
const BURST: usize = 64;

/// How long a process may take to identify.
const IDENTIFIES_WITHIN: Duration = Duration::from_secs(60);

/// How often to check for waiting commands and stopping shards.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Every tenth of these checks also compares the node's shards with what the bot knows.
const SHARDS_EVERY: u32 = 10;

/// How long a bot that has to identify again may take to handle its last events.
pub(super) const SETTLE_WITHIN: Duration = Duration::from_secs(5);

/// The pause between two attempts to join the group while consumers of the WebSocket API use it.
const OCCUPIED_PAUSE: Duration = Duration::from_millis(500);

/// A connection, from its handshake to its end.
pub(in crate::proxy) struct PerNodeConnection<'a> {
    pub(super) hub: &'a Arc<Hub>,
    pub(super) socket: PerNodeSocket,
    /// The URL at which the bot can reach this node.
    pub(super) url: String,
    pub(super) outgoing: Outgoing,
    /// The interactions that the bot has answered.
    pub(super) answered: broadcast::Receiver<u64>,
    /// Marks the connection as busy once the bot has shown its token, so that it is not closed in favour of a new
    /// connection.
    busy: &'a Busy,
    pub(super) stop: &'a CancellationToken,
    /// The events that this process has handled for its successor. The successor ended before it could acknowledge
    /// them.
    lent: BTreeSet<EventIdentity>,
    /// The process's voice channels. While the connection is broken, the session keeps them.
    pub(super) calls: ProcessCalls,
    /// Whether the bot has shown its token.
    has_token: bool,
    /// The cluster's shards at the last IDENTIFY.
    pub(super) set: ShardSet,
    pub(super) requests: &'a RequestNotes,
    /// The last login of any process, if it came right before this connection.
    pub(super) recent_login: Option<Instant>,
}

/// Why a session ends while its connection goes on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Leaving {
    /// The bot has to identify again.
    Renewal,
    /// Another process takes over.
    Handover,
}

/// How a session begins.
enum SessionBeginning {
    Identified(Box<Identify>),
    Resumed(ShareGuard, Box<PerNodeSession>),
}

impl<'a> PerNodeConnection<'a> {
    /// Serves a bot until it goes, or the node stops.
    pub(in crate::proxy) async fn serve(
        hub: &'a Arc<Hub>,
        socket: Socket,
        accepted: Accepted<'a>,
        answered: broadcast::Receiver<u64>,
        requests: &'a RequestNotes,
    ) {
        let Accepted { compression, url, busy, stop, .. } = accepted;
        let (socket, listening) = PerNodeSocket::new(socket, compression);
        let outgoing = Outgoing::default();
        let (lent, calls) = (BTreeSet::new(), hub.calls.process(&hub.registry));
        let set = hub.live_set();
        let connection = Self {
            hub,
            set,
            socket,
            url,
            outgoing,
            answered,
            busy,
            stop,
            lent,
            calls,
            has_token: false,
            requests,
            recent_login: recent_login(requests.last_login(), Instant::now()),
        };
        tokio::select! {
            biased;
            never = listening => never,
            () = connection.run() => {}
        }
    }

    async fn run(mut self) {
        let end = self.talk().await;
        match end {
            BotDisconnect::Done if self.has_token => info!("the bot has disconnected"),
            BotDisconnect::Gone if self.has_token => {
                warn!("the bot has gone: its process has ended, hangs, or has lost its connection");
            }
            _ => debug!(?end, "a bot's connection has ended"),
        }
        let (code, reason) = match end {
            BotDisconnect::Done | BotDisconnect::Gone => return,
            BotDisconnect::Stopping => (4000, "the node stops"),
            BotDisconnect::Refused(code, reason) => {
                traffic::refused(reason);
                (code, reason)
            }
        };
        self.socket.close(code, reason).await;
    }

    /// Serves one session after the other, until the connection ends.
    async fn talk(&mut self) -> BotDisconnect {
        if let Err(end) = self.socket.write(frames::HELLO.to_owned()).await {
            return end;
        }
        loop {
            let opened = match self.opened().await {
                Ok(opened) => opened,
                Err(end) => return end,
            };
            // A bot with a wrong token is disconnected at once, so the connection counts as busy from here on.
            let _working = self.busy.begin();
            let (guard, session) = match opened {
                SessionBeginning::Resumed(guard, session) => (guard, *session),
                SessionBeginning::Identified(identify) => match self.identify(*identify).await {
                    Ok(begun) => begun,
                    Err(end) => return end,
                },
            };
            if let Err(end) = self.session(guard, session).await {
                return end;
            }
        }
    }

    /// Waits for IDENTIFY or a RESUME that succeeds.
    async fn opened(&mut self) -> Result<SessionBeginning, BotDisconnect> {
        let deadline = Instant::now() + IDENTIFIES_WITHIN;
        loop {
            let heard = tokio::select! {
                heard = self.socket.incoming.recv() => heard,
                () = sleep_until(deadline) => return Err(BotDisconnect::Refused(4009, "no IDENTIFY came")),
                () = self.stop.cancelled() => return Err(BotDisconnect::Stopping),
            };
            match heard {
                Some(BotFrame::Payload(BotPayload::Identify(identify))) => {
                    return Ok(SessionBeginning::Identified(identify));
                }
                Some(BotFrame::Payload(BotPayload::Resume(resume))) => {
                    match self.resume(&resume).await? {
                        Some((guard, session)) => {
                            return Ok(SessionBeginning::Resumed(guard, Box::new(session)));
                        }
                        None => {
                            traffic::began("resume_refused");
                            self.socket.write(frames::INVALID_SESSION.to_owned()).await?;
                        }
                    }
                }
                other => self.hear(other, None).await?,
            }
        }
    }

    fn check_token(&mut self, token: &str) -> Result<(), BotDisconnect> {
        admission::check_token(token, &self.hub.token).map_err(refused)?;
        self.has_token = true;
        Ok(())
    }

    async fn resume(
        &mut self,
        resume: &Resume,
    ) -> Result<Option<(ShareGuard, PerNodeSession)>, BotDisconnect> {
        self.check_token(&resume.token)?;
        let session = resume.session_id.as_deref().and_then(|id| self.hub.claims.resume(id));
        let Some((guard, mut session)) = session else {
            return Ok(None);
        };
        if !session.resume(resume.seq.unwrap_or_default(), Instant::now()) {
            return Ok(None);
        }
        if let Some(kept) = session.kept.take() {
            (self.calls, self.outgoing) = kept;
        }
        traffic::began("resumed");
        info!(session = session.id(), "the bot has resumed its session with this node");
        let resumed = session.journal.next_sequence();
        self.socket.write(frames::resumed(resumed)).await?;
        Ok(Some((guard, session)))
    }

    /// Begins a session: waits until no other process has these shards, then sends READY and all guilds.
    async fn identify(
        &mut self,
        identify: Identify,
    ) -> Result<(ShareGuard, PerNodeSession), BotDisconnect> {
        self.check_token(&identify.token)?;
        let hub = Arc::clone(self.hub);
        self.set = hub.live_set();
        let total = self.meanwhile(async move { hub.known_total().await }).await?;
        let (token, intents) = (&self.hub.token, self.hub.intents());
        let share = admission::check(&identify, token, intents, total).map_err(refused)?;
        let library = identify.fields().library().to_owned();
        info!(library, "a bot has identified to this node");
        if self.hub.states.borrow().nodes().len() > 1 {
            warn!(
                "on this port (--discord-addr), the bot gets only the guilds of this node, and not those that its shard numbers stand for; on a cluster, connect it to --gateway-addr (port 7420)"
            );
        }
        let began = Instant::now();
        let hub = Arc::clone(self.hub);
        let (mut guard, subscription, mut opening) = self
            .meanwhile(async move {
                let guard = hub.claims.take(share).await;
                let subscription = hub.subscribe(share).await;
                let opening = hub.sources(share).open(&subscription).await;
                (guard, subscription, opening)
            })
            .await?;
        self.hub.claims.with_record(share, |record| record.intents = identify.intents());
        self.take_presence(share, identify.presence);
        let lent = take(&mut self.lent);
        let (handled, waiting) = opening
            .waiting
            .into_iter()
            .partition::<Vec<_>, _>(|taken| lent.contains(&taken.place()));
        opening.waiting = waiting.into();
        subscription.acknowledge(handled);
        let predecessor = guard.predecessor.take();
        let session = self
            .begin(Library::of(&library), subscription, predecessor, share, total, opening)
            .await?;
        traffic::began("identified");
        let took_ms = began.elapsed().as_millis();
        info!(session = session.id(), library, took_ms, "the bot has received its guilds");
        Ok((guard, session))
    }

    /// Takes the presence of an IDENTIFY. If the process has none, that of an earlier process gives way to the node's.
    fn take_presence(&mut self, share: ShardShare, presence: Option<Value>) {
        let has_own = self.outgoing.identify(share, presence);
        let claims = &self.hub.claims;
        let was_set = claims.with_record(share, |it| replace(&mut it.has_presence, has_own));
        if was_set && !has_own {
            self.outgoing.show(self.hub.presence.clone());
        }
    }

    /// Sends a session's events until it ends. Returns `Ok` if the bot has to identify again.
    async fn session(
        &mut self,
        guard: ShareGuard,
        mut session: PerNodeSession,
    ) -> Result<(), BotDisconnect> {
        match self.deliver(&guard, &mut session).await {
            Ok(Leaving::Renewal) => {
                let id = session.id();
                info!(
                    session = id,
                    "the node's guilds have changed, so the bot has to identify again"
                );
                session.finish();
                self.socket.write(frames::INVALID_SESSION.to_owned()).await
            }
            Ok(Leaving::Handover) => {
                let share = guard.share();
                let (predecessor, lent) =
                    succession(session.journal.last_sequence(), Instant::now());
                session.finish();
                self.outgoing.share = None;
                guard.hand_over(predecessor, Instant::now());
                self.lent = self.assist(share, lent).await?;
                Ok(())
            }
            Err(end @ (BotDisconnect::Done | BotDisconnect::Stopping)) => {
                session.finish();
                Err(end)
            }
            Err(end @ (BotDisconnect::Gone | BotDisconnect::Refused(..))) => {
                let none = self.hub.calls.process(&self.hub.registry);
                session.kept = Some((replace(&mut self.calls, none), take(&mut self.outgoing)));
                session.subscription.set_connected(false);
                let claims = Arc::clone(&self.hub.claims);
                guard.park(session, Instant::now());
                // Ends the session at its time limit, even if no other process connects.
                let stop = self.stop.clone();
                self.hub.tasks.spawn(async move {
                    stop.run_until_cancelled(sleep(RESUMABLE_FOR)).await;
                    claims.expire(Instant::now());
                });
                Err(end)
            }
        }
    }

    /// Sends a session's events until it ends.
    async fn deliver(
        &mut self,
        guard: &ShareGuard,
        session: &mut PerNodeSession,
    ) -> Result<Leaving, BotDisconnect> {
        let mut check_interval = interval(CHECK_EVERY);
        check_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut checks, mut hurry, mut leaves) = (0_u32, false, None::<(Leaving, Instant)>);
        loop {
            // 1. Read what the bot has sent, and acknowledge what it has handled.
            self.hear_all(Some(session)).await?;
            session.acknowledge_handled();
            // 2. Send the next events. After a resharding, the node has other guilds.
            if leaves.is_none() && !session.has_shards_of(&self.hub.states.borrow()) {
                leaves = Some((Leaving::Renewal, Instant::now()));
            }
            if leaves.is_none() {
                session.lend(Instant::now());
                self.send_members(session).await?;
                let is_burst = self.send_events(session, hurry).await?;
                if is_burst {
                    continue;
                }
            } else {
                self.ask_how_far(session, true).await?;
            }
            // 3. If the session has to end, end it once the process has handled its events.
            let now = Instant::now();
            if let Some((leaving, since)) = leaves {
                let journal = &session.journal;
                let is_settled = match leaving {
                    Leaving::Renewal => journal.is_empty(),
                    Leaving::Handover => journal.has_read(journal.position()),
                };
                if is_settled || now >= since + SETTLE_WITHIN {
                    return Ok(leaving);
                }
            }
            // 4. Wait for the next thing to do.
            let next_ping = session.journal.next_ping();
            tokio::select! {
                heard = self.socket.incoming.recv() => self.hear(heard, Some(session)).await?,
                () = session.subscription.woken(), if leaves.is_none() => {}
                () = session.members.woken(), if leaves.is_none() => {}
                () = sleep_until(next_ping) => {}
                () = self.stop.cancelled() => return Err(BotDisconnect::Stopping),
                Ok(interaction) = self.answered.recv() => session.answered(interaction),
                _ = check_interval.tick() => {
                    if session.journal.is_silent(now) {
                        return Err(BotDisconnect::Gone);
                    }
                    if session.subscription.missed() > 0 {
                        session.known.change(now);
                    }
                    hurry = session.settle_urgent();
                    self.outgoing.send(&self.hub.registry);
                    checks += 1;
                    if leaves.is_none() && self.hub.claims.is_wanted(guard.share()) {
                        leaves = Some((Leaving::Handover, now));
                    }
                    if checks.is_multiple_of(SHARDS_EVERY) && leaves.is_none() {
                        self.follow_shards(session).await?;
                        session.release_late(now);
                    }
                    if leaves.is_none()
                        && session.known.is_outdated(now)
                        && self.hub.claims.renew(session.share(), now)
                    {
                        leaves = Some((Leaving::Renewal, now));
                    }
                }
            }
        }
    }

    /// Sends waiting events. Returns whether there may be more that can be sent at once.
    pub(super) async fn send_events(
        &mut self,
        session: &mut PerNodeSession,
        hurry: bool,
    ) -> Result<bool, BotDisconnect> {
        let mut sent = 0;
        while sent < BURST
            && session.has_shards_of(&self.hub.states.borrow())
            && let Some(payload) = session.next(Instant::now())
        {
            self.socket.feed(payload).await?;
            if !session.has_read_ready() {
                self.until_ready_is_read(session).await?;
            }
            sent += 1;
        }
        self.ask_how_far(session, hurry).await?;
        if sent > 0 {
            self.socket.flush().await?;
        }
        Ok(sent == BURST)
    }

    /// Sends a ping if one is due. The answer shows how far the process has read.
    pub(super) async fn ask_how_far(
        &mut self,
        session: &mut PerNodeSession,
        hurry: bool,
    ) -> Result<(), BotDisconnect> {
        if let Some(ping) = session.journal.ping(Instant::now(), hurry) {
            self.socket.ping(ping).await?;
            self.socket.flush().await?;
        }
        Ok(())
    }

    /// Waits for `work`, and answers heartbeats in the meantime.
    async fn meanwhile<T>(&mut self, work: impl Future<Output = T>) -> Result<T, BotDisconnect> {
        tokio::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                heard = self.socket.incoming.recv() => self.hear(heard, None).await?,
                () = self.stop.cancelled() => return Err(BotDisconnect::Stopping),
            }
        }
    }

    /// Handles the frames that have arrived.
    pub(super) async fn hear_all(
        &mut self,
        mut session: Option<&mut PerNodeSession>,
    ) -> Result<(), BotDisconnect> {
        while let Ok(heard) = self.socket.incoming.try_recv() {
            self.hear(Some(heard), session.as_deref_mut()).await?;
        }
        Ok(())
    }

    /// Passes a command on to Discord.
    pub(super) fn forward(&mut self, command: Command, session: Option<&mut PerNodeSession>) {
        let Some(total) = self.hub.total() else { return };
        let share = self.outgoing.share;
        if let (Command::Presence(_), Some(share)) = (&command, share) {
            self.hub.claims.with_record(share, |record| record.has_presence = true);
        }
        match self.calls.take(&command, total, share.is_none()) {
            CallChange::None => {}
            CallChange::Begins { guild, leave } => {
                leave.into_iter().for_each(|leave| self.outgoing.push(leave, total));
                if let Some(session) = session {
                    session.joining.insert(guild);
                }
            }
            CallChange::Ends(guild) => {
                if let Some(session) = session {
                    session.joining.remove(&guild);
                }
            }
            CallChange::Disturbs => return,
        }
        self.outgoing.push(command, total);
        self.outgoing.send(&self.hub.registry);
    }

    pub(super) async fn hear(
        &mut self,
        heard: Option<BotFrame>,
        mut session: Option<&mut PerNodeSession>,
    ) -> Result<(), BotDisconnect> {
        match checked(heard)? {
            BotFrame::Payload(BotPayload::Heartbeat | BotPayload::LastHeartbeat(_)) => {
                sleep(frames::HEARTBEAT_ACK_AFTER).await;
                self.socket.write(frames::HEARTBEAT_ACK.to_owned()).await
            }
            BotFrame::Payload(BotPayload::Command(_)) if !self.has_token => {
                Err(BotDisconnect::Refused(4003, "a command before IDENTIFY"))
            }
            BotFrame::Payload(BotPayload::Command(command)) => {
                let left = match &mut session {
                    Some(session) => session.members.take(command, self.hub),
                    None => Some(command),
                };
                if let Some(command) = left {
                    self.forward(command, session);
                }
                Ok(())
            }
            BotFrame::Pong(payload) => {
                if let Some(session) = session {
                    session.journal.pong(&payload, Instant::now());
                }
                Ok(())
            }
            _ => Err(BotDisconnect::Refused(4005, "the session has begun already")),
        }
    }
}

impl Hub {
    /// Joins the group. Waits until consumers of the WebSocket API have left it.
    async fn subscribe(&self, share: ShardShare) -> Subscription {
        let mut was_told = false;
        loop {
            match self.groups.subscribe(&self.group, share) {
                Ok(subscription) => return subscription,
                Err(_) if !was_told => {
                    was_told = true;
                    let group = self.group.as_str();
                    warn!(
                        group,
                        "a bot waits until the other processes of this group disconnect: a group has its processes on only one of --gateway-addr, --discord-addr and --bot-addr"
                    );
                }
                Err(_) => {}
            }
            sleep(OCCUPIED_PAUSE).await;
        }
    }
}

/// Logs why a bot was refused, because its library may not show the reason.
fn refused(Refusal { code, reason, advice }: Refusal) -> BotDisconnect {
    warn!(code, "a bot was refused: {advice}");
    BotDisconnect::Refused(code, reason)
}
