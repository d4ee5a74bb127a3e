//! Gives all clients of one start the bot's events, through the one that has the claim.
//!
//! A bot may log in several times, for example for a dashboard. Of the clients whose bot shards overlap, `choice` names
//! the **main client**, which gets the claim. The others are **extra clients**, to which its session passes each event.
//!
//! - A client that logs in within a minute after the first one also gets the events that it has missed (`updates.rs`).
//! - The claim moves without a gap. An extra client steps up only after it has written all updates, and from then on the
//!   main client writes nothing (`table`).
//! - A known manager's new child is no second client. It takes over as in a deploy.

mod choice;
mod table;
#[cfg(test)]
mod tests;
mod updates;

pub(in crate::proxy) use {
    choice::{ClientOrigin, Departure},
    table::Handover,
    updates::{SharedCommand, SharedUpdate, UpdateContent},
};

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard},
    time::Duration,
};

use tokio::{sync::mpsc, time::Instant};

use super::{BotStart, PingAnswers, StartId, SupervisedConnections};
use apolo_base::log::warn;
use apolo_base::model::{GuildId, SessionId, Unpoisoned as _};
use apolo_consensus::state::claims::{BotProcess, ClaimRequest, Claims};
use choice::{ClientId, Role, Stage};
use table::{Client, ClientLink, ClientTable, Login, LoginDoubt};

/// How many commands of extra clients wait for a session. A library sends at most 120 a minute.
const COMMANDS_MAX: usize = 128;

/// A connection's part among the clients of its start. It ends when this is dropped, or the connection closes.
#[derive(Debug)]
pub(in crate::proxy) struct OwnClient {
    pub(crate) role: ClientRole,
    pub(crate) commands: mpsc::Receiver<SharedCommand>,
    /// The events that other clients have got before its login.
    pub(crate) missed: VecDeque<SharedUpdate>,
    /// The updates that sessions pass on. The channel needs no bound, because an extra client empties it at once into a
    /// bounded queue.
    pub(crate) updates: mpsc::UnboundedReceiver<SharedUpdate>,
}

/// Reads and changes the role of one client.
#[derive(Clone, Debug)]
pub(in crate::proxy) struct ClientRole {
    all: Arc<StartClients>,
    id: ClientId,
    process: Arc<BotProcess>,
}

#[derive(Debug, Default)]
pub(super) struct StartClients {
    table: Mutex<ClientTable>,
    /// A client that stepped up while a session writes events would miss some. So a session holds the read lock while it
    /// writes, and stepping up takes the write lock.
    turn: RwLock<()>,
}

impl SupervisedConnections {
    /// Adds a client, as an extra one until it steps up. `None` if its start has ended. Under `--backlog-time 0`,
    /// `has_backlog` is false, and the client gets no events from before its login.
    pub(in crate::proxy) fn add_client(
        &self,
        (start, origin): (StartId, ClientOrigin),
        process: &BotProcess,
        answers: &PingAnswers,
        has_backlog: bool,
    ) -> Option<OwnClient> {
        let all = Arc::clone(&self.starts().iter().find(|known| known.id == start)?.clients);
        let (command_sender, commands) = mpsc::channel(COMMANDS_MAX);
        let (update_sender, updates) = mpsc::unbounded_channel();
        let link = ClientLink {
            answers: answers.clone(),
            commands: command_sender,
            updates: update_sender,
        };
        let Login { id, mut missed, doubt } =
            all.table().add(origin, process, link, Instant::now());
        let bot_shard = process.bot_shard;
        match doubt {
            _ if !has_backlog => missed.clear(),
            Some(LoginDoubt::Alike) => {
                warn!(%bot_shard, "a client of the bot looks like an earlier one, so it does not get that one's events; if it needs them, let it log in first");
            }
            Some(LoginDoubt::Late) => {
                warn!(%bot_shard, "a client of the bot has logged in long after the first one, so it does not get all earlier events; if it needs them, let it log in first");
            }
            None => {}
        }
        let role = ClientRole { all, id, process: Arc::new(process.clone()) };
        Some(OwnClient { role, commands, missed: missed.into(), updates })
    }

