//! The clients of one start, and the changes of their roles. Time is an argument, and sending never waits.

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::mpsc, time::Instant};

use super::{
    choice::{ClientFacts, ClientId, ClientOrigin, Departure, Role, Stage, main_clients},
    updates::{KEPT_FOR, RecentEvents, SharedCommand, SharedUpdate},
};
use crate::proxy::supervised::PingAnswers;
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{Checkpoint, GuildId, SessionId, ShardId, ShardSet};
use apolo_consensus::state::claims::BotProcess;

/// How long a client is remembered after it has left. A manager starts a crashed program again well before that.
const REMEMBERED_FOR: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
pub(super) struct ClientTable {
    clients: BTreeMap<ClientId, Client>,
    last_id: ClientId,
    pub(super) recent: RecentEvents,
    /// Until when a login belongs to the bot's start. `None` before a client is ready.
    early_until: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) facts: ClientFacts,
    pub(super) session: SessionId,
    pub(super) link: ClientLink,
    /// Whether the owners have listed its guilds.
    pub(super) has_guilds: bool,
    /// The voice calls that it has begun as an extra client, each with its last command.
    pub(super) calls: BTreeMap<GuildId, String>,
    /// How far the client's session had come at its end.
    pub(super) handover: Option<Handover>,
    /// Whether a client has taken over that has got all the events which this one has passed on.
    pub(super) is_covered: bool,
    /// The position among the recent events at which it has left.
    left_at: Option<u64>,
}

/// How the table reaches a client's connection.
#[derive(Debug)]
pub(super) struct ClientLink {
    pub(super) answers: PingAnswers,
    pub(super) commands: mpsc::Sender<SharedCommand>,
    pub(super) updates: mpsc::UnboundedSender<SharedUpdate>,
}

/// The last event of each shard that a session has passed on. Its successor continues there, and needs no guilds.
#[derive(Debug)]
pub(in crate::proxy) struct Handover {
    pub(crate) set: ShardSet,
    pub(crate) written: BTreeMap<ShardId, Checkpoint>,
}

/// What a client has missed before its login.
#[derive(Debug)]
pub(super) struct Login {
    pub(super) id: ClientId,
    pub(super) missed: Vec<SharedUpdate>,
    pub(super) doubt: Option<LoginDoubt>,
}

/// Why a client may lack events that it needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LoginDoubt {
    /// The events are withheld, because the new client may run the same handlers as an earlier client that has got them.
    Alike,
    /// The client has logged in so late that the events are no longer kept.
    Late,
}

impl ClientTable {
    /// Adds an extra client.
    pub(super) fn add(
        &mut self,
        origin: ClientOrigin,
        process: &BotProcess,
        link: ClientLink,
        now: Instant,
    ) -> Login {
        self.refresh(now);
        self.last_id.0 += 1;
        let mut facts = ClientFacts {
            id: self.last_id,
            origin,
            bot_shard: process.bot_shard,
            intents: process.intents,
            logged_in_at: now,
            is_early: self.early_until.is_none_or(|until| now < until),
            role: Role::Extra,
            stage: Stage::Starting,
            displaced: None,
            has_crashed: false,
        };
        let login = self.missed_by(&facts);
        let returns_early = self.continued_by(&facts).any(|client| {
            client.facts.is_early && matches!(client.facts.stage, Stage::Left(_, Departure::Break))
        });
        facts.is_early |= returns_early;
        let client = Client {
            facts,
            session: process.session.clone(),
            link,
            has_guilds: false,
            calls: BTreeMap::new(),
            handover: None,
            is_covered: false,
            left_at: None,
        };
        self.clients.insert(facts.id, client);
        login
    }

