//! What the connections of the port share.

use std::{
    collections::BTreeSet,
    fmt,
    future::pending,
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::{named::NamedGuilds, opening::Sources, share_claims::ShareClaims, voice::VoiceCalls};
use crate::groups::{Group, Groups};
use apolo_base::log::warn;
use apolo_base::model::{
    GuildId, NodeId, PortProcess, ShardId, ShardSet, ShardShare, ShardTotal, Token,
    Unpoisoned as _, shard_for_guild,
};
use apolo_consensus::state::State;
use apolo_discord::gateway::DiscordClock;
use apolo_shards::agent::ShardRegistry;

/// The parts of the node that the endpoint uses once the node is a member of a cluster.
pub struct Hub {
    pub(crate) groups: Groups,
    pub(crate) group: Group,
    pub(crate) registry: ShardRegistry,
    pub(crate) states: watch::Receiver<Arc<State>>,
    /// The state when the node's last process ended.
    restored: Arc<State>,
    /// The last state in which each shard had its guild counts.
    last_counted: Mutex<Arc<State>>,
    pub(crate) me: NodeId,
    /// The bot's token. Bots use the same one here as at Discord.
    pub(crate) token: Token,
    pub(super) claims: Arc<ShareClaims>,
    pub(super) calls: VoiceCalls,
    pub(super) named: NamedGuilds,
    /// The presence of a bot that sets none.
    pub(super) presence: Value,
    pub(super) tasks: TaskTracker,
    pub(super) clock: DiscordClock,
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").finish_non_exhaustive()
    }
}

impl Hub {
    /// Connects the endpoint to the node's events and guilds.
    pub fn new(
        (groups, group): (Groups, Group),
        registry: ShardRegistry,
        (states, restored): (watch::Receiver<Arc<State>>, Arc<State>),
        me: NodeId,
        token: Token,
        clock: DiscordClock,
    ) -> Self {
        let (claims, calls, tasks) = (Arc::default(), VoiceCalls::default(), TaskTracker::new());
        let (named, presence) = (NamedGuilds::default(), json!({}));
        Self {
            groups,
            group,
            registry,
            states,
            last_counted: Mutex::new(Arc::clone(&restored)),
            restored,
            me,
            token,
            claims,
            calls,
            named,
            presence,
            tasks,
            clock,
        }
    }

    /// Sets the presence that the node's shards identify with.
    pub fn with_presence(self, presence: Option<Value>) -> Self {
        Self { presence: presence.unwrap_or(self.presence), ..self }
    }

