//! The second set of shards during a resharding.
//!
//! The **live set** delivers events. The **side set** is connected, but delivers nothing. Before the switch it has the
//! new shards. Afterwards it has those old ones whose sessions hold a voice call. Side shards have ids of their own, so
//! the usual commands assign them, grant their identifies, and commit their checkpoints.
//!
//! Promises:
//!
//! - The old shards pause before the switch, which takes effect only in that pause. Every entry that may change an owner, a
//!   session or the leader ends a pause, so the switch finds the shards as the leader has compared them.
//! - No new shard resumes after an event that it has to deliver.
//! - The new sessions have higher numbers than all earlier ones.
//!
//! `apply` has the rules, and this file answers questions about both sets.

mod apply;
mod command;
mod skipped;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use command::{CallChanges, ReshardCommand, ReshardOptions, ReshardProgress, Switch};
pub use skipped::SkippedEvents;

use super::{ClusterConfig, Shard, State, shared::CopyOnWrite};
use crate::state::earlier;
use apolo_base::model::{
    GuildId, LogIndex, NodeId, SessionId, SessionNumber, ShardId, ShardSet, ShardTotal, UnixMillis,
    shard_for_guild,
};

/// What the cluster knows about its reshardings.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Resharding {
    /// The set that delivers events.
    pub live: ShardSet,
    /// The newest set that was ever created.
    pub last: ShardSet,
    /// The set that is connected beside the live one.
    pub side: Option<SideSet>,
    /// The events that each live shard skips in a session, because the bot has got them.
    skipped: BTreeMap<ShardId, (SessionNumber, SkippedEvents)>,
    /// The configurations before the last switches, the latest last. Manifests may still have them.
    pub former: Vec<ClusterConfig>,
    /// Why the last resharding was aborted, if it was.
    pub aborted: Option<String>,
}

/// Shards that are connected, but deliver nothing.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct SideSet {
    /// Which set it is.
    pub set: ShardSet,
    /// The total and the intents of its sessions.
    pub config: ClusterConfig,
    shards: CopyOnWrite<BTreeMap<ShardId, Shard>>,
    /// When it became the side set.
    pub since: UnixMillis,
    /// The guilds with a voice call that an old session has joined.
    pub calls: BTreeSet<GuildId>,
    /// The id of the bot's user, once a call has shown it.
    pub bot_user: u64,
    /// `None` after the switch.
    pub attempt: Option<Attempt>,
}

/// A resharding before its switch.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Attempt {
    /// The operator's settings.
    pub options: ReshardOptions,
    /// Whether a READY has shown that Discord accepts the new total and intents.
    pub is_proven: bool,
    /// The entry with which the present pause began.
    pub pause: Option<LogIndex>,
    /// How many pauses there have been.
    pub pauses: u32,
    /// How far the comparison is.
    pub progress: ReshardProgress,
}

impl Resharding {
    /// The new shards of a resharding that has not switched yet.
    #[must_use]
    pub fn pending(&self) -> Option<(&SideSet, &Attempt)> {
        let side = self.side.as_ref()?;
        Some((side, side.attempt.as_ref()?))
    }

    /// The entry with which the present pause began.
    #[must_use]
    pub fn pause(&self) -> Option<LogIndex> {
        self.pending()?.1.pause
    }
}

impl SideSet {
    /// The shards, by their side ids.
    #[must_use]
    pub fn shards(&self) -> &BTreeMap<ShardId, Shard> {
        &self.shards
    }

    /// The side ids of the shards that have a guild with a voice call.
    #[must_use]
    pub fn shards_with_calls(&self) -> BTreeSet<ShardId> {
        self.calls.iter().map(|guild| shard_for_guild(*guild, self.config.total).side()).collect()
    }
}

impl State {
    /// What the cluster knows about its reshardings.
    #[must_use]
    pub fn resharding(&self) -> &Resharding {
        &self.resharding
    }

    /// Whether identifies are halted because a shard has too many guilds, or the bot needs another number of shards.
    #[must_use]
    pub fn has_outgrown_shards(&self) -> bool {
        self.ledger.halted().is_some_and(|halt| halt.code == 4011) || self.has_refused_total()
    }

    /// Whether Discord has closed a shard with 4010, and another total may replace the shards.
    pub fn has_refused_total(&self) -> bool {
        !earlier::keeps_refused_total(self.format)
            && self.ledger.halted().is_some_and(|halt| halt.code == 4010)
    }

    /// Whether shards with this total may end a halt. After 4010, fewer shards may do too.
    pub fn is_mended_by(&self, total: ShardTotal) -> bool {
        self.cluster_config.is_some_and(|config| {
            total > config.total && self.has_outgrown_shards()
                || total < config.total && self.has_refused_total()
        })
    }

