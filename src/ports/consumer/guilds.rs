//! Sends guilds to consumers, and remembers which ones each consumer has.
//!
//! Discord sends the guilds when a session begins, but not when a bot's process starts. A consumer that asks for guilds
//! therefore gets them from the node's guild copy. Each guild is sent just before its first event, or earlier, when the
//! shard offers its guilds one after another. Only the connection's writer decides what is sent, so a guild is never
//! older than an event that was sent before it.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use super::{Consumers, bot::OutgoingFrame, outgoing};
use crate::groups::{ConsumerId, DeliverableEvent, Handed};
use apolo_base::model::{Epoch, GuildId, Sequence, ShardId, ShardTotal, Unpoisoned as _};
use apolo_discord::guilds::GuildReader;
use apolo_shards::bot::Context;

/// How many guilds may be on their way to one consumer. They take about a megabyte.
const ON_THEIR_WAY_MAX: usize = 64;

/// How long an event waits for its guild to be read. If the disk is slower, events continue without the guild.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// Identifies a period in which one consumer gets all events of a shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct DeliveryPeriod {
    pub(super) shard: ShardId,
    pub(super) epoch: Epoch,
    /// Changes each time the shard is given to another consumer of the group.
    pub(super) turn: u64,
}

/// The guilds that were sent to one consumer.
#[derive(Debug)]
pub(super) struct SentGuilds {
    wanted: AtomicBool,
    shards: Mutex<BTreeMap<ShardId, SentShard>>,
    places: Arc<Semaphore>,
}

/// The guilds of one shard that were sent.
#[derive(Debug)]
struct SentShard {
    period: DeliveryPeriod,
    guilds: HashSet<GuildId>,
    /// Whether the guild copy was outdated. All guilds are sent again when it no longer is.
    is_outdated: bool,
}

impl SentShard {
    fn counts(&self, period: DeliveryPeriod, copy: &GuildReader) -> bool {
        self.period == period && (!self.is_outdated || copy.is_outdated())
    }
}

/// The guilds that a consumer still has to be sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum GuildNews {
    None,
    Guild,
    /// It has no guild of this shard.
    Shard,
}

/// A guild on its way to a consumer.
#[derive(Debug)]
pub(super) struct Introduction {
    period: DeliveryPeriod,
    guild: GuildId,
    guilds: GuildReader,
    is_outdated: bool,
    /// Released when the guild is written.
    pub(super) place: OwnedSemaphorePermit,
}

impl Default for SentGuilds {
    fn default() -> Self {
        let places = Arc::new(Semaphore::new(ON_THEIR_WAY_MAX));
        Self { wanted: AtomicBool::new(false), shards: Mutex::default(), places }
    }
}

impl SentGuilds {
    /// Sets whether the consumer wants guilds. If it asks for them again, all are sent again.
    pub(super) fn want(&self, wanted: bool) {
        self.forget();
        self.wanted.store(wanted, Relaxed);
    }

    /// Forgets what the consumer has, because it is outdated after missed events.
    pub(super) fn forget(&self) {
        self.shards().clear();
    }

    fn is_wanted(&self) -> bool {
        self.wanted.load(Relaxed)
    }

    fn knows(&self, period: DeliveryPeriod, guild: GuildId, copy: &GuildReader) -> bool {
        let shards = self.shards();
        let known = shards.get(&period.shard).filter(|sent| sent.counts(period, copy));
        known.is_some_and(|sent| sent.guilds.contains(&guild))
    }

    /// Records that a guild is about to be sent. Returns what is new about it.
    fn learn(&self, period: DeliveryPeriod, guild: GuildId, copy: &GuildReader) -> GuildNews {
        let mut shards = self.shards();
        match shards.get_mut(&period.shard) {
            Some(sent) if sent.counts(period, copy) => {
                if sent.guilds.insert(guild) {
                    GuildNews::Guild
                } else {
                    GuildNews::None
                }
            }
            _ => {
                let guilds = HashSet::from([guild]);
                shards.insert(period.shard, SentShard { period, guilds, is_outdated: false });
                GuildNews::Shard
            }
        }
    }

    fn outdate(&self, shard: ShardId) {
        self.shards().entry(shard).and_modify(|sent| sent.is_outdated = true);
    }

