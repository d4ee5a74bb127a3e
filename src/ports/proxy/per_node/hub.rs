//! What the connections of the port share.

use std::{collections::BTreeSet, fmt, future::pending, sync::Arc};

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use super::{
    all_guilds::{GuildMemory, has_guild},
    named::NamedGuilds,
    opening::Sources,
    share_claims::ShareClaims,
    voice::VoiceCalls,
};
use crate::groups::{Group, Groups};
use apolo_base::model::{GuildId, NodeId, PortProcess, ShardSet, ShardShare, ShardTotal, Token};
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
    pub(super) guilds: Arc<GuildMemory>,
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
        guilds: Arc<GuildMemory>,
    ) -> Self {
        let (claims, calls, tasks) = (Arc::default(), VoiceCalls::default(), TaskTracker::new());
        let (named, presence) = (NamedGuilds::default(), json!({}));
        Self {
            groups,
            group,
            registry,
            guilds,
            states,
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