    /// A client gets the kept events, except for those that it may have handled under an earlier login.
    fn missed_by(&self, new: &ClientFacts) -> Login {
        let after = |earlier: &Client| match earlier.left_at {
            // An extra client has missed the events since it left. A main client's unhandled events come from the owners
            // again, so its next login gets none from here.
            Some(position) if earlier.facts.role != Role::Main => position,
            _ => self.recent.position(),
        };
        let from = self.continued_by(new).map(after).max();
        let since = |position| {
            self.recent.since(position).filter(|update| update.source.excludes(new.bot_shard))
        };
        let passed = since(0).count() - since(from.unwrap_or_default()).count();
        let had_intents = self.continued_by(new).fold(0, |all, client| all | client.facts.intents);
        let unheard =
            since(0).take(passed).filter(|update| update.is_only_for(new.intents, had_intents));
        let missed: Vec<_> = unheard.chain(since(from.unwrap_or_default())).cloned().collect();

        let is_unclear = |client: &Client| match client.facts.stage {
            Stage::Left(_, Departure::Logout) => true,
            Stage::Left(_, Departure::Break) => client.facts.intents != new.intents,
            _ => !new.replaces(&client.facts),
        };
        let mut others = self.clients.values().filter(|other| other.facts.overlaps(new));
        let doubt = if from.is_some() {
            let is_withheld = new.is_early && since(0).count() > missed.len();
            (is_withheld && self.continued_by(new).all(is_unclear)).then_some(LoginDoubt::Alike)
        } else {
            let may_be_the_bot =
                others.all(|other| other.facts.intent_count() <= new.intent_count());
            (may_be_the_bot && self.recent.has_dropped_since(0)).then_some(LoginDoubt::Late)
        };
        Login { id: new.id, missed, doubt }
    }

    fn continued_by<'a>(&'a self, new: &'a ClientFacts) -> impl Iterator<Item = &'a Client> {
        self.clients.values().filter(|client| new.may_continue(&client.facts))
    }

    /// A client has resumed its session, so it has a claim or waits for one. Another may have stepped up meanwhile.
    pub(super) fn resume(&mut self, id: ClientId, now: Instant) {
        let Some(session) = self.client(id).map(|client| client.session.clone()) else { return };
        let earlier =
            self.others(id).filter(|other| other.session == session).map(|other| other.facts.id);
        for earlier in earlier.collect::<Vec<_>>() {
            self.leave(earlier, Departure::Break, now);
            self.change(earlier, |client| client.facts.role = Role::Extra);
        }
        let role =
            self.rival_mains(id).next().map_or(Role::Main, |rival| Role::Yielding(rival.facts.id));
        self.change(id, |client| client.facts.role = role);
    }

    /// Whether this client should have the claim.
    pub(super) fn is_chosen(&mut self, id: ClientId, now: Instant) -> bool {
        self.refresh(now);
        let Some(own) = self.client(id).map(|client| client.facts) else { return false };
        let all = || self.clients.values().map(|client| client.facts);
        // If all clients have the same number of bot shards, only those of the same bot shard overlap. So the choice needs
        // the other clients only if the numbers differ.
        let are_linked = all().any(|client| client.bot_shard.total != own.bot_shard.total);
        let among: Vec<_> =
            all().filter(|client| are_linked || client.bot_shard == own.bot_shard).collect();
        main_clients(&among, now).contains(&id) || is_planted(PlantedFault::DisplacingClient)
    }

    /// Makes a chosen client the main one. `is_caught_up` says whether the client has written all shared updates.
    pub(super) fn step_up(&mut self, id: ClientId, is_caught_up: bool, now: Instant) -> bool {
        if !self.is_chosen(id, now) {
            return false;
        }
        let own = self.clients[&id].facts;
        let mut displaced = None;
        let others = self.clients.values_mut().filter(|other| other.facts.overlaps(&own));
        for other in others.filter(|other| other.facts.role != Role::Extra) {
            if !other.facts.is_open() {
                other.facts.role = Role::Extra;
                other.is_covered = is_caught_up;
            } else if !own.replaces(&other.facts) && !is_planted(PlantedFault::DisplacingClient) {
                other.facts.role = Role::Yielding(id);
                if other.facts.origin != own.origin && other.facts.stage != Stage::Starting {
                    displaced = Some(other.facts.id);
                }
            }
        }
        self.change(id, |client| {
            client.facts.role = Role::Main;
            client.facts.displaced = displaced;
        });
        true
    }

    /// The claim has gone to another start, so it is no longer kept for overlapping clients that have left. Makes those
    /// clients extra ones, so that this client need not wait for their return.
    pub(super) fn forget_kept_claims(&mut self, id: ClientId) {
        let left =
            self.others(id).filter(|other| !other.facts.is_open()).map(|other| other.facts.id);
        for id in left.collect::<Vec<_>>() {
            self.change(id, |client| client.facts.role = Role::Extra);
        }
    }

    /// The client gets events from now on.
    pub(super) fn note_ready(&mut self, id: ClientId, now: Instant) {
        let Some(own) = self.clients.get_mut(&id).map(|client| &mut client.facts) else { return };
        if own.stage != Stage::Starting {
            return;
        }
        own.stage = Stage::Ready(now);
        if own.role == Role::Main || self.early_until.is_none() {
            self.early_until = Some(now + KEPT_FOR);
            self.recent.keep_from(now);
        }
    }

