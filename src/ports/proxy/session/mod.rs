//! A process's session on the cluster's gateway, for as long as its claim is at this node.
//!
//! [`BotSession`] has the socket, the clock and the log. Its parts decide, and an event passes them in this order:
//!
//! - `subscriptions`: the channels to the owners, with a `feed` for each shard.
//! - `interactions`: whether an interaction can still be answered.
//! - `knowledge`: what the process knows, and so how it gets the event.
//! - `progress`: what the process has read, with the `journal` of its unhandled events.
//!
//! A session in order, which `life` keeps track of:
//!
//! 1. `subscribe` opens a channel to the owner of each shard that has guilds of the process, and again after each move.
//! 2. `load` sends READY when all owners have listed their guilds, and then the guilds. A resumed session skips this.
//! 3. `ready` lets the events wait for the bot's ready listeners. Then `write` sends them, and acknowledges the handled ones.
//! 4. `release` tells the owners what the process has, and lets the claim move.
//!
//! Meanwhile, `commands` sends the process's commands to Discord, and `calls` looks after its voice channels.
//! `old_lists` makes the members that it requests agree with its waiting events.
//! `held` writes the commands that have waited for the process, unless `waiting` withholds them.
//! `subscribe` also follows a resharding, and `ending` prepares for the end of a supervised process.
//! `extra` serves a client without a claim, `succession` moves the claim to such a client, and `memory` takes a process from
//! one role to the next.
//!
//! In a deploy, the old and the new process each have a session:
//!
//! 1. The new process asks for the claim. In the old session, `life` decides to hand over. `release` waits until the old
//!    process has read its events, tells the owners, and commits the handover.
//! 2. The old process assists: the owners lend it events, so the bot keeps answering. Meanwhile the new session goes
//!    through `subscribe`, `load` and `ready`, and its `calls` ends the old process's voice calls.
//! 3. The new session starts its events, and the owners relieve the old one. `memory` keeps what the old process knows,
//!    in case the new process fails and the claim returns.
//!
//! After a crash:
//!
//! 1. The connection breaks. `release` keeps the claim for a while, because the process may only have lost its
//!    connection. `held` gives unwritten interactions back to the owners, under `--hold-commands`.
//! 2. A new process asks for the claim, or the wait ends. `release` reports the crash to the owners, which still have the
//!    events that `journal` never counted as handled. `waiting` records whether a waiting command may be the cause.
//! 3. The new session loads the guilds, and gets those events again. `interactions` drops the interactions that have
//!    expired.

mod calls;
mod commands;
pub(super) mod ending;
mod extra;
mod feed;
#[cfg(test)]
mod fixtures;
mod held;
mod intents;
mod interactions;
mod journal;
mod knowledge;
mod life;
mod load;
mod memory;
mod old_lists;
mod presence;
mod progress;
mod ready;
mod release;
mod subscribe;
mod subscriptions;
mod succession;
mod waiting;
mod write;

use std::{future::pending, ops::ControlFlow, sync::Arc, time::Duration};

use tokio::{
    sync::mpsc,
    time::{Instant, Interval, MissedTickBehavior, interval},
};

use super::{
    GatewayPort,
    connection::{
        accepted::GatewayConnection, bot_payload::Command, frames::BotDisconnect,
        socket::BotMessage,
    },
    counters::SessionCounter,
    guilds::library::Library,
    supervised::{ClientRole, OwnClient, SharedCommand},
    traffic,
};
use crate::relay::{CommandTarget, Inbox, OwnTicket, Tagged, ToEntry, leave_call};
use apolo_base::log::info;
use apolo_base::model::{GuildId, ShardSet, ShardTotal, when_woken};
use apolo_consensus::lease::Fence;
use apolo_consensus::state::claims::{Claim, ClaimChange, ClaimOrigin, ClaimStatus, Demand};
use apolo_discord::gateway::Intents;
use apolo_shards::backlog::Needs;
use calls::{Calls, is_voice_command};
use commands::{CommandQueues, MemberAnswers, ShownPresence};
use held::SessionCommands;
use intents::IntentFilter;
use interactions::InteractionFilter;
use knowledge::ProcessKnowledge;
use life::{Interruption, Phase, SessionEnd, SessionLife};
use load::Loads;
use old_lists::OldLists;
use progress::{ReadProgress, WrittenEvent};
use release::ClaimReports;
use subscribe::{OldCallServers, awaits_intent};
use subscriptions::Subscriptions;
use waiting::SessionWaiting;
pub(super) use {extra::ExtraClient, life::LEASE_MISSED_MAX, memory::ProcessMemory};

