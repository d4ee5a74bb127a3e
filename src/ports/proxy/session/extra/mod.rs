//! Serves an extra client: a connection that has no claim, because another client of its start has the claim.
//!
//! A second session at Discord would spend an identify, and would handle events twice in a deploy. So an extra client
//! shares the main client's events. The client gets READY and the newest guilds. Once ready, it gets the events that it
//! has missed, and then each event that the sessions of its start write. An extra client acknowledges nothing, and delays
//! no session.

mod queue;

use std::{
    collections::{BTreeSet, VecDeque},
    future::pending,
};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{
    BUFFERED_COMMANDS_MAX, CHECK_EVERY, SILENT,
    calls::{Calls, is_voice_command, joins_call},
    commands::{CommandQueues, MemberAnswers, ShownPresence},
    feed::ShardFeed,
    intents::IntentFilter,
    knowledge::{Effect, ProcessKnowledge},
    life::{SessionLife, WaitFacts},
    load::{BATCH, NO_READY},
    memory::{KnownProcess, ProcessMemory},
    old_lists::OldLists,
    progress::ReadProgress,
    subscribe::awaits_intent,
};
use crate::proxy::{
    connection::{
        accepted::GatewayConnection, bot_payload::Command, frames::BotDisconnect,
        socket::BotMessage,
    },
    guilds::{
        library::Library,
        ready::{Ready, unavailable},
    },
    supervised::{OwnClient, SharedCommand, SharedUpdate, UpdateContent},
};
use crate::relay::count_dropped_command;
use apolo_base::log::{info, warn};
use apolo_base::model::{
    BotShard, GuildId, Sequence, ShardId, ShardTotal, Unpoisoned as _, shard_for_guild,
};
use apolo_discord::gateway::EventName;
use apolo_shards::backlog::{Needs, WaitingEvent};
use apolo_shards::bot::{Event, guild_of};
use apolo_shards::held::with_interaction;
use queue::{NextUpdate, UpdateQueue};

pub(in crate::proxy) struct ExtraClient<'a, 'c> {
    connection: &'a mut GatewayConnection<'c>,
    client: &'a mut OwnClient,
    known: KnownProcess,
    /// The journal's position of READY, once that is written.
    ready_at: Option<u64>,
    /// The guilds to write before the next event, shard by shard.
    unread: VecDeque<GuildId>,
    reading: Option<BoxFuture<'static, OwnerAnswer>>,
    /// The guilds that the owners did not have yet.
    unavailable: BTreeSet<GuildId>,
    queue: UpdateQueue,
    /// Only its wait for the ready listeners is used.
    wait: SessionLife,
    has_joined_call: bool,
    /// Whether the client needs guilds anew, and its library can get them only in a new session.
    needs_new_ready: bool,
    commands: CommandQueues,
    members: MemberAnswers,
}

enum OwnerAnswer {
    Ready(String),
    /// The data of the first unread guilds. It is empty if the owner has not answered.
    Guilds(Vec<Option<String>>),
}

impl<'a, 'c> ExtraClient<'a, 'c> {
    pub(in crate::proxy) fn new(
        connection: &'a mut GatewayConnection<'c>,
        client: &'a mut OwnClient,
        memory: ProcessMemory,
    ) -> Self {
        let relay = &connection.gateway.relay;
        let process = client.role.process();
        let now = Instant::now();
        let intents = IntentFilter::new(process.intents, relay.state().session_intents());
        let mut knowledge =
            ProcessKnowledge::new(Library::of(&process.library), intents, Calls::of_others());
        let known = memory.into_known(now);
        let is_unstarted = known.as_ref().is_none_or(|known| known.is_unstarted);
        let (ready_at, progress, presence, feeds) = match known {
            Some(known) => {
                knowledge.take_guilds_of(known.knowledge);
                (Some(0), known.progress, known.presence, known.feeds)
            }
            None => (None, ReadProgress::after(0, now), None, Default::default()),
        };
        let shards = connection.gateway.shards().unwrap_or(ShardTotal::ONE);
        let mut unread: Vec<_> =
            if intents.gets_guilds() { knowledge.awaited().collect() } else { Vec::new() };
        unread.sort_by_key(|guild| shard_for_guild(*guild, shards));
        let commands = CommandQueues::new(relay.clone(), shards);
        let queue = UpdateQueue::new(std::mem::take(&mut client.missed).into());
        Self {
            connection,
            client,
            known: KnownProcess { progress, knowledge, presence, feeds, is_unstarted },
            ready_at,
            unread: unread.into(),
            reading: None,
            unavailable: BTreeSet::new(),
            queue,
            wait: SessionLife::new(true, now),
            has_joined_call: false,
            needs_new_ready: false,
            members: MemberAnswers::new(commands.clone(), OldLists::default()),
            commands,
        }
    }

