//! Starts the queries about guilds and the messages between bot shards, and tells `ipc` about this node.

use std::{fmt, sync::Arc};

use tokio::sync::watch;

use super::{assemble::Parts, member::ClusterMember};
use apolo_base::model::{Epoch, NodeId, ShardId};
use apolo_consensus::lease::OwnLease;
use apolo_consensus::state::State;
use apolo_ports::paths::{Paths, Reach};
use apolo_ports::proxy::{BotMessages, PortKind, discord_reader};
use apolo_services::ipc::{self, Handlers, Residents};
use apolo_shards::agent::ShardRegistry;
use apolo_shards::lookup::{DiscordReader, GuildLookup};

/// What any process can ask at any node.
pub(in crate::app::node) struct Queries {
    pub(crate) lookup: GuildLookup,
    pub(crate) messages: BotMessages,
    /// Owned here, because it keeps the node's port open, and a bot may keep `lookup` after the node has stopped.
    _discord: Arc<DiscordReader>,
}

impl fmt::Debug for Queries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queries").finish_non_exhaustive()
    }
}

impl Queries {
    pub(super) fn start(parts: &Parts, member: &ClusterMember, registry: &ShardRegistry) -> Self {
        let port = parts.endpoints.rest.port(PortKind::RestOnly);
        let discord = discord_reader(&parts.config.discord_api, parts.token.clone(), port);
        let discord =
            Arc::new(discord.expect("the node has accepted this URL earlier in its start"));
        let options = || ipc_options(member, registry, Handlers::default());
        let clock = parts.endpoints.rest.interactions.clock().clone();
        // Weak, because the paths keep the node's port open.
        let shards = registry.clone();
        let paths = Arc::downgrade(&parts.endpoints.rest.paths);
        let copies = move |shard| {
            let is_cut_off =
                paths.upgrade().is_some_and(|paths| paths.get().is_some_and(has_lost_gateway));
            Some((shards.guilds(shard)?, shards.is_connected(shard) && !is_cut_off))
        };
        Self {
            lookup: GuildLookup::new(options(), copies, Arc::downgrade(&discord), clock),
            messages: BotMessages::new(options(), member.lease.clone()),
            _discord: discord,
        }
    }

    /// Ends all requests in progress, and waits until no handler is running.
    pub(in crate::app::node) async fn close(&self) {
        tokio::join!(self.lookup.close(), self.messages.close());
    }
}

/// A quiet shard notices dropped packets only at its next heartbeat. The probes notice them within seconds.
fn has_lost_gateway(paths: &Paths) -> bool {
    paths.gateway.check();
    paths.gateway.reach() == Reach::Lost
}

/// The options for messages to this node's shards.
pub(super) fn ipc_options(
    member: &ClusterMember,
    registry: &ShardRegistry,
    handlers: Handlers,
) -> ipc::Options {
    ipc::Options {
        me: member.me,
        boot: member.boot,
        handlers,
        residents: Arc::new(LocalShards {
            me: member.me,
            registry: registry.clone(),
            lease: member.lease.clone(),
            states: member.raft.states(),
        }),
        states: member.raft.states(),
        transport: Some(member.transport.clone()),
    }
}

/// The shards that run on this node.
struct LocalShards {
    me: NodeId,
    registry: ShardRegistry,
    lease: OwnLease,
    /// Only the state, because Raft's handle would keep the port open. A bot may hold on to its IPC client after the
    /// node has stopped.
    states: watch::Receiver<Arc<State>>,
}

impl Residents for LocalShards {
    fn runs(&self, shard: ShardId) -> Option<Epoch> {
        let epoch = self.registry.epoch(shard)?;
        let assigned = self.states.borrow().shards().get(&shard)?.assignment()?;
        ((assigned.node, assigned.epoch) == (self.me, epoch) && self.lease.holds()).then_some(epoch)
    }

    fn has_quorum(&self) -> bool {
        self.lease.holds()
    }
}