    /// The source of guilds for a process with this share of the shards.
    pub(super) fn sources(&self, share: ShardShare) -> Sources<'_> {
        let Self { me, registry, states, claims, named, .. } = self;
        Sources { me: *me, registry, states, claims, named, share }
    }

    /// The guilds in this share that the bot has left since the node's last process ended.
    pub(super) fn guilds_left(&self, share: ShardShare) -> BTreeSet<GuildId> {
        let state = Arc::clone(&self.states.borrow());
        let mut left = BTreeSet::new();
        if self.restored.resharding().live != state.resharding().live {
            // The shards have other guilds since, so the counts of a shard can't be compared.
            return left;
        }
        for (shard, before) in
            self.restored.guild_counts().iter().filter(|(it, _)| !it.is_side() && share.has(**it))
        {
            let Some(now) = state.guild_counts().get(shard) else { continue };
            let is_left =
                |id: &GuildId| now.guilds().binary_search_by_key(id, |it| it.guild).is_err();
            left.extend(before.guilds().iter().map(|size| size.guild).filter(is_left));
        }
        left
    }

    /// Whether the bot was known to be in this guild when the node's last process ended.
    pub(super) fn had_guild(&self, guild: GuildId) -> bool {
        has_guild(&self.restored, guild) == Some(true)
    }

    /// Whether the last counts of this guild's shard lack the guild. Without any counts, the bot may be in it.
    pub(super) fn lacks_guild(&self, guild: GuildId) -> bool {
        let counted = has_guild(&self.states.borrow(), guild);
        counted.or_else(|| has_guild(&self.last_counted.lock().unpoisoned(), guild)) == Some(false)
    }

    /// Remembers the guild counts while each shard has some, because `--new-sessions` clears them.
    pub(super) fn remember_counts(&self) {
        let state = Arc::clone(&self.states.borrow());
        if has_counts(&state, |_| true) {
            *self.last_counted.lock().unpoisoned() = state;
        }
    }

    /// Waits until [`Self::guilds_everywhere`] knows all guilds in this share. That takes time only if the node has started
    /// while new shards were identifying, and so remembers no earlier counts.
    pub(super) async fn until_guilds_are_known(&self, share: ShardShare) {
        let has_share = |state: &Arc<State>| has_counts(state, |shard| share.has(shard));
        if has_counts(&self.last_counted.lock().unpoisoned(), |_| true)
            || has_share(&self.states.borrow())
        {
            return;
        }
        warn!(
            "a running process of discord.js gets READY only when all shards have identified, because it would report that the bot has left their guilds; a new process does not wait"
        );
        // If the node ends meanwhile, it closes its connections.
        let _ = self.states.clone().wait_for(has_share).await;
    }

    /// All guilds in this share, on whichever node. A shard that has not identified yet has those of the last counts.
    pub(super) fn guilds_everywhere(
        &self,
        share: ShardShare,
        total: ShardTotal,
    ) -> BTreeSet<GuildId> {
        let state = Arc::clone(&self.states.borrow());
        let earlier = Arc::clone(&self.last_counted.lock().unpoisoned());
        let is_uncounted =
            |guild: &GuildId| !state.guild_counts().contains_key(&shard_for_guild(*guild, total));
        let guilds = counted_guilds(&state).chain(counted_guilds(&earlier).filter(is_uncounted));
        guilds.filter(|guild| share.has(shard_for_guild(*guild, total))).collect()
    }

    /// The intents of the cluster.
    pub(super) fn intents(&self) -> u64 {
        self.states.borrow().cluster_config().map_or(u64::MAX, |config| config.intents)
    }

    /// The bot's number of shards, once the cluster has decided it.
    pub(super) async fn known_total(&self) -> ShardTotal {
        let mut states = self.states.clone();
        loop {
            if let Some(total) = self.total() {
                return total;
            }
            if states.changed().await.is_err() {
                // The node has ended, and closes its connections.
                return pending().await;
            }
        }
    }

    pub(super) fn live_set(&self) -> ShardSet {
        self.states.borrow().resharding().live
    }

    /// The processes that have shards of this node.
    pub(crate) fn processes(&self) -> Vec<PortProcess> {
        let process = |share: ShardShare| PortProcess {
            count: share.get().1,
            intents: self.claims.with_record(share, |record| record.intents),
        };
        self.claims.shares().into_iter().map(process).collect()
    }

    pub(super) fn total(&self) -> Option<ShardTotal> {
        self.states.borrow().cluster_config().map(|config| config.total)
    }
}

/// Whether the bot is in this guild, by the committed counts. `None` if the guild's shard has none.
fn has_guild(state: &State, guild: GuildId) -> Option<bool> {
    let shard = shard_for_guild(guild, state.cluster_config()?.total);
    let guilds = state.guild_counts().get(&shard)?.guilds();
    Some(guilds.binary_search_by_key(&guild, |size| size.guild).is_ok())
}

/// Whether each of these shards has its guild counts.
fn has_counts(state: &State, is_meant: impl Fn(ShardId) -> bool) -> bool {
    state.cluster_config().is_some_and(|config| {
        let mut shards = config.total.shards().filter(|shard| is_meant(*shard));
        shards.all(|shard| state.guild_counts().contains_key(&shard))
    })
}

fn counted_guilds(state: &State) -> impl Iterator<Item = GuildId> {
    let counts = state.guild_counts().iter().filter(|(shard, _)| !shard.is_side());
    counts.flat_map(|(_, counts)| counts.guilds()).map(|size| size.guild)
}
