//! Leads a connection to the cluster's gateway from HELLO to its end, through one session after the other.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::{
    GatewayPort,
    connection::{
        accepted::{Accepted, GatewayConnection},
        admission,
        bot_payload::{BotPayload, Command, Identify, Resume},
        frames::{self, BotDisconnect, BotFrame, Socket},
        socket::{BotMessage, BotSocket},
    },
    session::{BotSession, ExtraClient, LEASE_MISSED_MAX, ProcessMemory},
    supervised::{Departure, DispatchFile},
    traffic,
};
use crate::relay::OwnTicket;
use apolo_base::log::{info, warn};
use apolo_base::model::{IdentifyFields, SessionId};
use apolo_consensus::state::claims::{BotProcess, Claim, ClaimChange, ClaimOrigin, ClaimRequest};

/// How long a connection may stay without showing the token.
const TOKEN_WITHIN: Duration = Duration::from_secs(10);

/// How long a process may take to identify again. Libraries wait some seconds first.
const IDENTIFIES_WITHIN: Duration = Duration::from_secs(60);

/// A waiting process that sends no heartbeat for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// How long a displaced process may keep running before the log and the status warn of it.
const DISPLACED_WARN_AFTER: Duration = Duration::from_secs(60);

/// How often a waiting connection checks the lease and the lists of guilds.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// How many commands are kept that a process sends before its READY. Libraries send a presence at most.
const EARLY_COMMANDS_MAX: usize = 16;

/// The longest session id that may get into Raft's log. Those of this gateway have half as many bytes.
const SESSION_ID_BYTES_MAX: usize = 64;

/// The longest presence that is stored. Discord accepts no longer command.
const PRESENCE_BYTES_MAX: usize = 4_096;

impl<'a> GatewayConnection<'a> {
    /// Serves a bot until it goes, or the node stops.
    pub(super) async fn serve(gateway: &'a GatewayPort, socket: Socket, accepted: Accepted<'a>) {
        let (socket, io) = BotSocket::new(socket, accepted.compression);
        let dispatched = accepted.start.and_then(|_| gateway.supervised.create_dispatch_file());
        let mut connection = Self {
            gateway,
            socket,
            accepted,
            dispatched,
            commands: Vec::new(),
            wanted: None,
            client: None,
        };
        // In this task, each write would wake the task itself, and tokio then wakes another thread too.
        let _io = AbortOnDropHandle::new(tokio::spawn(io));
        let Err(end) = Box::pin(connection.talk()).await;
        if end == BotDisconnect::Done
            && let Some(client) = &connection.client
        {
            client.role.leave(Departure::Logout);
        }
        // A library would connect again at once, for as long as its process is barred.
        if let Some(wanted) = connection.wanted.take()
            && matches!(end, BotDisconnect::Stopping)
        {
            let start = connection.accepted.start;
            _ = connection.until(|| !gateway.supervised.is_barred(wanted, start)).await;
        }
        connection.close(&end).await;
    }

    /// Serves one session after the other, until the connection ends.
    async fn talk(&mut self) -> Result<!, BotDisconnect> {
        self.socket.is_starting = self.accepted.is_starting;
        let file = self.dispatched.as_ref().and_then(DispatchFile::name);
        self.socket.write(frames::gateway_hello(self.accepted.is_starting, file));
        let mut within = TOKEN_WITHIN;
        let mut working = None;
        loop {
            let first = self.first_payload(Instant::now() + within).await?;
            if let Some(file) = &mut self.dispatched {
                file.remove_name();
            }
            let token = match &first {
                Opening::Identify(identify) => &identify.token,
                Opening::Resume(resume) => &resume.token,
            };
            admission::check_token(token, &self.gateway.token)
                .map_err(|refusal| self.refused(refusal))?;
            working.get_or_insert_with(|| self.accepted.busy.begin());
            self.serve_process(first).await?;
            self.socket.write(frames::INVALID_SESSION.to_owned());
            // A process may have begun to hang while it waited. No event has the position 0.
            self.socket.ping([0; 8]);
            within = IDENTIFIES_WITHIN;
        }
    }