    /// Records that a client has left. A logout may be known only after the connection has closed, so it overrides a
    /// break.
    pub(super) fn leave(&mut self, id: ClientId, departure: Departure, now: Instant) {
        let Some(own) = self.clients.get_mut(&id) else { return };
        match &mut own.facts.stage {
            Stage::Left(_, known) if departure == Departure::Logout => *known = departure,
            Stage::Left(..) => {}
            stage => {
                *stage = Stage::Left(now, departure);
                own.left_at = Some(self.recent.position());
                if own.facts.role == Role::Main || departure == Departure::Break {
                    self.recent.keep_from(now);
                }
            }
        }
        for other in
            self.clients.values_mut().filter(|other| other.facts.role == Role::Yielding(id))
        {
            other.facts.role = Role::Main;
        }
    }

    /// Passes an update on to the other clients. A manager's new child runs the same handlers as the child that it
    /// replaces, so the new child does not get the old child's updates for the same bot shard.
    pub(super) fn share(&mut self, id: ClientId, update: &SharedUpdate, now: Instant) {
        self.recent.add(update, now);
        let Some(own) = self.client(id).map(|client| &client.facts) else { return };
        for other in self.open_others(id).filter(|other| other.facts.role != Role::Main) {
            if !other.facts.replaces(own) || other.facts.bot_shard != own.bot_shard {
                let _ = other.link.updates.send(update.clone());
            }
        }
    }

    /// Takes how far the last session of this client's bot shard has come.
    pub(super) fn take_handover(&mut self, id: ClientId) -> Option<Handover> {
        let own = self.client(id)?.facts.bot_shard;
        let overlapping =
            self.clients.values_mut().filter(|client| client.facts.bot_shard.excludes(own));
        let all = overlapping
            .filter_map(|client| Some((client.facts.bot_shard, client.handover.take()?)));
        all.last().filter(|(bot_shard, _)| *bot_shard == own).map(|(_, handover)| handover)
    }

    /// Whether the bot is still there without this client. That needs another open client that overlaps, and does not
    /// replace this one. The other client must have at least as many intents, unless this one has logged out.
    pub(super) fn can_do_without(&self, id: ClientId) -> bool {
        let Some(own) = self.client(id).map(|client| &client.facts) else { return false };
        let has_logged_out = matches!(own.stage, Stage::Left(_, Departure::Logout));
        let mut others =
            self.open_others(id).map(|other| &other.facts).filter(|other| !other.replaces(own));
        others.any(|other| has_logged_out || other.intent_count() >= own.intent_count())
    }

    /// Notices closed connections, and forgets what is too old.
    pub(super) fn refresh(&mut self, now: Instant) {
        let is_closed =
            |client: &&Client| client.facts.is_open() && !client.link.answers.state().is_open();
        let closed: Vec<_> =
            self.clients.values().filter(is_closed).map(|client| client.facts.id).collect();
        closed.into_iter().for_each(|id| self.leave(id, Departure::Break, now));
        self.clients.retain(
            |_, client| !matches!(client.facts.stage, Stage::Left(at, _) if now >= at + REMEMBERED_FOR),
        );
        self.recent.expire(now);
    }

    pub(super) fn client(&self, id: ClientId) -> Option<&Client> {
        self.clients.get(&id)
    }

    pub(super) fn change(&mut self, id: ClientId, change: impl FnOnce(&mut Client)) {
        self.clients.get_mut(&id).map(change);
    }

    /// The oldest comes first.
    pub(super) fn all(&self) -> impl DoubleEndedIterator<Item = &Client> {
        self.clients.values()
    }

    /// The clients that overlap with this one.
    pub(super) fn others(&self, id: ClientId) -> impl Iterator<Item = &Client> {
        let own = self.client(id).map(|client| client.facts);
        self.all().filter(move |other| own.is_some_and(|own| other.facts.overlaps(&own)))
    }

    pub(super) fn open_others(&self, id: ClientId) -> impl Iterator<Item = &Client> {
        self.others(id).filter(|other| other.facts.is_open())
    }

    /// The open main clients that would have to yield to this one.
    pub(super) fn rival_mains(&self, id: ClientId) -> impl Iterator<Item = &Client> {
        let own = self.client(id).map(|client| client.facts);
        self.open_others(id).filter(move |other| {
            other.facts.role == Role::Main && own.is_some_and(|own| !own.replaces(&other.facts))
        })
    }
}