/// How often a session acknowledges events, and checks where its shards are.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The interval while the session is idle. Only a ping can become due then, because every other update wakes the session.
const IDLE_CHECK_EVERY: Duration = Duration::from_millis(500);

/// How many messages of owners are taken before their events are written.
const BURST: usize = 64;

/// How many commands wait until the process has its guilds, or the shards its intents. Its library sends at most 120 a minute.
const BUFFERED_COMMANDS_MAX: usize = 1_024;

const SILENT: BotDisconnect = BotDisconnect::Refused(4000, "the bot has read nothing for a minute");

pub(super) struct BotSession<'a, 'c> {
    connection: &'a mut GatewayConnection<'c>,
    gateway: &'c GatewayPort,
    ticket: &'a OwnTicket,
    claim: Arc<Claim>,
    /// The cluster's shards, and their number.
    set: ShardSet,
    shards: ShardTotal,
    life: SessionLife,
    began: Instant,
    check_interval: Interval,
    is_idle: bool,
    /// Falls when the node loses its lease.
    fence: Fence,
    reports: ClaimReports,
    /// Since when a process with the same address waits.
    shared_since: Option<Instant>,

    inbox: Inbox<ToEntry>,
    subscriptions: Subscriptions,
    /// Whether an owner waits for acknowledgements.
    needs_acknowledgement: bool,
    loads: Loads,
    interactions: InteractionFilter,
    held: SessionCommands,
    waiting: SessionWaiting,
    knowledge: ProcessKnowledge,
    /// Whether the process needs guilds anew, and its library can get them only in a new session.
    needs_new_ready: bool,
    progress: ReadProgress,
    counter: SessionCounter,
    /// The journal's position of the last event that an earlier process has had.
    last_repeat: u64,
    /// The events that were passed on to the extra clients while this process had no connection. The owners' windows bound
    /// their number.
    passed_on: Vec<WrittenEvent>,

    old_calls: OldCallServers,
    commands: CommandQueues,
    members: MemberAnswers,
    presence: ShownPresence,
}

impl<'a, 'c> BotSession<'a, 'c> {
    /// The session of a new claim. `resumed_at` is the sequence number in the process's RESUME.
    pub(super) fn new(
        connection: &'a mut GatewayConnection<'c>,
        ticket: &'a OwnTicket,
        claim: Arc<Claim>,
        resumed_at: Option<u64>,
        memory: ProcessMemory,
    ) -> Self {
        let gateway = connection.gateway;
        let now = Instant::now();
        let state = gateway.relay.state();
        let shards = state.cluster_config().map_or(ShardTotal::ONE, |config| config.total);
        let is_resumed = claim.origin == ClaimOrigin::Resumed;
        let needs = if is_resumed { Needs::List } else { Needs::Guilds };
        let bot_shard = claim.process.bot_shard;
        gateway.supervised.begin(
            &claim.process,
            connection.accepted.start,
            &connection.socket.answers,
        );
        let own_shards = bot_shard.shards(shards);
        let library = Library::of(&claim.process.library);
        let intents =
            IntentFilter::new(claim.process.intents, gateway.relay.state().session_intents());
        let known = memory.into_known(now);
        let calls = if known.is_some() { Calls::none(&claim) } else { Calls::new(&claim) };
        let (sender, inbox) = mpsc::unbounded_channel();
        let commands = CommandQueues::new(gateway.relay.clone(), shards);
        // Without the intent GUILD_MEMBERS, no event would bring an old list up to date. So such a process gets the
        // current members.
        let follows_members = claim.process.intents & Intents::GUILD_MEMBERS.bits() != 0;
        let old_lists =
            if follows_members { OldLists::before_events() } else { OldLists::default() };
        let mut check_interval = interval(CHECK_EVERY);
        check_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut session = Self {
            connection,
            gateway,
            ticket,
            set: state.resharding().live,
            shards,
            life: SessionLife::new(is_resumed || known.is_some(), now),
            began: now,
            check_interval,
            is_idle: false,
            fence: gateway.lease.fence(),
            reports: ClaimReports::default(),
            shared_since: None,
            inbox,
            subscriptions: Subscriptions::new(bot_shard, claim.epoch, own_shards, needs, sender),
            needs_acknowledgement: false,
            loads: Loads::default(),
            interactions: InteractionFilter::new(now, claim.follows_loss),
            held: SessionCommands::default(),
            waiting: SessionWaiting::new(gateway.supervised.crash_scope(&claim.process)),
            knowledge: ProcessKnowledge::new(library, intents, calls),
            needs_new_ready: false,
            progress: ReadProgress::after(resumed_at.unwrap_or_default(), now),
            counter: gateway.counters.of(bot_shard, now),
            last_repeat: 0,
            passed_on: Vec::new(),
            old_calls: OldCallServers::default(),
            members: MemberAnswers::new(commands.clone(), old_lists),
            commands,
            presence: ShownPresence::new(&claim, gateway.presence.as_ref(), &state),
            claim,
        };
        if session.life.is_live() {
            session.interactions.note_earlier_start();
        }
        let has_guilds = known.is_some();
        if let Some(known) = known {
            session.remember(known, now);
        }
        session.follow_predecessor(has_guilds, now);
        session
    }

