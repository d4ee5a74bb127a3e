//! Keeps a session subscribed to its shards while they move or are replaced, and takes what their owners send.
//!
//! A resharding replaces all shards, and the process should not notice. By the switch, the process has acknowledged every
//! event of the old shards, and the new shards skip those events. So the session keeps its claim, its numbering and its
//! guilds, and only begins its subscriptions anew.

use std::collections::BTreeSet;

use tokio::{sync::mpsc, task::JoinSet, time::Instant};

use super::{
    BotSession, Interruption, intents::IntentFilter, load::Loads, subscriptions::OwnerUpdate,
};
use crate::proxy::{GatewayPort, connection::bot_payload::Command};
use crate::relay::{Listing, Relay, Request, Tagged, ToEntry};
use apolo_base::log::{info, warn};
use apolo_base::model::{BotShard, ShardId, ShardSet, shard_for_guild};
use apolo_consensus::state::{Shard, State, claims::BotProcess};
use apolo_discord::gateway::Intents;
use apolo_discord::guilds::MemberRequest;

/// The intents that fill a guild, or keep it up to date. A process that has begun before the shards had one of them gets
/// its guilds anew.
const CACHED: Intents = Intents::GUILD_MEMBERS
    .union(Intents::GUILD_PRESENCES)
    .union(Intents::GUILD_VOICE_STATES)
    .union(Intents::GUILD_EMOJIS_AND_STICKERS)
    .union(Intents::GUILD_SCHEDULED_EVENTS);

/// Brings the new voice servers of calls that have kept their old session. Only that session gets them from Discord.
#[derive(Debug)]
pub(super) struct OldCallServers {
    /// The data of each VOICE_SERVER_UPDATE.
    pub(super) servers: mpsc::Receiver<String>,
    sender: mpsc::Sender<String>,
    /// The set whose shards are asked.
    set: Option<ShardSet>,
    tasks: JoinSet<()>,
}

impl Default for OldCallServers {
    fn default() -> Self {
        let (sender, servers) = mpsc::channel(1);
        Self { servers, sender, set: None, tasks: JoinSet::new() }
    }
}

impl OldCallServers {
    /// Asks the old shards that have calls of this bot shard.
    pub(super) fn follow(&mut self, bot_shard: BotShard, state: &State, relay: &Relay) {
        let old = state.resharding().side.as_ref().filter(|side| side.attempt.is_none());
        if self.set == old.map(|old| old.set) {
            return;
        }
        self.set = old.map(|old| old.set);
        self.tasks = JoinSet::new();
        let Some(old) = old else { return };
        let own = old.calls.iter().filter(|guild| bot_shard.has(**guild));
        let keys: BTreeSet<ShardId> =
            own.map(|guild| old.set.key(shard_for_guild(*guild, old.config.total))).collect();
        for key in keys {
            let relay = relay.clone();
            let servers = self.sender.clone();
            self.tasks.spawn(async move { relay.voice_servers(key, bot_shard, servers).await });
        }
    }
}

impl BotSession<'_, '_> {
    /// Subscribes at the owners that this state shows.
    pub(super) fn follow_owners(&mut self, state: &State) {
        self.follow_switch(state);
        let relay = &self.gateway.relay;
        let set = self.set;
        let owner_of = |shard: ShardId| state.shards().get(&shard).and_then(Shard::assignment);
        let open = |owner, shard, subscribe, replies| {
            relay.open(owner, set.key(shard), Request::Subscribe(subscribe), replies)
        };
        for detached in self.subscriptions.follow_owners(owner_of, open, Instant::now()) {
            self.loads.forget(detached);
        }
        // A shard may have moved before the claim became resumable, and its owner may then have dropped events. So the
        // channels above end under the old value of `are_kept`, which marks that possible gap.
        self.subscriptions.are_kept =
            state.claims().of(self.claim.process.bot_shard).is_some_and(|claim| claim.is_resumable);
        self.warn_of_slow_load(Instant::now());
    }