    /// Serves a process in each role that it gets, until it has to identify again.
    async fn serve_process(&mut self, opening: Opening) -> Result<(), BotDisconnect> {
        let mut ticket = self.gateway.relay.ticket();
        let mut fields = None;
        let (mut memory, mut asking, resumed_at) = match opening {
            Opening::Identify(it) => {
                let process;
                (process, fields) = self.identify(*it)?;
                (ProcessMemory::Empty, Some(process), None)
            }
            Opening::Resume(it) => {
                (ProcessMemory::Unknown, None, Some(self.resume(&ticket, it).await?))
            }
        };
        loop {
            // 1. Let the process wait for its bot shard.
            let needs_ready = matches!(memory, ProcessMemory::Empty);
            let waits = match asking.take() {
                Some(process) => self.ask(&ticket, process, needs_ready, &mut fields).await?,
                None => true,
            };
            let turn = if waits { self.claim(&ticket).await? } else { Turn::Extra };
            let is_unknown = matches!(memory, ProcessMemory::Unknown);
            self.wanted = None;
            let claim = match turn {
                Turn::Claim(claim) => claim,
                // 2. Serve it as an extra client, and then let it ask for the claim.
                Turn::Extra if !is_unknown => {
                    // This ends its wait, or a claim that has just been granted.
                    ticket = self.gateway.relay.ticket();
                    let mut client = self.client.take().expect("only such a client gives way");
                    self.gateway.supervised.forget(&self.socket.answers);
                    let served = Box::pin(ExtraClient::new(self, &mut client, memory).run()).await;
                    // A dashboard that stands in for the bot must not change the bot's mobile status.
                    if !client.role.has_most_intents() {
                        fields = None;
                    }
                    asking = Some(client.role.process().clone());
                    self.client = Some(client);
                    memory = served?;
                    continue;
                }
                Turn::Extra | Turn::Identify => return Ok(()),
            };
            // 3. Or serve it while it has the claim. A displaced process waits again.
            if claim.origin == ClaimOrigin::Fallback {
                let bot_shard = claim.process.bot_shard;
                info!(%bot_shard, "the new process of the bot has ended, so the one before it takes over again");
                if is_unknown {
                    let release = ticket.change(ClaimChange::Release { is_resumable: false });
                    return self.meanwhile(release).await;
                }
                // It has long given up on its other commands.
                self.commands.retain(|command| matches!(command, Command::Presence(_)));
            }
            let resumed_at = if is_unknown { resumed_at } else { None };
            let session = BotSession::new(self, &ticket, claim, resumed_at, memory);
            let Some(kept) = Box::pin(session.run()).await? else { return Ok(()) };
            memory = kept;
        }
    }

    async fn first_payload(&mut self, late: Instant) -> Result<Opening, BotDisconnect> {
        loop {
            let frame =
                self.accepted.stop.run_until_cancelled(timeout_at(late, self.socket.next())).await;
            let frame = frame.ok_or(BotDisconnect::Stopping)?;
            match frame.map_err(|_| BotDisconnect::Refused(4009, "no IDENTIFY came"))?? {
                BotFrame::Payload(BotPayload::Identify(identify)) => {
                    return Ok(Opening::Identify(identify));
                }
                BotFrame::Payload(BotPayload::Resume(resume)) => {
                    return Ok(Opening::Resume(resume));
                }
                // These may still belong to a session that has just ended.
                _ => {}
            }
        }
    }

    /// Checks an IDENTIFY. Returns its process, and its fields if the shards should use them.
    fn identify(
        &mut self,
        identify: Identify,
    ) -> Result<(BotProcess, Option<IdentifyFields>), BotDisconnect> {
        let gateway = self.gateway;
        let intents = identify.intents();
        let fields = identify.fields();
        let allowed = if gateway.verdicts.is_some() { intents } else { gateway.intents() };
        let bot_shard = admission::check_bot_shard(&identify, allowed)
            .map_err(|refusal| self.refused(refusal))?;
        let uses_fields =
            gateway.verdicts.is_some() || gateway.relay.state().identify_fields().is_some();
        let unused = identify.unused(uses_fields).join(", ");
        if bot_shard.index == 0 && !unused.is_empty() {
            warn!(unused, "parts of the bot's IDENTIFY do not reach Discord");
        }
        let process = BotProcess {
            bot_shard,
            session: SessionId(Uuid::new_v4().simple().to_string()),
            address: gateway.address_of(self.accepted.from),
            library: fields.library().to_owned(),
            intents,
            presence: identify
                .presence
                .map(|presence| presence.to_string())
                .filter(|presence| presence.len() <= PRESENCE_BYTES_MAX),
        };
        info!(%bot_shard, library = process.library, address = process.address, "a process of the bot has identified");
        self.commands.clear();
        if let Some(file) = &self.dispatched {
            file.clear();
        }
        self.add_client(&process);
        Ok((process, uses_fields.then_some(fields)))
    }

    fn add_client(&mut self, process: &BotProcess) {
        // The connection's last session leaves first, or it would count as another client.
        self.client = None;
        let gateway = self.gateway;
        let answers = &self.socket.answers;
        let has_backlog = !gateway.relay.backlogs().time().is_zero();
        self.client = (self.accepted.start.zip(self.accepted.origin))
            .and_then(|named| gateway.supervised.add_client(named, process, answers, has_backlog));
    }

