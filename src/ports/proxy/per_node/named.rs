//! Remembers which guilds Discord's READY has named. A GUILD_CREATE of such a guild is no join, even without the field
//! `unavailable`.
//!
//! All processes share this, because one may get the READY and the next one the guilds.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard},
};

use serde::Deserialize;

use super::known::EventSummary;
use crate::groups::TakenEvent;
use crate::proxy::guilds::ready::{Availability, availability};
use apolo_base::model::{Epoch, GuildId, Sequence, SessionNumber, ShardId, Unpoisoned as _};

/// The guilds in the last READY of each shard.
#[derive(Clone, Debug, Default)]
pub(super) struct NamedGuilds(Arc<Mutex<BTreeMap<ShardId, NamedByReady>>>);

#[derive(Debug)]
struct NamedByReady {
    /// In a later epoch, another node may have seen the bot leave a guild.
    run: ShardRun,
    guilds: HashMap<GuildId, Stage>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct ShardRun {
    epoch: Epoch,
    session: SessionNumber,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stage {
    Awaited,
    Arrived,
    /// The bot has left the guild with this event. A later GUILD_CREATE is a join.
    Left(Sequence),
}

impl NamedGuilds {
    /// Notes an event, and returns the parts that decide whether a process gets it. The same event may be read again.
    pub(super) fn read<'a>(&self, taken: &'a TakenEvent) -> EventSummary<'a> {
        let (event, place, epoch) = (taken.event(), taken.place(), taken.epoch());
        let mut summary =
            EventSummary { name: event.name(), guild: None, is_named: false, place, epoch };
        let data = || event.data().unwrap_or_default();
        match summary.name {
            "READY" => {
                let (shard, session, _) = place;
                self.begin(
                    shard,
                    ShardRun { epoch, session },
                    named_by(data()).unwrap_or_default(),
                );
            }
            "GUILD_CREATE" | "GUILD_DELETE" => {
                summary.guild = event.guild().map(|guild| (guild, availability(data())));
                summary.is_named = self.follow(&summary).unwrap_or_default();
            }
            _ => {}
        }
        summary
    }

    /// The guilds of a shard that READY has named, and whose data has not come yet.
    pub(super) fn awaited(
        &self,
        shard: ShardId,
        epoch: Epoch,
        session: SessionNumber,
    ) -> Vec<GuildId> {
        let shards = self.lock();
        let run = ShardRun { epoch, session };
        let named = shards.get(&shard).filter(|it| it.run == run);
        let guilds = named.into_iter().flat_map(|named| &named.guilds);
        guilds.filter(|(_, stage)| **stage == Stage::Awaited).map(|(guild, _)| *guild).collect()
    }

    fn begin(&self, shard: ShardId, run: ShardRun, guilds: HashSet<GuildId>) {
        let mut shards = self.lock();
        if shards.get(&shard).is_none_or(|named| named.run != run) {
            let guilds = guilds.into_iter().map(|guild| (guild, Stage::Awaited)).collect();
            shards.insert(shard, NamedByReady { run, guilds });
        }
    }

    /// Notes a GUILD_CREATE or GUILD_DELETE. Returns whether the bot has been in the guild since READY.
    fn follow(&self, event: &EventSummary<'_>) -> Option<bool> {
        let ((shard, session, sequence), (guild, availability)) = (event.place, event.guild?);
        let mut shards = self.lock();
        let run = ShardRun { epoch: event.epoch, session };
        let named = shards.get_mut(&shard).filter(|named| named.run == run)?;
        let stage = named.guilds.get_mut(&guild)?;
        match *stage {
            Stage::Left(left) => return Some(sequence <= left),
            _ if availability == Availability::Unavailable => {}
            _ if event.name == "GUILD_CREATE" => *stage = Stage::Arrived,
            _ => *stage = Stage::Left(sequence),
        }
        Some(true)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, NamedByReady>> {
        self.0.lock().unpoisoned()
    }
}

/// The guilds that a READY names. `None` if it can't be read.
pub(super) fn named_by(ready: &str) -> Option<HashSet<GuildId>> {
    #[derive(Deserialize)]
    struct Ready {
        guilds: Vec<Guild>,
    }
    #[derive(Deserialize)]
    struct Guild {
        id: String,
    }
    let Ready { guilds } = serde_json::from_str(ready).ok()?;
    guilds.into_iter().map(|guild| guild.id.parse().ok().map(GuildId)).collect()
}