    /// Serves the process until its claim moves or ends. `None` if the process has to identify again.
    pub(super) async fn run(mut self) -> Result<Option<ProcessMemory>, BotDisconnect> {
        if self.claim.origin == ClaimOrigin::Resumed {
            traffic::began("resumed");
            let bot_shard = self.claim.process.bot_shard;
            info!(%bot_shard, "a process of the bot has resumed its session");
            self.connection.socket.write(self.progress.resumed());
        }
        if self.life.is_live() {
            self.note_guilds();
            std::mem::take(&mut self.connection.commands)
                .into_iter()
                .for_each(|command| self.command(command));
        }
        // After a handover the loop runs again, so that the process can assist.
        loop {
            let interruption = self.deliver().await;
            if let ControlFlow::Break(result) = self.end(interruption).await {
                return Ok((result? == SessionEnd::Displaced).then(|| self.into_memory()));
            }
        }
    }

    async fn deliver(&mut self) -> Interruption {
        let mut changes = self.gateway.relay.claim_changes();
        changes.mark_changed();
        let mut states = self.gateway.relay.state_changes();
        let mut endings = self.gateway.ending.changes();
        let stopped = when_woken(self.connection.accepted.stop.cancelled());
        tokio::pin!(stopped);
        loop {
            // 1. Wait for something to do.
            let gets_members = self.progress.has_room()
                && !matches!(self.life.phase(), Phase::Listing { .. } | Phase::Ready { .. });
            let was_idle = std::mem::take(&mut self.is_idle);
            let mut is_check = false;
            let done = tokio::select! {
                biased;
                () = &mut stopped => Err(Interruption::Disconnected(BotDisconnect::Stopping)),
                _ = changes.changed() => self.follow_claim(),
                _ = self.check_interval.tick() => {
                    is_check = true;
                    self.check_periodically()
                }
                message = self.connection.socket.receive() => message.map(|message| self.take_from_bot(message)).map_err(Interruption::Disconnected),
                Some(command) = shared_command(&mut self.connection.client) => {
                    self.command(match command {
                        SharedCommand::Presence(presence) => Command::Presence(presence),
                        SharedCommand::Voice(guild, frame) => Command::Guild { guild, frame },
                    });
                    Ok(())
                }
                read = self.loads.read() => {
                    read.unwrap_or_else(|shard| self.detach(shard));
                    Ok(())
                }
                Some(message) = self.inbox.recv() => self.take_burst(message),
                Some(chunk) = self.members.chunks.recv(), if gets_members => {
                    self.write_own("GUILD_MEMBERS_CHUNK", &chunk.data);
                    Ok(())
                }
                Some(server) = self.old_calls.servers.recv(), if gets_members => {
                    self.write_own("VOICE_SERVER_UPDATE", &server);
                    Ok(())
                }
                () = self.held.queue.place_freed(), if !self.held.queue.is_empty() => {
                    self.finish_held();
                    Ok(())
                }
                true = self.reports.next(), if !self.reports.is_empty() => Ok(()),
                Ok(()) = states.changed(), if was_idle => Ok(()),
                Ok(()) = endings.changed(), if was_idle => Ok(()),
                () = self.fence.fallen(), if was_idle => Ok(()),
            };
            if was_idle && !is_check {
                self.check_interval.reset_at(self.gateway.relay.beat().next(CHECK_EVERY));
            }
            // 2. Write what may be written.
            if let Err(interruption) = done.and_then(|()| self.write_if_leased(is_check)) {
                return interruption;
            }
        }
    }

    fn take_burst(&mut self, first: Tagged<ToEntry>) -> Result<(), Interruption> {
        self.take(first)?;
        for _ in 1..BURST {
            let Ok(message) = self.inbox.try_recv() else { break };
            self.take(message)?;
        }
        Ok(())
    }

