//! Decides which clients of one start may have a claim, and connects the others to their sessions.
//!
//! A bot may log in several times, for example for a dashboard. Of the clients whose bot shards overlap, the one with the
//! most intents gets the claim, and the oldest if they have as many. This is an order, so they never displace each other
//! in turn. The others are **extra clients**. The same entry file in another process or thread is no rival: it is a
//! manager's new child, which takes over as in a deploy.

use std::{
    cmp::Reverse,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use serde_json::Value;
use tokio::sync::mpsc;

use super::{PingAnswers, StartId, SupervisedConnections};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{BotShard, GuildId, ShardId, ShardTotal, Unpoisoned as _};
use apolo_consensus::state::claims::{BotProcess, ClaimRequest, Claims};
use apolo_shards::backlog::WaitingEvent;

/// How many commands of extra clients wait for a session. A library sends at most 120 a minute.
const COMMANDS_MAX: usize = 128;

/// Where a client runs, as the scripts say in the gateway's URL.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::proxy) struct ClientOrigin {
    pub(in crate::proxy) process: u32,
    pub(in crate::proxy) thread: u32,
    /// A hash of the entry file's path.
    pub(in crate::proxy) entry: u32,
}

/// What a session passes on to the extra clients.
#[derive(Clone, Debug)]
pub(in crate::proxy) struct SharedNews {
    /// The session's bot shard.
    pub(in crate::proxy) source: BotShard,
    pub(in crate::proxy) shard: ShardId,
    pub(in crate::proxy) shards: ShardTotal,
    pub(in crate::proxy) content: NewsContent,
}

#[derive(Clone, Debug)]
pub(in crate::proxy) enum NewsContent {
    Event(WaitingEvent),
    /// The payload of a held command.
    Held(Arc<String>),
    /// The session loads these guilds: for the first time, or anew because it has missed changes.
    Guilds {
        guilds: Vec<GuildId>,
        is_anew: bool,
    },
}

/// A command that a session sends for an extra client, because it keeps track of the presence and the calls.
#[derive(Clone, Debug)]
pub(in crate::proxy) enum SharedCommand {
    Presence(Value),
    Voice(GuildId, String),
}

/// A connection's part among the clients of its start. It ends when this is dropped, or the connection closes.
#[derive(Debug)]
pub(in crate::proxy) struct OwnClient {
    pub(in crate::proxy) role: ClientRole,
    pub(in crate::proxy) commands: mpsc::Receiver<SharedCommand>,
    /// An extra client takes these at once, and bounds what it keeps.
    pub(in crate::proxy) news: mpsc::UnboundedReceiver<SharedNews>,
}

/// Reads and changes whether a client is an extra one.
#[derive(Clone, Debug)]
pub(in crate::proxy) struct ClientRole {
    all: Arc<Mutex<StartClients>>,
    own: Arc<Client>,
}

#[derive(Debug, Default)]
pub(super) struct StartClients {
    /// Those that have a claim, or wait for one. A closed one stays until another takes its place.
    claiming: Vec<Arc<Client>>,
    extra: Vec<Arc<Client>>,
    count: u64,
}

#[derive(Debug)]
struct Client {
    origin: ClientOrigin,
    process: BotProcess,
    /// The highest one gets the claim.
    rank: (u32, Reverse<u64>),
    /// Whether the owners have listed its guilds.
    has_guilds: AtomicBool,
    has_logged_out: AtomicBool,
    answers: PingAnswers,
    commands: mpsc::Sender<SharedCommand>,
    news: mpsc::UnboundedSender<SharedNews>,
}

impl SupervisedConnections {
    /// Adds a client that wants the claim. `None` if its start has ended.
    pub(in crate::proxy) fn add_client(
        &self,
        (start, origin): (StartId, ClientOrigin),
        process: &BotProcess,
        answers: &PingAnswers,
    ) -> Option<OwnClient> {
        let all = Arc::clone(&self.starts().iter().find(|it| it.id == start)?.clients);
        let ((command_sender, commands), (news_sender, news)) =
            (mpsc::channel(COMMANDS_MAX), mpsc::unbounded_channel());
        let mut clients = all.lock().unpoisoned();
        clients.count += 1;
        let own = Arc::new(Client {
            origin,
            process: process.clone(),
            rank: (process.intents.count_ones(), Reverse(clients.count)),
            has_guilds: AtomicBool::new(false),
            has_logged_out: AtomicBool::new(false),
            answers: answers.clone(),
            commands: command_sender,
            news: news_sender,
        });
        clients
            .claiming
            .retain(|it| it.is_open() || !it.overlaps(&own) || it.may_return_before(&own));
        clients.extra.retain(|it| it.is_open());
        clients.claiming.push(Arc::clone(&own));
        drop(clients);
        Some(OwnClient { role: ClientRole { all, own }, commands, news })
    }