    /// Passes an update on to the other clients of a start.
    ///
    /// In a deploy, the old process may get an event that the new start has kept for its later clients. The event would
    /// then be handled twice, so the other starts leave it out of their kept events.
    pub(in crate::proxy) fn share(&self, from: &ClientRole, update: &SharedUpdate) {
        from.share(update);
        let UpdateContent::Event(event) = &update.content else { return };
        if self.starts.lock().unpoisoned().iter().filter(|start| start.strong_count() > 0).count()
            < 2
        {
            return;
        }
        for start in self.starts().iter().filter(|start| !Arc::ptr_eq(&start.clients, &from.all)) {
            start.clients.table().recent.leave_out(update.shard, event.position);
        }
    }

    /// The intents of each extra client. The claims do not show them.
    pub fn extra_intents(&self) -> Vec<u64> {
        let of_start = |table: &ClientTable| -> Vec<_> {
            let extra = table
                .all()
                .filter(|client| client.facts.role == Role::Extra && client.facts.is_open());
            extra.map(|client| client.facts.intents).collect()
        };
        self.starts().iter().flat_map(|start| of_start(&start.clients.fresh())).collect()
    }
}

/// What the supervisor needs to know.
impl BotStart {
    /// Whether another client carries on for the one that had this session.
    pub fn can_do_without(&self, session: &SessionId) -> bool {
        let table = self.clients.fresh();
        let last = table.all().rfind(|client| client.session == *session);
        last.is_some_and(|client| table.can_do_without(client.facts.id))
    }

    /// Whether the client with this session has ended it.
    pub fn has_logged_out(&self, session: &SessionId) -> bool {
        let table = self.clients.fresh();
        let last = table.all().rfind(|client| client.session == *session);
        last.is_some_and(|client| matches!(client.facts.stage, Stage::Left(_, Departure::Logout)))
    }

    /// Whether the client with this session has taken the claim from another, and has crashed. It may be the bot itself,
    /// and the other only a logger.
    pub fn has_lost_better_client(&self, session: &SessionId) -> bool {
        let table = self.clients.fresh();
        let last = table.all().rfind(|client| client.session == *session);
        last.is_some_and(|client| client.facts.has_crashed && client.facts.displaced.is_some())
    }

    /// Whether any client is connected.
    pub fn has_client(&self) -> bool {
        self.clients.fresh().all().any(|client| client.facts.is_open())
    }

    /// Whether an extra client is about to ask for a claim that no other one has.
    pub fn has_successor(&self) -> bool {
        let table = self.clients.fresh();
        let mut extra =
            table.all().filter(|client| client.facts.role == Role::Extra && client.facts.is_open());
        extra.any(|client| {
            table.open_others(client.facts.id).all(|other| other.facts.role == Role::Extra)
        })
    }

    /// Whether an extra client that may be the bot itself is still starting, or has been ready for less than `trial`.
    pub fn has_untried_client(&self, trial: Duration, now: Instant) -> bool {
        let table = self.clients.fresh();
        let is_untried = |client: &Client| match client.facts.stage {
            Stage::Starting => true,
            Stage::Ready(at) => now < at + trial,
            Stage::Left(..) => false,
        };
        let may_be_the_bot = |own: &Client| {
            let mut mains = table.rival_mains(own.facts.id);
            own.facts.is_early
                && mains.any(|main| main.facts.intent_count() < own.facts.intent_count())
        };
        table.all().any(|client| {
            client.facts.role == Role::Extra && is_untried(client) && may_be_the_bot(client)
        })
    }
}

impl OwnClient {
    /// Makes this client the main client, if it is chosen and no update waits for it. `has_ready` says whether the client
    /// has been served as an extra client.
    pub(in crate::proxy) fn step_up(&self, has_ready: bool) -> bool {
        self.missed.is_empty() && self.take_over(has_ready)
    }

