//! Lets the leader of a resharding see a shard's events, and pause the shard.

use std::sync::{Mutex, MutexGuard};

use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use apolo_base::model::{BotShard, Checkpoint, GuildId, LogIndex, Sequence, Unpoisoned as _};
use apolo_discord::gateway::{EventName, Intents};

/// How many fingerprints wait for the leader, which asks ten times a second. If more come, it begins again.
const FINGERPRINTS_MAX: usize = 16_384;

/// What a running shard shares with a resharding.
#[derive(Debug)]
pub struct ShardTap {
    /// Tells this run of the shard from others in the same epoch.
    pub(crate) run: u64,
    pub(super) orders: watch::Sender<TapOrders>,
    seen: Mutex<TappedEvents>,
    pub(crate) probe: Mutex<Option<SentProbe>>,
    /// The last voice server that each call of an old shard was given, until its process has got it.
    voice_servers: Mutex<Vec<(GuildId, String)>>,
    has_voice_server: Notify,
}

/// The leader's last probe of a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentProbe {
    pub(crate) number: u64,
    /// The count of acknowledged heartbeats that answers it.
    pub(crate) needed: u64,
    /// Once it is answered: the last event that had arrived by then.
    pub(crate) received: Option<Sequence>,
}

/// What a shard has to do for a resharding.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct TapOrders {
    /// The intents of the old shards and of the new ones, while the events of both are compared.
    pub(super) compared: Option<[Intents; 2]>,
    /// The pause that a live shard has to keep.
    pub(super) pause: Option<LogIndex>,
    /// A side shard will never have to deliver its events up to this one.
    pub(super) passed: Checkpoint,
}

/// A hash of an event's type, in the highest 16 bits of its fingerprint.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct EventTag(u16);

impl EventTag {
    pub(crate) fn of_name(name: &str) -> Self {
        Self(
            name.bytes().fold(0, |hash: u16, byte| hash.wrapping_mul(31).wrapping_add(byte.into())),
        )
    }

    pub(crate) const fn of_fingerprint(fingerprint: u64) -> Self {
        Self((fingerprint >> 48) as u16)
    }

    pub(crate) fn put_into(self, hash: u64) -> u64 {
        u64::from(self.0) << 48 | hash >> 16
    }
}

/// An event, as far as both sets get the same.
#[derive(Clone, Debug)]
pub(crate) struct TappedEvent {
    pub(crate) name: EventName,
    pub(crate) fingerprint: u64,
    pub(crate) sequence: Sequence,
    pub(crate) at: Instant,
}

/// The events that a shard has taken since the leader last asked.
#[derive(Debug, Default)]
pub(crate) struct TappedEvents {
    /// How many came before these.
    pub(crate) before: u64,
    pub(crate) events: Vec<TappedEvent>,
    /// The last event that the shard has taken, even if it is not compared.
    pub(crate) taken: Checkpoint,
    pub(crate) activity: ShardActivity,
}

/// Whether a shard is ready for the switch. New variants go to the end.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) enum ShardActivity {
    #[default]
    Unconnected,
    /// The node's copy of its guilds is incomplete, or not kept up to date.
    LacksGuilds,
    /// A process on the cluster's gateway is missing, behind, or still getting its guilds.
    WaitsForProcess,
    Flowing,
    /// It takes no more events in this pause, and all that it has taken are handled.
    Settled(LogIndex),
}

impl Default for ShardTap {
    fn default() -> Self {
        let (orders, seen, probe, voice_servers, has_voice_server) = Default::default();
        Self { run: rand::random(), orders, seen, probe, voice_servers, has_voice_server }
    }
}

impl ShardTap {
    /// Takes the events that the leader has not got yet.
    pub(crate) fn take(&self) -> TappedEvents {
        let mut seen = self.seen();
        let taken = TappedEvents { events: std::mem::take(&mut seen.events), ..*seen };
        seen.before += taken.events.len() as u64;
        taken
    }

    /// Lets the checkpoint of a side shard pass its events up to this one.
    pub(crate) fn pass(&self, position: Checkpoint) {
        self.orders.send_if_modified(|orders| {
            let is_news = position > orders.passed;
            orders.passed = orders.passed.max(position);
            is_news
        });
    }

    /// Waits for a VOICE_SERVER_UPDATE of a bot shard, and takes its data. `None` once the shard has stopped. Cancel safe.
    pub async fn voice_server(&self, bot_shard: BotShard) -> Option<String> {
        loop {
            let changed = self.has_voice_server.notified();
            {
                let mut servers = self.voice_servers.lock().unpoisoned();
                if let Some(at) = servers.iter().position(|(guild, _)| bot_shard.has(*guild)) {
                    let (_, server) = servers.remove(at);
                    return Some(server);
                }
            }
            tokio::select! {
                () = changed => {}
                () = self.orders.closed() => return None,
            }
        }
    }

    pub(super) fn add_voice_server(&self, guild: GuildId, data: String) {
        let mut servers = self.voice_servers.lock().unpoisoned();
        servers.retain(|(other, _)| *other != guild);
        servers.push((guild, data));
        self.has_voice_server.notify_waiters();
    }

    pub(super) fn publish(
        &self,
        events: &mut Vec<TappedEvent>,
        taken: Checkpoint,
        activity: ShardActivity,
    ) {
        let mut seen = self.seen();
        seen.events.append(events);
        if seen.events.len() > FINGERPRINTS_MAX {
            seen.before += std::mem::take(&mut seen.events).len() as u64;
        }
        seen.taken = taken;
        seen.activity = activity;
    }

    fn seen(&self) -> MutexGuard<'_, TappedEvents> {
        self.seen.lock().unpoisoned()
    }
}