    /// The intents that a live session may have. One that has outlasted [`ReshardCommand::Narrow`] has more than the
    /// cluster.
    pub fn session_intents(&self) -> u64 {
        let Some(live) = self.cluster_config else { return u64::MAX };
        let earlier =
            self.resharding.former.iter().rev().take_while(|config| config.total == live.total);
        earlier.fold(live.intents, |all, config| all | config.intents)
    }

    /// A shard of either set.
    #[must_use]
    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        if id.is_side() {
            self.resharding.side.as_ref()?.shards.get(&id)
        } else {
            self.shards.get(&id)
        }
    }

    /// The shards of both sets, in order.
    pub fn all_shards(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        let side = self.resharding.side.iter().flat_map(|side| side.shards.iter());
        self.shards.iter().chain(side).map(|(id, shard)| (*id, shard))
    }

    /// The shards of both sets that `node` owns, in order.
    pub fn all_owned_by(&self, node: NodeId) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.all_shards().filter(move |(_, shard)| shard.is_owned_by(node))
    }

    /// The total and the intents with which a shard of either set connects.
    #[must_use]
    pub fn config_of(&self, id: ShardId) -> Option<ClusterConfig> {
        if id.is_side() { Some(self.resharding.side.as_ref()?.config) } else { self.cluster_config }
    }

    /// The key of a shard, which stays the same through a switch.
    #[must_use]
    pub fn key_of(&self, id: ShardId) -> ShardId {
        match self.resharding.side.as_ref() {
            Some(side) if id.is_side() => side.set.key(id),
            _ => self.resharding.live.key(id),
        }
    }

    /// The id of the shard with this key. `None` if a resharding has closed it.
    #[must_use]
    pub fn id_of(&self, key: ShardId) -> Option<ShardId> {
        if ShardSet::of_key(key) == self.resharding.live {
            return Some(key.number());
        }
        let side = self.resharding.side.as_ref()?;
        (side.set == ShardSet::of_key(key) && side.shards.contains_key(&key.side()))
            .then(|| key.side())
    }

    /// Whether a shard has to wait for the first READY of its set. If Discord refuses the set, that costs one identify.
    #[must_use]
    pub fn awaits_proof(&self, id: ShardId) -> bool {
        id > ShardId(0).side()
            && self.resharding.pending().is_some_and(|(_, attempt)| !attempt.is_proven)
    }

    /// The events that a live shard must not deliver in its present session.
    #[must_use]
    pub fn skipped_by(&self, id: ShardId) -> Option<&SkippedEvents> {
        let (session, skipped) = self.resharding.skipped.get(&id)?;
        (self.shards.get(&id)?.session()?.number == *session).then_some(skipped)
    }

    /// The old session that has a guild, before or after the switch.
    #[must_use]
    pub fn old_session_of(&self, guild: GuildId) -> Option<&SessionId> {
        let side = self.resharding.side.as_ref()?;
        let id = match side.attempt {
            Some(_) => shard_for_guild(guild, self.cluster_config?.total),
            None => shard_for_guild(guild, side.config.total).side(),
        };
        Some(&self.shard(id)?.session()?.id)
    }

    /// The key of the shard that takes a gateway command about a guild. A voice call keeps the session that has joined it.
    #[must_use]
    pub fn key_for_command(&self, guild: GuildId, is_voice: bool) -> Option<ShardId> {
        let old = self.resharding.side.as_ref().filter(|side| side.attempt.is_none());
        Some(match old.filter(|old| is_voice && old.calls.contains(&guild)) {
            Some(old) => old.set.key(shard_for_guild(guild, old.config.total)),
            None => self.resharding.live.key(shard_for_guild(guild, self.cluster_config?.total)),
        })
    }

    /// A state whose shards are those of the side set, so that the planner places that set by itself.
    #[must_use]
    pub fn of_side_set(&self) -> Option<Self> {
        let shards = self.resharding.side.as_ref()?.shards.clone();
        Some(Self { shards, resharding: CopyOnWrite::default(), ..self.without_user() })
    }

    pub(super) fn shard_mut(&mut self, id: ShardId) -> Option<&mut Shard> {
        if id.is_side() {
            self.resharding.side.as_mut()?.shards.get_mut(&id)
        } else {
            self.shards.get_mut(&id)
        }
    }

    pub(super) fn all_shards_mut(&mut self) -> impl Iterator<Item = (&ShardId, &mut Shard)> {
        let side = self.resharding.side.iter_mut().flat_map(|side| side.shards.iter_mut());
        self.shards.iter_mut().chain(side)
    }
}
