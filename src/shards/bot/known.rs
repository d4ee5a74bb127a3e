//! Tracks which guilds the bot in this process knows. Other guilds are introduced to it before their first event.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use tokio::sync::watch;

use super::{Context, Event};
use apolo_base::model::{Epoch, GuildId, Sequence, ShardId, Unpoisoned as _};
use apolo_discord::gateway::EventName;

/// The event that contains a whole guild.
const WHOLE: &str = "GUILD_CREATE";

/// The guilds that were introduced to the bot, for each shard. They only count for one epoch, because between two
/// epochs another node may have run the shard and got its events.
#[derive(Debug)]
pub(crate) struct KnownGuilds {
    shards: Mutex<HashMap<ShardId, (Epoch, ShardGuilds)>>,
    /// Never changes, because a bot in this process needs each guild only once.
    rounds: watch::Sender<u64>,
}

/// The guilds of one shard, and whether the bot has got each from a guild copy that was outdated.
type ShardGuilds = HashMap<GuildId, bool>;

impl Default for KnownGuilds {
    fn default() -> Self {
        Self { shards: Mutex::default(), rounds: watch::Sender::new(0) }
    }
}

impl KnownGuilds {
    /// The value for [`super::DynBot::introductions`].
    pub(crate) fn rounds(&self) -> watch::Receiver<u64> {
        self.rounds.subscribe()
    }

    /// The guild of an event as it was before the event, if the bot does not know it yet.
    pub(crate) async fn ahead_of(
        &self,
        context: &Context,
        event: &Event,
        typed: bool,
    ) -> Option<Event> {
        let guild = event.guild()?;
        if event.name() == WHOLE {
            self.with_guilds(context, |guilds| guilds.insert(guild, false));
            return None;
        }
        self.missing(context, guild, context.sequence(), typed).await
    }

    /// A guild as it was before the event `before`, if the bot does not know it yet, or has got it from a guild copy
    /// that has been brought up to date since.
    pub(crate) async fn missing(
        &self,
        context: &Context,
        guild: GuildId,
        before: Sequence,
        typed: bool,
    ) -> Option<Event> {
        let copy = context.guilds();
        let was_outdated = copy.is_outdated();
        let revision = copy.revision();
        let known = self.with_guilds(context, |guilds| guilds.get(&guild).copied());
        if known.is_some_and(|is_outdated| !is_outdated || was_outdated) {
            return None;
        }
        // If there is no guild copy yet, one may still come from another node or from a survey.
        let data = copy.guild(guild, before).await?;
        // Noted only now, because the shard may stop meanwhile. The guild copy may also be filled just after the read.
        let is_filled = copy.revision().is_some_and(|now| now != revision.unwrap_or_default());
        let is_outdated = was_outdated || is_filled || copy.is_outdated();
        self.change(context, |guilds| guilds.insert(guild, is_outdated));
        let sequence = context.sequence();
        let raw = format!(r#"{{"t":"{WHOLE}","s":{sequence},"op":0,"d":{data}}}"#);
        let name = EventName::new(WHOLE);
        let raw = Arc::new(raw);
        if !typed {
            return Some(Event::undecoded(name, raw));
        }
        Some(Event::decode(name, raw).unwrap_or_else(|(event, _)| event))
    }

    /// Uses the guilds of the context's epoch. Those of another epoch are forgotten.
    fn with_guilds<T>(&self, context: &Context, using: impl FnOnce(&mut ShardGuilds) -> T) -> T {
        let epoch = context.epoch();
        let mut shards = self.shards.lock().unpoisoned();
        let (known_under, guilds) =
            shards.entry(context.shard()).or_insert_with(|| (epoch, HashMap::new()));
        if *known_under != epoch {
            *known_under = epoch;
            *guilds = HashMap::new();
        }
        using(guilds)
    }

    /// Changes the guilds, unless another epoch has begun.
    fn change<T>(&self, context: &Context, change: impl FnOnce(&mut ShardGuilds) -> T) {
        let mut shards = self.shards.lock().unpoisoned();
        if let Some((epoch, guilds)) = shards.get_mut(&context.shard())
            && *epoch == context.epoch()
        {
            change(guilds);
        }
    }
}
