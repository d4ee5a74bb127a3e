//! Collects what a bot needs before it gets events: its guilds, and the events that no process has handled yet.
//!
//! Each guild is sent in the state that it had before its first unhandled event. Otherwise, the bot would see a change
//! twice: in the guild, and as an event. The same is done for shards that move to the node later.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    known::{ProcessCache, Running},
    named::{NamedGuilds, named_by},
    share_claims::ShareClaims,
};
use crate::groups::{Subscription, TakenEvent};
use crate::proxy::{guilds::ready::Availability, traffic};
use apolo_base::log::warn;
use apolo_base::model::{Checkpoint, Epoch, GuildId, NodeId, Sequence, ShardId, ShardShare};
use apolo_consensus::state::{Shard, State};
use apolo_discord::guilds::{GuildReader, Revision};
use apolo_shards::agent::ShardRegistry;
use apolo_shards::bot::{DeliveryPoint, EventIdentity};

/// How long READY waits for shards that are starting. The guilds of later ones follow.
const SHARDS_WITHIN: Duration = Duration::from_secs(10);

/// When a session begins, Discord sends the guilds one after another. After a pause of this length, no more are
/// expected.
const GUILDS_WITHIN: Duration = Duration::from_secs(2);

/// The maximum number of guilds on other nodes that a new session marks as unavailable. This takes the bot about a
/// second. Few processes have any of them.
const ELSEWHERE_MAX: usize = 50_000;

/// How often to check whether the shards have started.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// How long a shard may take to say how far its events have been delivered. It answers at once, unless it waits for the
/// disk.
const POINTS_WITHIN: Duration = Duration::from_secs(2);

/// Gives access to the node's shards and guilds.
#[derive(Debug)]
pub(super) struct Sources<'a> {
    pub(super) me: NodeId,
    pub(super) registry: &'a ShardRegistry,
    pub(super) states: &'a watch::Receiver<Arc<State>>,
    pub(super) claims: &'a ShareClaims,
    pub(super) named: &'a NamedGuilds,
    /// The process's share of the shards. All other shards are ignored.
    pub(super) share: ShardShare,
}

/// What a bot gets when it identifies.
#[derive(Debug)]
pub(super) struct Opening {
    /// Discord's READY, without the guilds.
    pub(super) ready: String,
    pub(super) guilds: Vec<GuildAtSequence>,
    pub(super) copies: Vec<ListedCopy>,
    pub(super) known: ProcessCache,
    /// Events that no process has handled, in order.
    pub(super) waiting: VecDeque<TakenEvent>,
}

/// What a running bot gets when shards move to its node.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) guilds: Vec<GuildAtSequence>,
    pub(super) points: BTreeMap<ShardId, DeliveryPoint>,
    pub(super) copies: Vec<ListedCopy>,
    /// Events that no process has handled, in order.
    pub(super) waiting: VecDeque<TakenEvent>,
    /// Events of other shards.
    pub(super) others: Vec<TakenEvent>,
}

/// A guild, in the state before the event `before`.
#[derive(Clone, Debug)]
pub(super) struct GuildAtSequence {
    pub(super) guild: GuildId,
    pub(super) before: Sequence,
    pub(super) reader: GuildReader,
}

/// A shard's guild copy, and its revision when its guilds were listed.
#[derive(Debug)]
pub(super) struct ListedCopy {
    shard: ShardId,
    reader: GuildReader,
    revision: Option<Revision>,
}

impl ListedCopy {
    async fn of(points: &BTreeMap<ShardId, DeliveryPoint>) -> Vec<Self> {
        let mut copies = Vec::new();
        for DeliveryPoint { shard, guilds, .. } in points.values() {
            // With the answer, the guild copy has taken all events up to the point.
            guilds.ready().await;
            copies.push(Self {
                shard: *shard,
                reader: guilds.clone(),
                revision: guilds.revision(),
            });
        }
        copies
    }

    /// Call this after the guilds were sent. If they may be wrong, the process gets them again later.
    pub(super) async fn review(&self, known: &mut ProcessCache) {
        if self.reader.ready().await.is_none() {
            // The shard has stopped, and a closed guild copy shows no guilds.
            known.miss_guilds(self.shard);
        } else if self.revision.is_none() || self.revision != self.reader.revision() {
            known.outdate_guilds(self.shard);
        }
    }
}