    /// Lets a process wait: first until its shards can serve it and it may get READY, so that it displaces no other in
    /// vain. Returns `false` if it has become an extra client instead.
    async fn ask(
        &mut self,
        ticket: &OwnTicket,
        process: BotProcess,
        needs_ready: bool,
        fields: &mut Option<IdentifyFields>,
    ) -> Result<bool, BotDisconnect> {
        let gateway = self.gateway;
        let bot_shard = process.bot_shard;
        if let Some(client) = self.client.as_ref().filter(|client| client.role.is_extra())
            && (!client.role.has_rival() || self.may_displace(&process))
        {
            client.step_up_at_login(&gateway.relay.claims());
        }
        let role = self.client.as_ref().map(|client| client.role.clone());
        let gives_way = || role.as_ref().is_some_and(|role| role.gives_way());
        if gives_way() {
            return Ok(false);
        }
        gateway.supervised.begin(&process, self.accepted.start, &self.socket.answers);
        self.wanted = Some(bot_shard);
        if let Some(fields) = fields.take() {
            self.meanwhile(gateway.relay.note_identify(fields)).await?;
        }
        if needs_ready {
            self.meanwhile(gateway.probe_discord()).await?;
        }
        let may_begin = || {
            let has_line = !needs_ready || gateway.reaches_discord();
            gateway.can_serve(&process).map(|can_serve| can_serve && has_line)
        };
        if !may_begin().map_err(|refusal| self.refused(refusal))? {
            self.wait(ticket, process.clone(), ClaimRequest::Guilds).await?;
            let admitted = async {
                while !may_begin()? && !gives_way() {
                    sleep(CHECK_EVERY).await;
                }
                Ok(())
            };
            self.meanwhile(admitted).await?.map_err(|refusal| self.refused(refusal))?;
        }
        if gives_way() {
            return Ok(false);
        }
        let claims = gateway.relay.claims();
        let request = if gateway.has_spares {
            ClaimRequest::Spare
        } else if gateway.supervised.is_superseded(self.accepted.start, bot_shard, &claims) {
            ClaimRequest::Fallback
        } else {
            ClaimRequest::Takeover
        };
        self.wait(ticket, process, request).await?;
        // A spare displaces no process, and must keep its place while the one before it ends.
        if gateway.has_spares {
            self.wanted = None;
        }
        Ok(true)
    }

    async fn wait(
        &mut self,
        ticket: &OwnTicket,
        process: BotProcess,
        request: ClaimRequest,
    ) -> Result<(), BotDisconnect> {
        // A node that was cut off learns before its next lease whether this process has to end.
        let lease = &self.gateway.lease;
        self.until(|| lease.holds()).await?;
        let is_waiting = self.meanwhile(ticket.wait(process, request)).await?;
        if is_waiting { Ok(()) } else { Err(BotDisconnect::Stopping) }
    }

    /// Asks for the claim of a session. Returns the last sequence number that the process has got.
    async fn resume(&mut self, ticket: &OwnTicket, resume: Resume) -> Result<u64, BotDisconnect> {
        let sequence = resume.seq.unwrap_or_default();
        if let Some(session) = resume.session_id.filter(|id| id.len() <= SESSION_ID_BYTES_MAX) {
            let session = SessionId(session);
            let claims = self.gateway.relay.claims();
            let own = claims.granted().find(|claim| claim.process.session == session);
            self.wanted = own.map(|claim| claim.process.bot_shard);
            self.meanwhile(ticket.resume(session, sequence)).await?;
        }
        let claims = self.gateway.relay.claims();
        let waiter = claims.waiter(ticket.ticket);
        let granted = || claims.with_ticket(ticket.ticket).map(|claim| &claim.process);
        self.client = None;
        if let Some(process) = waiter.map(|waiter| &waiter.process).or_else(granted) {
            self.add_client(process);
        }
        if let Some(client) = &mut self.client {
            client.missed.clear();
            client.role.note_resume();
        }
        match waiter {
            // Without an answer, its library would connect again and again.
            Some(waiter) if waiter.request == ClaimRequest::Fallback => {
                self.gateway.supervised.name(&waiter.process, self.accepted.start);
                self.socket.write(frames::resumed(sequence.saturating_add(1)))
            }
            None if claims.with_ticket(ticket.ticket).is_none() => traffic::began("resume_refused"),
            _ => {}
        }
        Ok(sequence)
    }