    /// The intents of each extra client. The claims do not show them.
    pub fn extra_intents(&self) -> Vec<u64> {
        let of_start = |clients: &StartClients| -> Vec<_> {
            clients.extra.iter().filter(|it| it.is_open()).map(|it| it.process.intents).collect()
        };
        self.starts().iter().flat_map(|it| of_start(&it.clients.lock().unpoisoned())).collect()
    }
}

impl ClientRole {
    pub(in crate::proxy) fn process(&self) -> &BotProcess {
        &self.own.process
    }

    /// Makes this an extra client if another one comes before it. Returns whether it is one.
    pub(in crate::proxy) fn gives_way(&self) -> bool {
        self.gives_way_to(|_| true)
    }

    /// The same for a client that has asked for the claim. It stays until the other has asked too, or the claim would
    /// return to the process that it has displaced.
    pub(in crate::proxy) fn gives_way_among(&self, claims: &Claims) -> bool {
        self.gives_way_to(|other| {
            let waiting = claims.waiting().iter().filter(|it| it.request != ClaimRequest::Guilds);
            let mut all = waiting.map(|it| &it.process).chain(claims.held().map(|it| &it.process));
            all.any(|it| it.session == other.session)
        })
    }

    fn gives_way_to(&self, counts: impl Fn(&BotProcess) -> bool) -> bool {
        let (mut all, own) = (self.all(), &self.own);
        let comes_first =
            |it: &Arc<Client>| it.rank > own.rank && !it.replaces(own) && counts(&it.process);
        let mut others = all
            .claiming
            .iter()
            .filter(|it| it.overlaps(own) && (it.is_open() || it.may_return_before(own)));
        if others.any(comes_first) && !is_planted(PlantedFault::DisplacingClient) {
            let StartClients { claiming, extra, .. } = &mut *all;
            extra.extend(claiming.extract_if(.., |it| Arc::ptr_eq(it, own)));
        }
        all.extra.iter().any(|it| Arc::ptr_eq(it, own))
    }

    /// Whether no client has or wants the claim, and no other extra client comes before this one.
    pub(in crate::proxy) fn is_next(&self) -> bool {
        let all = self.all();
        self.rivals(&all.claiming).next().is_none()
            && self.rivals(&all.extra).all(|it| it.rank < self.own.rank)
    }

    /// Whether a client that had the claim may connect again, because it has not logged out.
    pub(in crate::proxy) fn expects_return(&self) -> bool {
        self.all()
            .claiming
            .iter()
            .any(|it| it.overlaps(&self.own) && !it.has_logged_out.load(Relaxed))
    }

    pub(in crate::proxy) fn note_logout(&self) {
        self.own.has_logged_out.store(true, Relaxed);
    }

    /// Lets an extra client want the claim.
    pub(in crate::proxy) fn step_up(&self) {
        let StartClients { claiming, extra, .. } = &mut *self.all();
        claiming.retain(|it| it.is_open() || !it.overlaps(&self.own));
        claiming.extend(extra.extract_if(.., |it| Arc::ptr_eq(it, &self.own)));
    }

    pub(in crate::proxy) fn note_guilds(&self) {
        self.own.has_guilds.store(true, Relaxed);
    }

    /// Whether a session has got its guilds listed, so that the owners have them.
    pub(in crate::proxy) fn has_session(&self) -> bool {
        self.rivals(&self.all().claiming).any(|it| it.has_guilds.load(Relaxed))
    }

    /// Passes news on to the extra clients, except for those of the child that this one replaces, or is replaced by.
    pub(in crate::proxy) fn share(&self, news: impl Fn() -> SharedNews) {
        let own = &self.own;
        for extra in self.rivals(&self.all().extra) {
            if !extra.replaces(own) || extra.process.bot_shard != own.process.bot_shard {
                let _ = extra.news.send(news());
            }
        }
    }

    /// Returns whether a session has taken the command.
    pub(in crate::proxy) fn pass_on(&self, command: &SharedCommand) -> bool {
        let is_meant = |it: &&Arc<Client>| match command {
            SharedCommand::Presence(_) => true,
            SharedCommand::Voice(guild, _) => it.process.bot_shard.has(*guild),
        };
        let all = self.all();
        let meant = self.rivals(&all.claiming).filter(is_meant);
        meant.filter(|it| it.commands.try_send(command.clone()).is_ok()).count() > 0
    }

    /// The other open ones among these clients whose bot shards overlap with this one's.
    fn rivals<'a>(&'a self, among: &'a [Arc<Client>]) -> impl Iterator<Item = &'a Arc<Client>> {
        among
            .iter()
            .filter(|it| it.overlaps(&self.own) && !Arc::ptr_eq(it, &self.own) && it.is_open())
    }

    fn all(&self) -> MutexGuard<'_, StartClients> {
        self.all.lock().unpoisoned()
    }
}

impl Client {
    fn is_open(&self) -> bool {
        !self.news.is_closed() && self.answers.state().is_open()
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.process.bot_shard.excludes(other.process.bot_shard)
    }