/// The events that arrived while the shards were starting.
#[derive(Debug, Default)]
struct Gathered {
    named: NamedGuilds,
    waiting: VecDeque<TakenEvent>,
    /// Guilds that a READY has named, but whose GUILD_CREATE has not arrived yet.
    awaited: HashSet<GuildId>,
    /// When the last guild arrived.
    last: Option<Instant>,
    /// The last GUILD_CREATE of each guild.
    whole: BTreeMap<GuildId, EventIdentity>,
}

impl Sources<'_> {
    /// Waits until the node has the guilds of its shards, and collects the guilds and the unhandled events.
    pub(super) async fn open(&self, subscription: &Subscription) -> Opening {
        let (mut gathered, mut began) = (self.gathered(), Instant::now());
        let (ready, points) = loop {
            let ready = self.whole(subscription, &mut gathered, &mut began).await;
            let shards: Vec<_> = self.shards().into_iter().map(|(shard, _)| shard).collect();
            let points = subscription.points(&shards, POINTS_WITHIN).await;
            // The guild copy gets a READY before the subscription does. So it may only show now that guilds are on
            // their way.
            gathered.take_from(subscription);
            let has_all = points.len() == shards.len() && gathered.has_all_guilds();
            if has_all || began.elapsed() >= SHARDS_WITHIN {
                break (ready, points);
            }
        };
        let mut known = ProcessCache::default();
        for point in points.values() {
            known.add_shard(point.shard, point.epoch, point.session, point.taken);
        }
        let copies = ListedCopy::of(&points).await;
        let guilds = gathered.guilds(&points).await;
        let waiting = self.sort_out(subscription, gathered.waiting);
        Opening { ready, guilds, copies, known, waiting }
    }

    /// Collects the guilds and the unhandled events of these shards. `unsent` has those of their events that were taken
    /// already.
    pub(super) async fn arrive(
        &self,
        shards: &[ShardId],
        unsent: Vec<TakenEvent>,
        subscription: &Subscription,
    ) -> Arrival {
        let mut gathered = self.gathered();
        gathered.sort(unsent, subscription);
        let points = subscription.points(shards, POINTS_WITHIN).await;
        let taken = std::iter::from_fn(|| subscription.take());
        let (theirs, others): (Vec<_>, Vec<_>) =
            taken.partition(|taken| shards.contains(&taken.place().0));
        gathered.sort(theirs, subscription);
        let copies = ListedCopy::of(&points).await;
        let guilds = gathered.guilds(&points).await;
        Arrival { guilds, points, copies, waiting: gathered.waiting, others }
    }

    fn gathered(&self) -> Gathered {
        Gathered { named: self.named.clone(), ..Gathered::default() }
    }

    /// This node's shards in the process's share, with their epochs.
    fn shards(&self) -> Vec<(ShardId, Epoch)> {
        let state = self.states.borrow();
        let owned = state.owned_by(self.me).filter(|(shard, _)| self.share.has(*shard));
        owned.filter_map(|(shard, owned)| Some((shard, owned.epoch()?))).collect()
    }

    /// The current state of these shards. `is_shown` is only looked up for shards whose guilds the bot does not have.
    pub(super) async fn running(&self, known: &ProcessCache) -> Vec<Running> {
        let mut running: Vec<_> = {
            let state = self.states.borrow();
            let run = |(shard, owned): (ShardId, &Shard)| {
                let Checkpoint { session, sequence, .. } = owned.checkpoint();
                let checkpoint = (session, sequence);
                Some(Running { shard, epoch: owned.epoch()?, checkpoint, is_shown: false })
            };
            let owned = state.owned_by(self.me).filter(|(shard, _)| self.share.has(*shard));
            owned.filter_map(run).collect()
        };
        for run in running.iter_mut().filter(|run| known.lacks_guilds(run.shard, run.epoch)) {
            let has_news = !known.has_outdated_guilds(run.shard, run.epoch)
                || self.registry.guilds(run.shard).is_some_and(|it| it.revision().is_some());
            run.is_shown =
                has_news && self.ready(run.shard).await.is_some_and(|(_, is_whole)| is_whole);
        }
        running
    }

    /// Whether another node has this shard.
    pub(super) fn is_elsewhere(&self, shard: ShardId) -> bool {
        let state = self.states.borrow();
        let held = state.shards().get(&shard).and_then(Shard::assignment);
        held.is_some_and(|held| held.node != self.me)
    }

    /// The guilds of shards in the process's share that other nodes have. For very large bots, only a part of them.
    pub(super) fn guilds_elsewhere(&self) -> Vec<GuildId> {
        let state = Arc::clone(&self.states.borrow());
        let is_gone = |shard: ShardId| self.share.has(shard) && self.is_elsewhere(shard);
        let counts = state.guild_counts().iter().filter(|(shard, _)| is_gone(**shard));
        let guilds = counts.flat_map(|(_, counts)| counts.guilds()).map(|size| size.guild);
        guilds.take(ELSEWHERE_MAX).collect()
    }

    /// A shard's READY, and whether the node has all guilds of the shard. A node that had the shard earlier may still
    /// have old ones.
    async fn ready(&self, shard: ShardId) -> Option<(String, bool)> {
        let reader = self.registry.guilds(shard)?;
        reader.set_awaited(!reader.is_whole());
        let ready = timeout(POINTS_WITHIN, reader.ready()).await.ok().flatten()?;
        Some((ready, reader.is_whole()))
    }

    /// The READY of a shard that belongs to another process of the bot.
    async fn anothers_ready(&self) -> Option<String> {
        let owned = |(shard, _)| shard;
        let shards: Vec<_> = self.states.borrow().owned_by(self.me).map(owned).collect();
        for shard in shards {
            if let Some((ready, _)) = self.ready(shard).await {
                return Some(ready);
            }
        }
        None
    }

    /// Waits until every shard has its READY and its guilds. After [`SHARDS_WITHIN`], a single READY is enough, even if
    /// its shard belongs to another process. Returns the READY.
    async fn whole(
        &self,
        subscription: &Subscription,
        gathered: &mut Gathered,
        began: &mut Instant,
    ) -> String {
        let (mut ready, mut whole) = (None, BTreeSet::new());
        loop {
            gathered.take_from(subscription);
            let shards = self.shards();
            if self.states.borrow().owned_by(self.me).next().is_none() {
                *began = Instant::now();
            }
            for (shard, _) in &shards {
                if !whole.contains(shard)
                    && let Some((told, is_whole)) = self.ready(*shard).await
                {
                    ready = Some(told);
                    if is_whole {
                        whole.insert(*shard);
                    }
                }
            }
            let is_late = began.elapsed() >= SHARDS_WITHIN;
            let has_all = shards.iter().all(|(shard, _)| whole.contains(shard));
            if (has_all && gathered.has_all_guilds() || is_late)
                && let Some(ready) = ready.take()
            {
                return ready;
            }
            if is_late && let Some(ready) = self.anothers_ready().await {
                return ready;
            }
            tokio::select! {
                () = subscription.woken() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Removes and acknowledges the events that a new process must not get.
    fn sort_out(
        &self,
        subscription: &Subscription,
        waiting: VecDeque<TakenEvent>,
    ) -> VecDeque<TakenEvent> {
        let (mut rest, mut old, mut killers) = (VecDeque::new(), Vec::new(), Vec::new());
        for taken in waiting {
            let place = taken.place();
            if self.claims.with_record(self.share, |it| it.suspects.is_condemned(place)) {
                killers.push(taken);
            } else if taken.event().name() == "VOICE_SERVER_UPDATE" {
                // VOICE_SERVER_UPDATE tells a process where to connect. This was for an earlier process.
                old.push(taken);
            } else {
                rest.push_back(taken);
            }
        }
        if !killers.is_empty() {
            let names: BTreeSet<_> = killers.iter().map(|taken| taken.event().name()).collect();
            let first = killers.iter().map(TakenEvent::place).min();
            warn!(
                events = killers.len(),
                ?names,
                ?first,
                "the bot has crashed three times on these events, so they are skipped"
            );
            traffic::skipped(killers.len() as u64);
        }
        subscription.acknowledge(old);
        subscription.acknowledge(killers);
        rest
    }
}

impl Gathered {
    /// Takes all waiting events.
    fn take_from(&mut self, subscription: &Subscription) {
        self.sort(std::iter::from_fn(|| subscription.take()), subscription);
    }

    /// Adds these events. Those that are already included in the copy of the guilds are acknowledged.
    fn sort(&mut self, events: impl IntoIterator<Item = TakenEvent>, subscription: &Subscription) {
        let mut handled = Vec::new();
        for taken in events {
            let what = self.named.read(&taken);
            match (what.name, what.guild) {
                ("READY", _) => {
                    let named = taken.event().data().and_then(named_by);
                    self.awaited.extend(named.unwrap_or_default());
                    self.last = Some(Instant::now());
                }
                ("RESUMED", _) => {}
                (_, Some((guild, availability)))
                    if what.is_introduction()
                        || availability == Availability::Unavailable
                            && self.awaited.contains(&guild) =>
                {
                    self.awaited.remove(&guild);
                    self.last = Some(Instant::now());
                    self.whole.insert(guild, what.place);
                }
                _ => {
                    self.waiting.push_back(taken);
                    continue;
                }
            }
            handled.push(taken);
        }
        subscription.acknowledge(handled);
    }

    /// The guilds of these shards, each in the state before its first unhandled event.
    async fn guilds(&self, points: &BTreeMap<ShardId, DeliveryPoint>) -> Vec<GuildAtSequence> {
        let firsts = FirstUnhandled::new(self, points);
        let mut guilds = Vec::new();
        for point in points.values() {
            // When Discord repeats events, the guild copy can already contain later joins and leaves.
            let mut there = point.guilds.ids_before(point.taken.next()).await;
            // As at Discord, a guild that is late is named, and unavailable until it comes.
            there.extend(self.named.awaited(point.shard, point.epoch, point.session));
            let later = self.introduced_after(point);
            there.extend(later.keys());
            for guild in firsts.guilds(point, there) {
                let before =
                    later.get(&guild).map_or_else(|| firsts.before(point, guild), |it| it.next());
                guilds.push(GuildAtSequence { guild, before, reader: point.guilds.clone() });
            }
        }
        guilds
    }

    /// The guilds whose GUILD_CREATE came after the shard had said how far it is. The process does not get this event,
    /// so it must get the guild as it was after it.
    fn introduced_after(&self, point: &DeliveryPoint) -> BTreeMap<GuildId, Sequence> {
        let later = self.whole.iter().filter(|(_, (shard, session, sequence))| {
            *shard == point.shard && (*session, *sequence) > (point.session, point.taken)
        });
        later.map(|(guild, (_, _, sequence))| (*guild, *sequence)).collect()
    }

    fn has_all_guilds(&self) -> bool {
        let came = |last: Instant| last.elapsed() >= GUILDS_WITHIN;
        self.awaited.is_empty() || self.last.is_none_or(came)
    }
}

/// The first unhandled event of each guild. The guild is sent in the state before it.
struct FirstUnhandled {
    firsts: HashMap<GuildId, (Sequence, bool)>,
    left: HashMap<ShardId, Vec<GuildId>>,
}

impl FirstUnhandled {
    fn new(gathered: &Gathered, points: &BTreeMap<ShardId, DeliveryPoint>) -> Self {
        let mut firsts: HashMap<GuildId, (Sequence, bool)> = HashMap::new();
        let mut left: HashMap<ShardId, Vec<GuildId>> = HashMap::new();
        for taken in &gathered.waiting {
            let what = gathered.named.read(taken);
            let (shard, session, sequence) = what.place;
            let Some(guild) = taken.event().guild() else { continue };
            let is_current = points.get(&shard).is_some_and(|point| point.session == session);
            // Discord has sent the complete guild since then.
            let is_old = gathered
                .whole
                .get(&guild)
                .is_some_and(|(_, of, whole)| *of != session || *whole > sequence);
            if !is_current || is_old {
                continue;
            }
            if what.name == "GUILD_DELETE"
                && matches!(what.guild, Some((_, Availability::JoinedOrLeft)))
            {
                left.entry(shard).or_default().push(guild);
            }
            firsts.entry(guild).or_insert_with(|| (sequence, what.is_join()));
        }
        for (guild, sequence) in points.values().flat_map(|point| &point.queued) {
            firsts.entry(*guild).or_insert((*sequence, false));
        }
        Self { firsts, left }
    }

    /// The guilds for READY. This includes guilds that the bot leaves with an unhandled event, but not those that it
    /// joins with one.
    fn guilds(&self, point: &DeliveryPoint, now: Vec<GuildId>) -> BTreeSet<GuildId> {
        let left = self.left.get(&point.shard).into_iter().flatten().copied();
        let joins = |guild: &GuildId| self.firsts.get(guild).is_some_and(|(_, joins)| *joins);
        now.into_iter().chain(left).filter(|guild| !joins(guild)).collect()
    }

    fn before(&self, point: &DeliveryPoint, guild: GuildId) -> Sequence {
        let next = point.taken.next();
        self.firsts.get(&guild).map_or(next, |(first, _)| (*first).min(next))
    }
}