    fn write_if_leased(&mut self, is_check: bool) -> Result<(), Interruption> {
        if self.fence.is_down() {
            // A new lease comes with a state that shows whether the claim was lost in between.
            let fence = self.gateway.lease.fence();
            if fence.is_down() {
                return Ok(());
            }
            self.follow_claim()?;
            self.fence = fence;
        }
        if self.life.awaits_return() {
            return Ok(());
        }
        self.advance_phase()?;
        self.write_unless_overtaken();
        if self.needs_new_ready {
            let bot_shard = self.claim.process.bot_shard;
            let library = &self.claim.process.library;
            info!(%bot_shard, library, "a process of the bot needs its guilds anew, so it has to identify again; its events wait");
            return Err(Interruption::Invalid);
        }
        // A process without guilds has nothing more to read, so its start can end at once.
        self.advance_phase()?;
        if self.life.has_started() {
            self.interactions.note_start(Instant::now);
        }
        // A node's sessions check together, so the answers to their pings wake it once.
        if is_check
            || self.needs_acknowledgement
            || self.loads.awaits_reading()
            || matches!(self.life.phase(), Phase::Ready { .. } | Phase::Loaded { .. })
        {
            self.ping();
        }
        if self.life.is_assisting() && !self.keeps_assisting() {
            return Err(Interruption::Takeover);
        }
        Ok(())
    }

    fn write_unless_overtaken(&mut self) {
        let role = self.role();
        let _turn = role.as_ref().map(ClientRole::take_turn);
        if role.as_ref().is_some_and(ClientRole::is_overtaken) {
            return;
        }
        if let Some(role) = role.as_ref()
            && self.life.has_started()
        {
            role.note_ready();
        }
        self.write_held();
        self.write_waiting();
    }

    /// The demand of other processes on the claim. Fails if the claim has left this node for good.
    fn demand(&mut self) -> Result<Option<Demand>, Interruption> {
        let state = self.gateway.relay.state();
        let own = state.claims().of(self.claim.process.bot_shard);
        let own = own.filter(|own| own.epoch == self.claim.epoch).ok_or(Interruption::ClaimLost)?;
        let awaits_return = own.status == ClaimStatus::Lost;
        if awaits_return || self.life.awaits_return() {
            self.refuse_return_if_ending()?;
        }
        if self.life.follow_loss(awaits_return) {
            // The node has returned, and interactions may be about to expire at the owners. So the check that subscribes
            // again runs at once.
            self.check_interval.reset_immediately();
        }
        if awaits_return {
            return Ok(None);
        }
        if !own.is_at_its_node() {
            return Err(Interruption::ClaimLost);
        }
        let demand = state.claims().demand(own);
        // A successor would fail its trial if it handed over to a new process of the old node, such as that of a deploy.
        // So that process waits for as long as the successor works.
        if demand == Some(Demand::Takeover) && !self.is_hung() && state.may_successor_keep(own) {
            return Ok(None);
        }
        Ok(demand)
    }

    fn follow_claim(&mut self) -> Result<(), Interruption> {
        if self.life.is_assisting() {
            let waits = self.gateway.relay.claims().waiter(self.ticket.ticket).is_some();
            return if waits { Ok(()) } else { Err(Interruption::ClaimLost) };
        }
        match self.demand()? {
            Some(Demand::Resume(sequence)) => return Err(Interruption::Resume(sequence)),
            Some(Demand::Takeover | Demand::Spares { .. })
                if self
                    .role()
                    .is_some_and(|role| role.gives_way_among(&self.gateway.relay.claims())) =>
            {
                return Err(Interruption::Outranked);
            }
            Some(Demand::Takeover) => return Err(Interruption::Takeover),
            Some(Demand::Spares { has_same_address: true }) => {
                _ = self.shared_since.get_or_insert_with(Instant::now)
            }
            Some(Demand::Spares { .. }) | None => self.shared_since = None,
        }
        Ok(())
    }