    /// Ends a shard's channel, and forgets what has come on it and is not written yet.
    pub(super) fn detach(&mut self, shard: ShardId) {
        if self.subscriptions.detach(shard) {
            self.loads.forget(shard);
        }
    }

    /// Takes a message of an owner.
    pub(super) fn take(&mut self, message: Tagged<ToEntry>) -> Result<(), Interruption> {
        let Some(update) = self.subscriptions.take(message, Instant::now()) else { return Ok(()) };
        let bot_shard = self.claim.process.bot_shard;
        match update {
            OwnerUpdate::Detached(shard) => self.loads.forget(shard),
            OwnerUpdate::Outdated(shard) => {
                info!(%bot_shard, shard = shard.0, "a process of the bot gets a shard's guilds anew");
                self.loads.forget(shard);
            }
            OwnerUpdate::Listed(shard, listing) => self.listed(shard, listing),
            OwnerUpdate::Held(shard, event) => self.take_held(shard, event),
            OwnerUpdate::NeedsAcknowledgement => self.settle_read(),
            OwnerUpdate::Moves(shard) => {
                let relay = &self.gateway.relay;
                let key = self.set.key(shard);
                let request = Request::Continue(bot_shard, self.claim.epoch);
                self.subscriptions
                    .reopen(shard, |owner, replies| relay.open(owner, key, request, replies));
            }
            OwnerUpdate::Overrun(shard) => {
                warn!(%bot_shard, shard = shard.0, "a process of the bot has read nothing for 10 s while the shard's backlog was full, so it has to identify again");
                return Err(Interruption::Invalid);
            }
            OwnerUpdate::Unresumable => return Err(Interruption::Invalid),
        }
        Ok(())
    }

    fn listed(&mut self, shard: ShardId, listing: Listing) {
        self.learn_bot(&listing.ready);
        let Some(known) = self.subscriptions.listed(shard, listing) else { return };
        known
            .iter()
            .for_each(|guild| self.knowledge.add_guild(guild.guild, guild.before.is_some()));
        if self.life.is_live() {
            self.start_loaded();
        }
    }

    /// Forgets the old shards, if others have replaced them.
    pub(super) fn follow_switch(&mut self, state: &State) {
        let live = state.resharding().live;
        if live == self.set {
            return;
        }
        let Some(config) = state.cluster_config() else { return };
        self.set = live;
        self.shards = config.total;
        self.knowledge.set_intents(IntentFilter::new(self.claim.process.intents, config.intents));
        self.progress.remove_if(|_| true);
        self.loads = Loads::default();
        self.members.old_lists.end();
        if self.life.is_assisting() {
            self.subscriptions.switch_to(std::iter::empty());
        } else {
            self.subscriptions.switch_to(self.claim.process.bot_shard.shards(config.total));
        }
        let before =
            state.resharding().former.last().map_or(config.intents, |config| config.intents);
        if self.claim.process.intents & config.intents & !before & CACHED.bits() != 0 {
            let loading = self.subscriptions.ask_for_guilds();
            self.release_commands(|shard| !loading.contains(&shard));
        }
    }

    /// Passes on the process's postponed gateway commands, except those for shards that are not loaded. A shard must have
    /// sent its guilds first, because the shard takes earlier answers for those of another process.
    pub(super) fn release_commands(&mut self, is_loaded: impl Fn(ShardId) -> bool) {
        for command in std::mem::take(&mut self.connection.commands) {
            match command {
                Command::Guild { guild, .. } if !is_loaded(shard_for_guild(guild, self.shards)) => {
                    self.connection.commands.push(command);
                }
                _ => self.command(command),
            }
        }
    }
}

/// Whether this command requests all members of a guild, while the process has the intent for that and the shards lack it.
/// Such a command waits for the resharding that adds the intent.
pub(super) fn awaits_intent(
    gateway: &GatewayPort,
    process: &BotProcess,
    command: &Command,
) -> bool {
    let Command::Guild { guild, frame } = command else { return false };
    process.intents & !gateway.intents() & Intents::GUILD_MEMBERS.bits() != 0
        && MemberRequest::read(*guild, frame).is_some_and(|request| request.is_for_all())
}