    /// Waits until the ticket has a claim, or can't get one.
    async fn claim(&mut self, ticket: &OwnTicket) -> Result<Turn, BotDisconnect> {
        let role = self.client.as_ref().map(|client| client.role.clone());
        let relay = &self.gateway.relay;
        let ticket = ticket.ticket;
        let supervised = &self.gateway.supervised;
        let start = self.accepted.start;
        let granted = async {
            let mut changes = relay.claim_changes();
            let began = Instant::now();
            let mut logged = None;
            let mut warning = None;
            loop {
                let claims = relay.claims();
                if role.as_ref().is_some_and(|role| role.gives_way_among(&claims)) {
                    return Ok(Turn::Extra);
                }
                let Some(waiter) = claims.waiter(ticket) else {
                    let claim = claims.with_ticket(ticket).filter(|claim| claim.is_at_its_node());
                    // The entry node of a process that waits for a new session must have been counted as lost.
                    let is_lost =
                        claim.is_none() && !matches!(logged, None | Some(ClaimRequest::Resume(_)));
                    let turn = claim.cloned().map_or(Turn::Identify, Turn::Claim);
                    return if is_lost { Err(BotDisconnect::Stopping) } else { Ok(turn) };
                };
                let bot_shard = waiter.process.bot_shard;
                let request = claims.request_of(waiter);
                if logged.replace(request) != Some(request) && request == ClaimRequest::Spare {
                    let is_paused = waiter.request == ClaimRequest::Takeover;
                    info!(%bot_shard, is_paused, "a process of the bot waits until the one that has its shard ends");
                }
                let displaced_long = timeout_at(began + DISPLACED_WARN_AFTER, changes.changed());
                if request != ClaimRequest::Fallback || warning.is_some() {
                    drop(displaced_long);
                    let _ = changes.changed().await;
                } else if displaced_long.await.is_err() {
                    if supervised.is_in_stop_delay(&waiter.process) {
                        warning = Some(None);
                        continue;
                    }
                    let is_deploy = supervised.is_superseded(start, bot_shard, &claims);
                    warning = Some((!is_deploy).then(|| supervised.displaced()));
                    warn!(%bot_shard, address = waiter.process.address, "a process of the bot was replaced a minute ago, and its timers still run: stop it, or start the nodes with --spares");
                }
            }
        };
        let claim = self.meanwhile(granted).await?;
        // A supervisor that has just barred the process did not see this claim, so it does not stop its events.
        self.check_bar()?;
        // A displaced process keeps its connection while it ends, but must not take over again after its signal.
        if let Ok(Turn::Claim(claim)) = &claim
            && claim.origin == ClaimOrigin::Fallback
            && self.gateway.supervised.has_to_end(&claim.process)
        {
            return Err(BotDisconnect::Stopping);
        }
        claim
    }

    /// Fails if the process may not have the bot shard that it waits for, because it has to end.
    fn check_bar(&self) -> Result<(), BotDisconnect> {
        let is_barred =
            |bot_shard| self.gateway.supervised.is_barred(bot_shard, self.accepted.start);
        if self.wanted.is_some_and(is_barred) { Err(BotDisconnect::Stopping) } else { Ok(()) }
    }

    /// Keeps a command for the next session. Only the latest presence counts.
    fn keep(&mut self, command: Command) {
        let is_presence = |command: &Command| matches!(command, Command::Presence(_));
        if is_presence(&command) {
            self.commands.retain(|other| !is_presence(other));
        }
        if is_presence(&command) || self.commands.len() < EARLY_COMMANDS_MAX {
            self.commands.push(command);
        }
    }

    async fn until(&mut self, holds: impl Fn() -> bool) -> Result<(), BotDisconnect> {
        let reached = async move {
            while !holds() {
                sleep(CHECK_EVERY).await;
            }
        };
        self.meanwhile(reached).await
    }

    /// Waits for `work`, and answers heartbeats in the meantime. Fails if the process may get no claim.
    async fn meanwhile<T>(&mut self, work: impl Future<Output = T>) -> Result<T, BotDisconnect> {
        tokio::pin!(work);
        let mut check_interval = interval(CHECK_EVERY);
        let mut had_lease = Instant::now();
        check_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.check_bar()?;
            tokio::select! {
                done = &mut work => return Ok(done),
                message = self.socket.receive() => if let BotMessage::Command(command) = message? {
                    self.keep(command);
                },
                () = self.accepted.stop.cancelled() => return Err(BotDisconnect::Stopping),
                now = check_interval.tick() => {
                    if self.gateway.lease.holds() {
                        had_lease = now;
                    }
                    if now >= had_lease + LEASE_MISSED_MAX {
                        return Err(BotDisconnect::Stopping);
                    }
                    if now >= self.socket.received_at + SILENCE_MAX {
                        return Err(BotDisconnect::Gone);
                    }
                }
            }
        }
    }
}

/// How a session begins.
enum Opening {
    Identify(Box<Identify>),
    Resume(Resume),
}

/// What a process does after its wait.
enum Turn {
    Claim(Arc<Claim>),
    /// Another client of its start comes first.
    Extra,
    /// Its session can't be resumed.
    Identify,
}