    fn check_periodically(&mut self) -> Result<(), Interruption> {
        self.check_interval.reset_at(self.gateway.relay.beat().next(CHECK_EVERY));
        let now = Instant::now();
        let state = self.gateway.relay.state();
        self.life.follow_lease(!self.fence.is_down(), now)?;
        if self.progress.journal().is_silent(now) {
            return Err(Interruption::Disconnected(SILENT));
        }
        if self.life.awaits_return() {
            return Ok(());
        }
        self.follow_switch(&state);
        // A process can follow a new number of shards only through a resharding's switch. `--new-sessions` changes the
        // number without a switch, so the process has to identify again.
        if state.cluster_config().is_some_and(|config| config.total != self.shards) {
            return Err(Interruption::Invalid);
        }
        self.warn_of_ignored_pings();
        self.follow_wait(now);
        self.subscriptions.starts_later =
            !self.life.has_started() && self.leaves_events_at_owners();
        if !self.life.has_started()
            && self.gateway.relay.backlogs().forbids_repeats()
            && self.has_predecessor()
        {
            self.subscriptions.guard_lent_events();
        }
        self.follow_owners(&state);
        self.progress.set_waiting(!self.is_ready() || self.connection.socket.answers.owes_pong());
        self.acknowledge_progress();
        self.follow_ending();
        self.follow_held(now);
        if self.life.is_assisting() {
            return Ok(());
        }
        // A successor that has kept its claim gives it up once it hangs.
        if self.is_hung() {
            self.follow_claim()?;
        }
        self.follow_work(now);
        self.presence.show(self.claim.process.bot_shard, &state, &self.commands);
        self.old_calls.follow(self.claim.process.bot_shard, &state, &self.gateway.relay);
        if self.reports.is_empty() {
            let is_resumable = state
                .claims()
                .of(self.claim.process.bot_shard)
                .is_some_and(|claim| claim.is_resumable);
            if !is_resumable && self.is_ready() {
                self.report(ClaimChange::Resumable);
            }
            // A second connection from the same address may be this process reconnecting. Only an answer on this
            // connection since then shows that there are two processes.
            if self.shared_since.take_if(|since| self.progress.read_at() > *since).is_some() {
                self.report(ClaimChange::SharesAddress);
            }
            self.report_calls();
        }
        self.is_idle = self.waits_for_nothing(now);
        if self.is_idle {
            self.check_interval.reset_at(self.gateway.relay.beat().next(IDLE_CHECK_EVERY));
        }
        Ok(())
    }

    fn waits_for_nothing(&self, now: Instant) -> bool {
        self.progress.journal().is_idle()
            && self.is_settled(now)
            && self.subscriptions.are_started()
            && self.held.queue.is_empty()
            && self.reports.is_empty()
            && !self.life.is_paused()
            && self.shared_since.is_none()
    }

    /// Whether the process has all its guilds, and gets events.
    fn is_ready(&self) -> bool {
        self.life.has_started() && !self.subscriptions.lacks_guilds()
    }

    fn report(&mut self, change: ClaimChange) {
        self.reports.add(self.ticket.change(change));
    }

    fn report_calls(&mut self) {
        if let Some(change) = self.knowledge.calls_mut().take_unreported() {
            self.report(change);
        }
    }

    fn take_from_bot(&mut self, message: BotMessage) {
        match message {
            BotMessage::Pong(payload) => self.pong(&payload),
            BotMessage::Command(command) => self.command(command),
        }
    }

    fn command(&mut self, command: Command) {
        let is_voice = matches!(&command, Command::Guild { frame, .. } if is_voice_command(frame));
        match command {
            // The presence and the voice channels belong to the successor now.
            Command::Presence(it) if self.life.is_assisting() => {
                self.presence = ShownPresence::of(it)
            }
            _ if is_voice && self.life.is_assisting() => {}
            // An earlier process's calls must end before this process joins one. Only the guilds show those calls, so
            // voice commands wait until the guilds are loaded.
            _ if is_voice
                && !self.life.is_live()
                && self.connection.commands.len() < BUFFERED_COMMANDS_MAX =>
            {
                self.connection.commands.push(command);
            }
            _ if awaits_intent(self.gateway, &self.claim.process, &command)
                && self.connection.commands.len() < BUFFERED_COMMANDS_MAX =>
            {
                self.connection.commands.push(command);
            }
            Command::Presence(presence) => {
                self.presence = ShownPresence::of(presence);
                self.presence.show(
                    self.claim.process.bot_shard,
                    &self.gateway.relay.state(),
                    &self.commands,
                );
            }
            Command::Guild { guild, frame } if is_voice => {
                if self.knowledge.calls_mut().command(guild, &frame, Instant::now()) == Some(true) {
                    self.commands.send(CommandTarget::Call(guild), leave_call(guild));
                }
                self.commands.ask(CommandTarget::Call(guild), frame);
            }
            Command::Guild { guild, frame } => self.members.request(guild, frame),
            Command::Guilds { op, guilds } => self.commands.ask_for_guilds(op, guilds),
        }
    }

    fn leave_stray_call(&self, guild: GuildId) {
        info!(%guild, "the bot leaves a voice channel, because the process that joined it has ended or handed over");
        self.commands.send(CommandTarget::Call(guild), leave_call(guild));
    }
}

async fn shared_command(client: &mut Option<OwnClient>) -> Option<SharedCommand> {
    let Some(client) = client else { return pending().await };
    client.commands.recv().await
}