    /// Serves the client until it has become the main one.
    pub(in crate::proxy) async fn run(mut self) -> Result<ProcessMemory, BotDisconnect> {
        let process = self.client.role.process();
        let bot_shard = process.bot_shard;
        let library = process.library.as_str();
        info!(%bot_shard, library, "the bot has logged in more than once, so this client gets the events of another");
        let mut check_interval = interval(CHECK_EVERY);
        check_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let gets_members = self.known.progress.has_room() && self.has_read_ready();
            let reading = self.reading.as_mut();
            tokio::select! {
                biased;
                () = self.connection.accepted.stop.cancelled() => return Err(BotDisconnect::Stopping),
                _ = check_interval.tick() => if self.check_periodically(Instant::now())? {
                    break;
                },
                message = self.connection.socket.receive() => match message? {
                    BotMessage::Pong(payload) => {
                        self.connection.socket.answers.ponged();
                        self.known.progress.pong(&payload, Instant::now());
                    }
                    BotMessage::Command(command) => self.command(command),
                },
                answer = async { match reading { Some(it) => it.await, None => pending().await } } => {
                    self.take_answer(answer)?;
                }
                Some(chunk) = self.members.chunks.recv(), if gets_members => {
                    self.write("GUILD_MEMBERS_CHUNK", &chunk.data);
                }
                Some(update) = self.client.updates.recv() => self.take_update(update)?,
            }
            self.write_waiting();
            if self.needs_new_ready {
                return Err(BotDisconnect::Refused(4009, "the client needs its guilds anew"));
            }
        }
        info!(%bot_shard, "the bot's main client has gone or has fewer intents, so this one takes over");
        Ok(self
            .ready_at
            .map_or(ProcessMemory::Empty, |_| ProcessMemory::Known(Box::new(self.known))))
    }

    /// Returns whether the client has become the main one.
    fn check_periodically(&mut self, now: Instant) -> Result<bool, BotDisconnect> {
        let gateway = self.connection.gateway;
        let role = self.client.role.clone();
        let state = gateway.relay.state();
        let process = role.process();
        if self.known.progress.journal().is_silent(now) {
            return Err(SILENT);
        }
        self.ping();
        self.known
            .knowledge
            .set_intents(IntentFilter::new(process.intents, state.session_intents()));
        std::mem::take(&mut self.connection.commands)
            .into_iter()
            .for_each(|command| self.command(command));
        if self.ready_at.is_none()
            && self.reading.is_none()
            && gateway.can_serve(process).map_err(|error| self.connection.refused(error))?
            && role.are_guilds_listed()
            && gateway.reaches_discord()
        {
            self.reading = Some(gateway.relay.clone().any_ready().map(OwnerAnswer::Ready).boxed());
        }
        self.follow_wait(now);
        // The claim is kept for a few seconds for a main client that has left. That client can't come back while the node
        // has no lease, or while the process of both clients is blocked. So this client does not step up in either case.
        let is_next = role.is_chosen()
            && gateway.lease.holds()
            && !gateway.supervised.is_barred(process.bot_shard, self.connection.accepted.start)
            && (!role.has_rival() || self.connection.may_displace(process));
        self.known.progress.set_waiting(is_next || self.known.is_unstarted);
        let has_guilds = self.unread.is_empty() && self.has_read_ready();
        let has_all = match self.ready_at {
            Some(_) => has_guilds && self.queue.is_empty(),
            None => self.queue.delayed().next().is_none(),
        };
        Ok(is_next
            && has_all
            && !self.known.progress.journal().is_stalled(now)
            && self.client.step_up(self.ready_at.is_some()))
    }

    /// Lets the events wait for the client's ready listeners, by the rules of a session.
    fn follow_wait(&mut self, now: Instant) {
        let gateway = self.connection.gateway;
        let is_starting = self.connection.socket.is_starting;
        let has_guilds = self.unread.is_empty() && self.has_read_ready();
        if self.known.is_unstarted && !self.wait.awaits_ready() {
            if !has_guilds {
                *gateway.loading_at.lock().unpoisoned() = Some(now);
                return;
            }
            self.wait.read_guilds(is_starting && !gateway.relay.backlogs().time().is_zero(), now);
        }
        if self.wait.awaits_ready() {
            let facts = WaitFacts {
                is_starting,
                is_unknown: false,
                loading_at: *gateway.loading_at.lock().unpoisoned(),
                is_stalled: self.known.progress.journal().is_stalled(now),
                needs_events: self.needs_events(),
                awaits_members: false,
            };
            self.wait.follow_wait(facts, now);
        }
        self.known.is_unstarted = self.wait.awaits_ready();
        if has_guilds && !self.known.is_unstarted {
            self.client.role.note_ready();
        }
    }

    /// Whether the client waits for something that comes among the events.
    fn needs_events(&self) -> bool {
        let wants_members = self.commands.has_asked_for_members();
        let is_needed = |event: &WaitingEvent| match event.name.as_str() {
            "GUILD_MEMBERS_CHUNK" | "RATE_LIMITED" => wants_members,
            "GUILD_CREATE" => event.guild.is_some_and(|guild| self.unavailable.contains(&guild)),
            _ => false,
        };
        self.has_joined_call
            || self.commands.has_asked_for_more()
            || wants_members && !self.client.role.has_session()
            || self.queue.delayed().any(is_needed)
    }

    fn command(&mut self, command: Command) {
        let gateway = self.connection.gateway;
        let role = &self.client.role;
        // A presence or a call waits while no session could send it.
        let is_voice = matches!(&command, Command::Guild { frame, .. } if is_voice_command(frame));
        let needs_session = is_voice || matches!(command, Command::Presence(_));
        let waits = awaits_intent(gateway, role.process(), &command)
            || needs_session && !role.has_session();
        self.has_joined_call |= is_voice;
        match command {
            _ if waits && self.connection.commands.len() < BUFFERED_COMMANDS_MAX => {
                self.connection.commands.push(command);
            }
            Command::Presence(presence) => {
                role.pass_on(&SharedCommand::Presence(presence.clone()));
                self.known.presence = Some(ShownPresence::of(presence));
            }
            Command::Guild { guild, frame } if is_voice => {
                role.note_call(guild, joins_call(&frame).then(|| frame.clone()));
                if !role.pass_on(&SharedCommand::Voice(guild, frame)) {
                    let shard = shard_for_guild(guild, gateway.shards().unwrap_or(ShardTotal::ONE));
                    count_dropped_command(shard, "no other client of the bot has its guild");
                }
            }
            Command::Guild { guild, frame } => self.members.request(guild, frame),
            Command::Guilds { op, guilds } => self.commands.ask_for_guilds(op, guilds),
        }
    }

    fn take_answer(&mut self, answer: OwnerAnswer) -> Result<(), BotDisconnect> {
        self.reading = None;
        match answer {
            OwnerAnswer::Ready(discords) => self.write_ready(discords)?,
            OwnerAnswer::Guilds(all) => {
                let guilds: Vec<_> =
                    self.unread.drain(..all.len().min(self.unread.len())).collect();
                for (guild, data) in guilds.into_iter().zip(all) {
                    if data.is_none() {
                        self.unavailable.insert(guild);
                        if !self.known.knowledge.library().tells_outages_apart() {
                            continue;
                        }
                    }
                    let data = data.unwrap_or_else(|| unavailable(guild).to_string());
                    let effects = self.known.knowledge.guild(guild, data);
                    self.apply(effects);
                }
            }
        }
        self.ping();
        Ok(())
    }

    fn write_ready(&mut self, discords: String) -> Result<(), BotDisconnect> {
        let state = self.connection.gateway.relay.state();
        let process = self.client.role.process();
        let counted =
            state.guild_counts().values().flat_map(|guild| guild.guilds()).map(|guild| guild.guild);
        let guilds: Vec<_> = counted.filter(|guild| process.bot_shard.has(*guild)).collect();
        let ready = Ready::of(process, &self.connection.accepted.url, discords);
        let knowledge = &mut self.known.knowledge;
        knowledge.set_bot(ready.bot().unwrap_or_default());
        guilds.iter().for_each(|guild| knowledge.await_guild(*guild));
        if knowledge.gets_guilds() {
            self.unread.extend(guilds.iter());
        }
        self.write("READY", &ready.naming(guilds).ok_or(NO_READY)?);
        self.ready_at = Some(self.known.progress.journal().position());
        Ok(())
    }

    fn take_update(&mut self, update: SharedUpdate) -> Result<(), BotDisconnect> {
        let now = Instant::now();
        if self.queue.push(update, self.known.is_unstarted, now) {
            return Ok(());
        }
        let bot_shard = self.client.role.process().bot_shard;
        warn!(%bot_shard, "an extra client of the bot has left 16 MiB of events unread, so it loses them and has to identify again");
        self.connection.gateway.supervised.note_overflow(now);
        Err(BotDisconnect::Refused(4009, "the client reads its events too slowly"))
    }

    /// Whether guilds may be written. If guilds arrive together with READY, discord.js reports that the bot has joined
    /// them.
    fn has_read_ready(&self) -> bool {
        self.ready_at.is_some_and(|at| self.known.progress.journal().has_read(at))
    }

    fn write_waiting(&mut self) {
        while self.has_read_ready()
            && !self.needs_new_ready
            && self.reading.is_none()
            && self.known.progress.has_room()
        {
            if !self.unread.is_empty() {
                return self.ask_for_guilds();
            }
            let Some(next) = self.queue.pop(self.known.is_unstarted, Instant::now()) else {
                return;
            };
            self.write_update(next);
        }
    }

    fn ask_for_guilds(&mut self) {
        if !self.known.progress.has_room_for_guilds() {
            return;
        }
        let relay = self.connection.gateway.relay.clone();
        let state = relay.state();
        let intents = self.client.role.process().intents;
        let key_of = |guild: &GuildId| state.key_for_command(*guild, false);
        let Some(key) = self.unread.front().and_then(key_of) else { return };
        let batch = self.unread.iter().take(BATCH).take_while(|guild| key_of(guild) == Some(key));
        let batch = batch.map(|guild| (*guild, Sequence(u64::MAX))).collect();
        let with_members = self.known.knowledge.library().gets_members(intents);
        let reading = async move {
            let read = relay.guilds(key, batch, with_members).await;
            if read.is_none() {
                sleep(CHECK_EVERY).await;
            }
            OwnerAnswer::Guilds(read.unwrap_or_default())
        };
        self.reading = Some(reading.boxed());
    }

    fn write_update(&mut self, NextUpdate { update, is_missed }: NextUpdate) {
        let SharedUpdate { source, shard, shards, content } = update;
        let own = self.client.role.process().bot_shard;
        let knowledge = &mut self.known.knowledge;
        match content {
            UpdateContent::Event(event) => {
                let feed = self.known.feeds.entry((source, shards, shard));
                let feed = feed.or_insert_with(|| ShardFeed::new(Needs::Nothing));
                let name = event.name.as_str();
                let is_own = name == "READY"
                    || BotShard::of_event(own.total, event.guild, (shard, shards)) == own;
                let is_foreign_answer =
                    name == "GUILD_MEMBERS_CHUNK" && !self.commands.has_asked_for_members();
                let is_known_guild = is_missed
                    && name == "GUILD_CREATE"
                    && event.guild.is_some_and(|guild| knowledge.is_available(guild));
                let is_new = feed.write(event.position, event.is_early);
                if !is_new || !is_own || is_foreign_answer || is_known_guild {
                    return;
                }
                let payload = Event::undecoded(event.name.clone(), event.raw.clone());
                let data = payload.data().unwrap_or("null");
                let prepared = knowledge.event(shard, shards, &event, data, Instant::now());
                self.apply(prepared.before);
                if let Some(data) = prepared.data {
                    self.write(name, &data);
                }
                self.apply(prepared.after);
            }
            UpdateContent::Held(raw) => {
                let guild = guild_of("INTERACTION_CREATE", &raw);
                let event = Event::undecoded(EventName::new("INTERACTION_CREATE"), raw);
                if BotShard::of_event(own.total, guild, (ShardId(0), ShardTotal::ONE)) == own {
                    self.write(event.name(), event.data().unwrap_or("null"));
                }
            }
            UpdateContent::Guilds { guilds, is_anew } => {
                let lacks = |guild: &&GuildId| is_anew || !knowledge.is_available(**guild);
                let wanted =
                    guilds.iter().filter(|guild| own.has(**guild) && knowledge.gets_guilds());
                self.unread.extend(wanted.filter(lacks));
                if is_anew {
                    let others: Vec<_> =
                        knowledge.guilds().filter(|guild| !source.has(*guild)).collect();
                    let leaves = knowledge.keep_guilds(
                        shard,
                        shards,
                        guilds.into_iter().chain(others),
                        true,
                    );
                    self.apply(leaves);
                }
            }
        }
    }

    /// Writes the payloads among the effects. Effects on voice calls are ignored, because the main client's session looks
    /// after the calls.
    fn apply(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Write { name, data } => self.write(name, &data),
                Effect::EndSession => self.needs_new_ready = true,
                Effect::LeaveCall(_) | Effect::JoinCall(..) => {}
            }
        }
    }

    fn write(&mut self, name: &str, data: &str) {
        let may_be_held = name == "INTERACTION_CREATE" && self.connection.gateway.held.is_some();
        let mended = if may_be_held { with_interaction(data) } else { None };
        let data = mended.as_deref().unwrap_or(data);
        self.known.progress.own(name, data, Instant::now()).send(&mut self.connection.socket);
    }

    fn ping(&mut self) {
        if let Some(ping) = self.known.progress.ping(true, Instant::now()) {
            self.connection.socket.ping(ping);
        }
    }
}
