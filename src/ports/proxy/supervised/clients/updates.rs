//! The updates that the clients of a start pass on to each other. Pure.
//!
//! The clients of a bot log in one after the other, so a later client would miss the first events. These events are kept
//! for a minute, and the later client gets them after its guilds.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tokio::time::Instant;

use apolo_base::model::{BotShard, Checkpoint, GuildId, ShardId, ShardTotal};
use apolo_discord::gateway::intents_needed;
use apolo_shards::backlog::WaitingEvent;

/// How long an event is kept, and how long after a main client is ready another client may log in and get the kept events.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(60);

/// How many bytes of events are kept. Half a backlog of the default size may wait for an absent bot, and a new session
/// passes all of that on at once. So the limit must be that high.
const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What a session passes on to the extra clients.
#[derive(Clone, Debug)]
pub(in crate::proxy) struct SharedUpdate {
    /// The session's bot shard.
    pub(crate) source: BotShard,
    pub(crate) shard: ShardId,
    pub(crate) shards: ShardTotal,
    pub(crate) content: UpdateContent,
}

#[derive(Clone, Debug)]
pub(in crate::proxy) enum UpdateContent {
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

/// The events of the last minute, kept only while another login is likely: until a minute after a main client has become
/// ready or has left, or after any client's connection has broken.
#[derive(Debug, Default)]
pub(super) struct RecentEvents {
    kept: VecDeque<(Instant, SharedUpdate)>,
    bytes: usize,
    /// How many events were offered. The kept ones are the last of them.
    count: u64,
    until: Option<Instant>,
    /// The kept events that another start's process has got since.
    handled_elsewhere: BTreeSet<(ShardId, Checkpoint)>,
}

impl SharedUpdate {
    pub(in crate::proxy) fn bytes(&self) -> usize {
        match &self.content {
            UpdateContent::Event(event) => event.raw.len(),
            UpdateContent::Held(raw) => raw.len(),
            UpdateContent::Guilds { guilds, .. } => size_of_val(guilds.as_slice()),
        }
    }

    /// Whether this update is an event that `intents` bring, and `others` do not.
    pub(super) fn is_only_for(&self, intents: u64, others: u64) -> bool {
        let UpdateContent::Event(event) = &self.content else { return false };
        let needed = intents_needed(event.name.as_str(), event.guild.is_some()).bits();
        intents & needed != 0 && others & needed == 0
    }

    /// Whether a client can use this update after it has got the newest guilds. A command would have expired, and an
    /// answer is only for the client that has asked.
    fn is_of_use_later(&self) -> bool {
        let UpdateContent::Event(event) = &self.content else { return false };
        let name = event.name.as_str();
        let is_answer =
            matches!(name, "GUILD_MEMBERS_CHUNK" | "VOICE_SERVER_UPDATE" | "RATE_LIMITED");
        !is_answer && !matches!(name, "READY" | "INTERACTION_CREATE")
    }
}

impl RecentEvents {
    /// Keeps the events of the next minute.
    pub(super) fn keep_from(&mut self, now: Instant) {
        self.until = Some(now + KEPT_FOR);
    }

    pub(super) fn add(&mut self, update: &SharedUpdate, now: Instant) {
        if update.is_of_use_later() {
            self.count += 1;
            if self.is_keeping(now) {
                self.bytes += update.bytes();
                self.kept.push_back((now, update.clone()));
            }
        }
        self.expire(now);
    }

    /// Names this moment for [`Self::since`].
    pub(super) const fn position(&self) -> u64 {
        self.count
    }

    /// The kept events after a position.
    pub(super) fn since(&self, position: u64) -> impl Iterator<Item = &SharedUpdate> {
        let later = usize::try_from(self.count - position).unwrap_or(usize::MAX);
        let kept = self.kept.iter().skip(self.kept.len().saturating_sub(later));
        kept.map(|(_, update)| update).filter(|update| match &update.content {
            UpdateContent::Event(event) => {
                !self.handled_elsewhere.contains(&(update.shard, event.position))
            }
            UpdateContent::Held(_) | UpdateContent::Guilds { .. } => true,
        })
    }

    /// Gives this event to no later client, because the process that the start has displaced gets it now.
    pub(super) fn leave_out(&mut self, shard: ShardId, position: Checkpoint) {
        if !self.kept.is_empty() {
            self.handled_elsewhere.insert((shard, position));
        }
    }

    /// Whether events after this position are no longer kept.
    pub(super) fn has_dropped_since(&self, position: u64) -> bool {
        self.count - position > self.kept.len() as u64
    }

    pub(super) fn expire(&mut self, now: Instant) {
        if !self.is_keeping(now) {
            (self.kept, self.bytes, self.handled_elsewhere) = Default::default();
        }
        while let Some((_, update)) =
            self.kept.pop_front_if(|(at, _)| self.bytes > KEPT_BYTES_MAX || now >= *at + KEPT_FOR)
        {
            self.bytes -= update.bytes();
        }
    }

    fn is_keeping(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}
