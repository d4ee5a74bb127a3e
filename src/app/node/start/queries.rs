//! Starts the queries about guilds, and the messages between bot shards.

use std::{fmt, sync::Arc};

use super::{assemble::Parts, local_shards::ipc_options, member::ClusterMember};
use crate::ports::proxy::{BotMessages, PortKind, discord_reader};
use crate::services::ipc::Handlers;
use crate::shards::agent::ShardRegistry;
use crate::shards::lookup::{DiscordReader, GuildLookup};

/// What any process can ask at any node.
pub(in crate::app::node) struct Queries {
    pub(in crate::app::node) lookup: GuildLookup,
    pub(in crate::app::node) messages: BotMessages,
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
        let shards = registry.clone();
        let copies = move |shard| shards.guilds(shard);
        Self {
            lookup: GuildLookup::new(options(), copies, Arc::downgrade(&discord)),
            messages: BotMessages::new(options(), member.lease.clone()),
            _discord: discord,
        }
    }

    /// Ends all requests in progress, and waits until no handler is running.
    pub(in crate::app::node) async fn close(&self) {
        tokio::join!(self.lookup.close(), self.messages.close());
    }
}