    /// Decides whether a guild from the outbox is still sent. `None` if the consumer has it by now. Before the first
    /// guild of a shard, the returned list of the shard's guilds must be sent.
    pub(super) async fn accept(&self, introduction: &Introduction) -> Option<Option<String>> {
        let Introduction { period, guild, guilds, is_outdated, .. } = introduction;
        if !self.is_wanted() {
            return None;
        }
        let news = self.learn(*period, *guild, guilds);
        if *is_outdated {
            self.outdate(period.shard);
        }
        match news {
            GuildNews::None => None,
            GuildNews::Guild => Some(None),
            GuildNews::Shard => Some(list(period.shard, guilds).await),
        }
    }

    /// The frames that must be sent before an event: its guild, if the consumer does not have it.
    pub(super) async fn ahead_of(&self, handed: &Handed) -> Vec<String> {
        let DeliverableEvent { event, shard, epoch, sequence, guilds, .. } =
            &handed.offer.deliverable;
        let Some(guild) = event.guild() else { return Vec::new() };
        if !self.is_wanted() {
            return Vec::new();
        }
        let period = DeliveryPeriod { shard: *shard, epoch: *epoch, turn: handed.turn };
        let news = self.learn(period, guild, guilds);
        let mut frames = Vec::new();
        if news == GuildNews::Shard {
            frames.extend(list(*shard, guilds).await);
        }
        // A GUILD_CREATE contains the guild itself.
        if news != GuildNews::None && event.name() != "GUILD_CREATE" {
            let data = read(guilds, guild, *sequence).await;
            frames.extend(data.map(|data| outgoing::guild(*shard, &data)));
        }
        // Only after a read, because the guild copy may not have taken the session's READY before.
        let has_read =
            news == GuildNews::Shard || news == GuildNews::Guild && event.name() != "GUILD_CREATE";
        if has_read && guilds.is_outdated() {
            self.outdate(*shard);
        }
        frames
    }

    fn shards(&self) -> MutexGuard<'_, BTreeMap<ShardId, SentShard>> {
        self.shards.lock().unpoisoned()
    }
}

impl Consumers {
    /// Lets every shard offer its guilds again, because a consumer is new or has got other shards.
    pub(super) fn introduce_again(&self) {
        if self.lines().values().any(|line| line.known.is_wanted()) {
            self.rounds().send_modify(|round| *round += 1);
        }
    }

    /// Tells the consumers that have guilds of a shard beyond the new total that it has none any more.
    pub(super) async fn empty_removed_shards(&self, total: ShardTotal) {
        let lines = self.lines().clone();
        for line in lines.into_values() {
            let removed = line.known.shards().split_off(&ShardId(total.get()));
            for shard in removed.into_keys() {
                let _ = line.outbox.send(outgoing::guilds(shard, &[]).into()).await;
            }
        }
    }

    /// Sends a guild to the shard's consumers that don't have it. Its state is that before the event `before`.
    pub(super) async fn send_guild(&self, context: &Context, guild: GuildId, before: Sequence) {
        let shard = context.shard();
        let epoch = context.epoch();
        let holders = self.pool().holders(shard, context.cancelled());
        for (id, turn) in holders {
            let period = DeliveryPeriod { shard, epoch, turn };
            // A consumer that disconnects or never reads must not keep the shard from stopping.
            let sent = self.send_guild_to(id, period, guild, context.guilds(), before);
            if context.stopping().run_until_cancelled(sent).await.is_none() {
                return;
            }
        }
    }

    async fn send_guild_to(
        &self,
        id: ConsumerId,
        period: DeliveryPeriod,
        guild: GuildId,
        guilds: &GuildReader,
        before: Sequence,
    ) {
        let Some(line) = self.line(id) else { return };
        if !line.known.is_wanted() || line.known.knows(period, guild, guilds) {
            return;
        }
        let Ok(place) = Arc::clone(&line.known.places).acquire_owned().await else { return };
        let Some(data) = read(guilds, guild, before).await else { return };
        let text = outgoing::guild(period.shard, &data);
        let is_outdated = guilds.is_outdated();
        let guilds = guilds.clone();
        let introduction = Some(Introduction { period, guild, guilds, is_outdated, place });
        let _ = line.outbox.send(OutgoingFrame { introduction, ..OutgoingFrame::from(text) }).await;
    }
}

/// The frame with the ids of all guilds of a shard.
async fn list(shard: ShardId, guilds: &GuildReader) -> Option<String> {
    let ids = timeout(READ_WITHIN, guilds.ids()).await.ok()?;
    Some(outgoing::guilds(shard, &ids))
}

async fn read(guilds: &GuildReader, guild: GuildId, before: Sequence) -> Option<String> {
    timeout(READ_WITHIN, guilds.guild(guild, before)).await.ok().flatten()
}