    /// Like `step_up`, at the client's login. If the claim has returned to a deploy's old process, no session of this
    /// start can be continued, and an extra client would get its guilds twice. So the client then steps up although it
    /// has missed events, and its own session writes those.
    pub(in crate::proxy) fn step_up_at_login(&self, claims: &Claims) {
        let is_returned = {
            let table = self.role.all.table();
            let mut granted = claims.granted().map(|claim| &claim.process);
            granted.any(|process| {
                process.bot_shard.excludes(self.role.process.bot_shard)
                    && table.all().all(|client| client.session != process.session)
            })
        };
        let begins_anew = is_returned && !self.role.has_rival();
        if begins_anew {
            self.role.all.table().forget_kept_claims(self.role.id);
        }
        if begins_anew || self.missed.is_empty() {
            self.take_over(false);
        }
    }

    fn take_over(&self, has_ready: bool) -> bool {
        let ClientRole { all, id, .. } = &self.role;
        let _turn = all.turn.write().unwrap_or_else(PoisonError::into_inner);
        self.updates.is_empty() && all.table().step_up(*id, has_ready, Instant::now())
    }
}

impl Drop for OwnClient {
    fn drop(&mut self) {
        self.role.leave(Departure::Break);
    }
}

/// The roles.
impl ClientRole {
    pub(in crate::proxy) fn process(&self) -> &BotProcess {
        &self.process
    }

    /// Whether this client should have the claim.
    pub(in crate::proxy) fn is_chosen(&self) -> bool {
        self.all.table().is_chosen(self.id, Instant::now())
    }

    pub(in crate::proxy) fn is_extra(&self) -> bool {
        self.role() == Some(Role::Extra)
    }

    /// Whether another client has stepped up, so that this one must write no more events.
    pub(in crate::proxy) fn is_overtaken(&self) -> bool {
        self.role() != Some(Role::Main)
    }

    /// Whether another open client that overlaps with this one has the claim, or asks for it.
    pub(in crate::proxy) fn has_rival(&self) -> bool {
        self.all.fresh().rival_mains(self.id).next().is_some()
    }

    /// Whether no overlapping client, open or remembered, has more intents than this one.
    pub(in crate::proxy) fn has_most_intents(&self) -> bool {
        let own = self.process.intents.count_ones();
        self.all.table().others(self.id).all(|other| other.facts.intent_count() <= own)
    }

    /// Makes an overtaken client an extra one. Returns whether it is one.
    pub(in crate::proxy) fn gives_way(&self) -> bool {
        self.gives_way_to(|_| true)
    }

    /// Like `gives_way`, for a client that has asked for the claim. A free claim would return to the displaced process,
    /// so this client stays until the other client has asked too.
    pub(in crate::proxy) fn gives_way_among(&self, claims: &Claims) -> bool {
        self.gives_way_to(|other| has_asked(other, claims))
    }

    fn gives_way_to(&self, counts: impl Fn(&Client) -> bool) -> bool {
        let mut table = self.all.table();
        if let Some(Role::Yielding(to)) = table.client(self.id).map(|client| client.facts.role)
            && table.client(to).is_some_and(counts)
        {
            table.change(self.id, |client| client.facts.role = Role::Extra);
        }
        table.client(self.id).is_some_and(|client| client.facts.role == Role::Extra)
    }

    pub(in crate::proxy) fn note_resume(&self) {
        self.all.table().resume(self.id, Instant::now());
    }

    pub(in crate::proxy) fn note_ready(&self) {
        self.all.table().note_ready(self.id, Instant::now());
    }

    pub(in crate::proxy) fn note_guilds(&self) {
        self.all.table().change(self.id, |client| client.has_guilds = true);
    }

    /// Whether the owners have listed the guilds for a client, and so have them.
    pub(in crate::proxy) fn are_guilds_listed(&self) -> bool {
        self.all.table().others(self.id).any(|other| other.has_guilds)
    }

    /// Whether a session can send commands for this client.
    pub(in crate::proxy) fn has_session(&self) -> bool {
        self.all.fresh().rival_mains(self.id).any(|rival| rival.has_guilds)
    }

    fn role(&self) -> Option<Role> {
        self.all.table().client(self.id).map(|client| client.facts.role)
    }
}

/// The end of a main client.
impl ClientRole {
    pub(in crate::proxy) fn leave(&self, departure: Departure) {
        self.all.table().leave(self.id, departure, Instant::now());
    }

