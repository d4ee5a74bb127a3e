//! Lets the old processes serve after the number of bot shards has changed. Pure.
//!
//! A sharding manager starts the new processes one after the other, and each only when the one before it is ready. So a
//! **former** process keeps each of its guilds until the guild's new process has begun. Unlike a predecessor, it borrows
//! from several queues. It also gets changes of guilds, as long as no new process has been shown these guilds.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    DropReason, EventQueue,
    send::{Predecessor, Reader, ReaderId},
};
use crate::backlog::{
    Acknowledgement, Delivery,
    entry::{Entry, EntryKind, Stage},
};
use apolo_base::model::{BotShard, Checkpoint, Epoch, GuildId, ShardId, ShardTotal};
use apolo_discord::gateway::Intents;

/// How long a former process that acknowledges nothing may keep a new one waiting.
const BLOCKS_FOR: Duration = Duration::from_secs(5);

/// The queues of a shard, by the numbers of their bot shards.
type Queues = BTreeMap<u32, EventQueue>;

/// The subscription of a process with the former number of bot shards.
#[derive(Debug)]
pub(in crate::backlog) struct FormerProcess {
    bot_shard: BotShard,
    /// The shard, and the cluster's number of shards.
    place: (ShardId, ShardTotal),
    reader: Reader,
    intents: Intents,
    /// The queues that still lend to the process, each with the last event that was considered.
    sources: BTreeMap<u32, Checkpoint>,
    /// The lent events that the process has not acknowledged, each with its queue.
    lent: BTreeMap<Checkpoint, u32>,
    /// Guilds with a change that waits for their new process. Their later events wait too, except for interactions.
    changed: HashSet<GuildId>,
    /// When the process last acknowledged an event, or had none.
    heard: Instant,
}

impl FormerProcess {
    /// Takes the predecessor from a queue whose events are about to be divided among `total` bot shards.
    pub(in crate::backlog) fn take_from(
        queue: &mut EventQueue,
        place: (ShardId, ShardTotal),
        total: ShardTotal,
        now: Instant,
    ) -> Option<Self> {
        let Predecessor { reader, intents, .. } = queue.predecessor.take()?;
        let bot_shard = queue.bot_shard;
        let mut lent = BTreeMap::new();
        let changed = HashSet::new();
        for entry in queue.entries.iter_mut().filter(|entry| entry.is_lent()) {
            entry.stage = Stage::LentToFormer;
            lent.insert(entry.position, BotShard::of_event(total, entry.guild, place).index);
        }
        let sources =
            bot_shard.shards(total).map(|shard| (shard.0, Checkpoint::default())).collect();
        Some(Self { bot_shard, place, reader, intents, sources, lent, changed, heard: now })
    }

    pub(in crate::backlog) const fn id(&self) -> ReaderId {
        self.reader.id
    }

    /// Sends as many events as the window allows. Relieves the former process once a new process has begun on each queue
    /// that lends to it.
    pub(in crate::backlog) fn lend(&mut self, queues: &mut Queues, now: Instant) {
        let Self { bot_shard, place, reader, intents, sources, lent, changed, heard } = self;
        if lent.is_empty() {
            *heard = now;
        }
        sources.retain(|index, seen| {
            let Some(queue) = queues.get_mut(index).filter(|queue| !queue.has_begun()) else {
                return false;
            };
            let from = queue.after(*seen);
            let is_shown = is_shown(queue);
            for entry in queue.entries.range_mut(from..) {
                if reader.credit <= 0 || !reader.is_started || queue.is_paused {
                    break;
                }
                *seen = entry.position;
                if BotShard::of_event(bot_shard.total, entry.guild, *place) != *bot_shard {
                    continue;
                }
                let Some(event) = entry.event(true, now) else { continue };
                if entry.stage == Stage::Waiting && may_have(entry, *intents, is_shown, changed) {
                    entry.stage = Stage::LentToFormer;
                    lent.insert(entry.position, *index);
                    reader.send(event);
                } else if entry.kind.changes_guilds() {
                    changed.extend(entry.guild);
                }
            }
            true
        });
        if self.sources.is_empty() {
            self.relieve();
        }
    }

    /// Lends the process no more events, and asks it to acknowledge the events that it has got.
    pub(in crate::backlog) fn relieve(&mut self) {
        if std::mem::take(&mut self.reader.is_started) {
            (self.reader.sink)(Delivery::Relieved);
        }
    }

    /// Takes an acknowledgement. The queues also contain the events of other former processes, so "all up to here" would
    /// remove too much. Only events that are acknowledged singly count.
    pub(in crate::backlog) fn acknowledge(
        &mut self,
        acknowledgement: &Acknowledgement,
        queues: &mut Queues,
        now: Instant,
    ) {
        self.reader.return_credit(acknowledgement);
        for single in &acknowledgement.singles {
            if let Some(queue) = self.lent.remove(single).and_then(|index| queues.get_mut(&index)) {
                queue.acknowledge(&Acknowledgement {
                    singles: vec![*single],
                    ..Acknowledgement::default()
                });
                queue.send(now);
                self.heard = now;
            }
        }
    }

    /// Since when the process has had events without acknowledging any.
    pub(in crate::backlog) fn owes_since(&self) -> Option<Instant> {
        (!self.lent.is_empty()).then_some(self.heard)
    }

    /// Whether the process hangs with a lent event that a new process waits behind.
    pub(in crate::backlog) fn blocks(&self, now: Instant) -> bool {
        now >= self.heard + BLOCKS_FOR
            && self.lent.values().any(|index| !self.sources.contains_key(index))
    }

    /// Ends the subscription, and takes back the events that the process has not acknowledged.
    pub(in crate::backlog) fn end(self, queues: &mut Queues, now: Instant) {
        (self.reader.sink)(Delivery::Ended);
        for (position, index) in self.lent {
            let Some(queue) = queues.get_mut(&index) else { continue };
            let Ok(at) = queue.entries.binary_search_by_key(&position, |entry| entry.position)
            else {
                continue;
            };
            if is_shown(queue) && !queue.entries[at].kind.may_overtake() {
                queue.discard(at, DropReason::Superseded);
            } else {
                queue.take_back_lent(at);
            }
            queue.pop_closed();
            queue.send(now);
        }
    }
}

/// Whether a new process has been shown the queue's guilds.
fn is_shown(queue: &EventQueue) -> bool {
    queue.claim.subscribed != Epoch::default()
}

fn may_have(entry: &Entry, intents: Intents, is_shown: bool, changed: &HashSet<GuildId>) -> bool {
    let is_in_order = entry.guild.is_none_or(|guild| !changed.contains(&guild));
    match entry.kind {
        EntryKind::Interaction => true,
        EntryKind::Other => is_in_order && (!is_shown || entry.is_within(intents)),
        EntryKind::Answer => !is_shown,
        // A queue without a process does not keep the GUILD_CREATE that ends an outage. So the GUILD_DELETE that begins
        // the outage is not lent, or the guild would stay unavailable.
        EntryKind::Change => is_in_order && !is_shown && entry.name.as_str() != "GUILD_DELETE",
        EntryKind::Ready | EntryKind::Whole | EntryKind::Join | EntryKind::Leave => false,
    }
}