    /// Whether this client, once closed, keeps its place from another, which would take its waiting events. One with as
    /// many intents may be its own next connection.
    fn may_return_before(&self, other: &Self) -> bool {
        self.rank.0 > other.rank.0 && !self.replaces(other) && !self.has_logged_out.load(Relaxed)
    }

    /// Whether the two are an old and a new child of a manager.
    fn replaces(&self, other: &Self) -> bool {
        self.origin.entry == other.origin.entry && self.origin != other.origin
    }
}

#[cfg(test)]
mod tests {
    use super::{super::BotStart, *};
    use apolo_base::model::SessionId;

    struct Rig(SupervisedConnections, Arc<BotStart>);

    impl Rig {
        fn new() -> Self {
            let rig = Self(SupervisedConnections::default(), BotStart::new(None));
            rig.0.add_start(&rig.1, &Default::default());
            rig
        }

        fn client(&self, [process, entry]: [u32; 2], shard: [u64; 2], intents: u64) -> OwnClient {
            let origin = ClientOrigin { process, thread: 0, entry };
            let (address, library, presence) = Default::default();
            let (bot_shard, session) =
                (BotShard::new(shard[0], shard[1]).unwrap(), SessionId(String::new()));
            let process = BotProcess { bot_shard, session, address, library, intents, presence };
            self.0.add_client((self.1.id, origin), &process, &PingAnswers::default()).unwrap()
        }
    }

    fn news() -> SharedNews {
        let content = NewsContent::Held(Arc::default());
        SharedNews { source: BotShard::ONLY, shard: ShardId(0), shards: ShardTotal::ONE, content }
    }

    #[test]
    fn of_two_clients_the_one_with_fewer_intents_or_else_the_later_one_gives_way() {
        for (origin, shard, intents, give_way) in [
            ([1, 1], [0, 1], 0b101, [false, true]),
            ([1, 1], [0, 1], 0b100, [false, true]),
            ([1, 1], [0, 1], 0b111, [true, false]),
            ([2, 2], [0, 1], 0b011, [false, true]),
            ([2, 2], [1, 2], 0b111, [true, false]),
            // A manager's new child.
            ([2, 1], [0, 1], 0b001, [false, false]),
            ([2, 1], [0, 1], 0b111, [false, false]),
        ] {
            let rig = Rig::new();
            let both = [rig.client([1, 1], [0, 1], 0b011), rig.client(origin, shard, intents)];

            assert_eq!(both.each_ref().map(|it| it.role.gives_way()), give_way, "{origin:?}");
        }
    }

    #[test]
    fn a_client_with_fewer_intents_leaves_the_claim_to_one_whose_connection_has_broken() {
        for (logs_out, intents, gives_way) in
            [(false, 0b01, true), (false, 0b11, false), (true, 0b01, false)]
        {
            let rig = Rig::new();
            let bot = rig.client([1, 1], [0, 1], 0b11);
            if logs_out {
                bot.role.note_logout();
            }
            drop(bot);

            let next = rig.client([1, 1], [0, 1], intents);

            assert_eq!(next.role.gives_way(), gives_way);
            next.role.step_up();
            assert!(!next.role.gives_way());
        }
    }

    #[test]
    fn the_shards_of_one_client_are_no_rivals() {
        let rig = Rig::new();
        let both = [0, 1].map(|index| rig.client([1, 1], [index, 2], 1));

        assert_eq!(both.each_ref().map(|it| it.role.gives_way()), [false, false]);
    }

    #[test]
    fn the_extra_client_with_the_most_intents_is_next_once_no_other_wants_the_claim() {
        let rig = Rig::new();
        let [bot, few, more] = [0b111, 0b001, 0b011].map(|it| rig.client([1, 1], [0, 1], it));
        assert!(few.role.gives_way() && more.role.gives_way());
        assert_eq!((more.role.is_next(), rig.0.extra_intents()), (false, vec![0b001, 0b011]));

        drop(bot);

        assert!(more.role.expects_return());
        assert_eq!([&few, &more].map(|it| it.role.is_next()), [false, true]);
        more.role.step_up();
        assert_eq!([few.role.is_next(), more.role.gives_way()], [false, false]);
    }

    #[test]
    fn the_extra_client_of_an_old_child_gets_no_events_of_the_new_child() {
        let rig = Rig::new();
        let [old, mut old_extra, new, mut new_extra] = [(1, 0b11), (1, 0b01), (2, 0b11), (2, 0b01)]
            .map(|(process, intents)| rig.client([process, 1], [0, 1], intents));
        assert!(old_extra.role.gives_way() && new_extra.role.gives_way());
        drop(old);

        new.role.share(news);

        assert_eq!(
            [&mut old_extra, &mut new_extra].map(|it| it.news.try_recv().is_ok()),
            [false, true]
        );
    }
}