    /// Records that the client's connection has ended without a close frame.
    pub(in crate::proxy) fn note_crash(&self) {
        self.all.table().change(self.id, |client| client.facts.has_crashed = true);
    }

    /// Whether an extra client waits for this one's events.
    pub(in crate::proxy) fn has_extra(&self) -> bool {
        self.all.fresh().open_others(self.id).any(|other| other.facts.role == Role::Extra)
    }

    /// Whether the claim must wait for another client of the start, which has not asked for it yet.
    pub(in crate::proxy) fn awaits_successor(&self, claims: &Claims) -> bool {
        let table = self.all.fresh();
        table.can_do_without(self.id)
            && !table.open_others(self.id).any(|other| has_asked(other, claims))
    }

    /// Whether the successor has got all events that this client has passed on.
    pub(in crate::proxy) fn is_covered(&self) -> bool {
        self.all.table().client(self.id).is_some_and(|client| client.is_covered)
    }

    pub(in crate::proxy) fn hand_over(&self, handover: Handover) {
        self.all.table().change(self.id, |client| client.handover = Some(handover));
    }

    pub(in crate::proxy) fn take_handover(&self) -> Option<Handover> {
        self.all.table().take_handover(self.id)
    }
}

/// Events and commands.
impl ClientRole {
    /// Keeps other clients from stepping up until the result is dropped.
    pub(in crate::proxy) fn take_turn(&self) -> RwLockReadGuard<'_, ()> {
        self.all.turn.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn share(&self, update: &SharedUpdate) {
        self.all.table().share(self.id, update, Instant::now());
    }

    /// Returns whether a session has taken the command.
    pub(in crate::proxy) fn pass_on(&self, command: &SharedCommand) -> bool {
        let is_meant = |client: &&Client| match command {
            SharedCommand::Presence(_) => true,
            SharedCommand::Voice(guild, _) => client.facts.bot_shard.has(*guild),
        };
        let table = self.all.table();
        let meant = table.rival_mains(self.id).filter(is_meant);
        meant.filter(|client| client.link.commands.try_send(command.clone()).is_ok()).count() > 0
    }

    /// Records the command with which this extra client has joined a call. `None` if it has left it.
    pub(in crate::proxy) fn note_call(&self, guild: GuildId, join: Option<String>) {
        self.all.table().change(self.id, |client| {
            client.calls.remove(&guild);
            client.calls.extend(join.map(|frame| (guild, frame)));
        });
    }

    /// The calls in this bot shard that open clients have joined as extra clients, each with its voice command. These
    /// calls must not end with the session that has sent their commands.
    pub(in crate::proxy) fn lasting_calls(&self) -> BTreeMap<GuildId, String> {
        let table = self.all.fresh();
        let calls =
            table.all().filter(|client| client.facts.is_open()).flat_map(|client| &client.calls);
        let own = calls.filter(|(guild, _)| self.process.bot_shard.has(**guild));
        own.map(|(guild, frame)| (*guild, frame.clone())).collect()
    }

    /// Like `lasting_calls`, for a client that has stepped up. Its session looks after the client's own calls from
    /// now on, so the table forgets those.
    pub(in crate::proxy) fn take_calls(&self) -> BTreeMap<GuildId, String> {
        let calls = self.lasting_calls();
        self.all.table().change(self.id, |client| client.calls.clear());
        calls
    }
}

impl StartClients {
    fn table(&self) -> MutexGuard<'_, ClientTable> {
        self.table.lock().unpoisoned()
    }

    /// The table, with the connections that have just closed.
    fn fresh(&self) -> MutexGuard<'_, ClientTable> {
        let mut table = self.table();
        table.refresh(Instant::now());
        table
    }
}

fn has_asked(client: &Client, claims: &Claims) -> bool {
    let waiting = claims.waiting().iter().filter(|claim| claim.request != ClaimRequest::Guilds);
    let mut all =
        waiting.map(|claim| &claim.process).chain(claims.granted().map(|claim| &claim.process));
    all.any(|process| process.session == client.session)
}
