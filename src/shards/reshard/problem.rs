//! The reasons why a resharding can't switch yet, as operators read them.

use std::{fmt, time::Duration};

use apolo_base::model::{BotShard, GuildId, ShardId};

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Problem {
    Unconnected(ShardId),
    Moves(ShardId),
    Restarted(ShardId),
    LacksGuilds(ShardId),
    WaitsForProcess(ShardId),
    /// Too many events of this shard and type have found no pair.
    Unpaired(ShardId, Option<String>),
    /// This new shard would have to resume further back than Discord allows.
    TooBusy(ShardId),
    /// The events of this shard come that much later than those of the other set.
    Late(ShardId, Duration),
    Unprobed(ShardId),
    GuildDiffers(GuildId),
    NeedsIntents(BotShard),
    /// This shard has not finished its events in the pause.
    Unsettled(ShardId),
    Interrupted,
}

impl Problem {
    /// The new shards skip their old events, so a switch would lose those that the old shards have yet to get.
    pub(super) const fn risks_loss(&self) -> bool {
        matches!(self, Self::Late(shard, _) if !shard.is_side())
    }
}

/// A shard of either set.
struct Named(ShardId);

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} shard {}", if self.0.is_side() { "new" } else { "old" }, self.0.number())
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Unconnected(it) => write!(f, "{} is not connected", Named(it)),
            Self::Moves(it) => write!(f, "{} is moving to another node", Named(it)),
            Self::Restarted(it) => {
                write!(f, "{} has just started, or its node has not answered", Named(it))
            }
            Self::LacksGuilds(it) => write!(
                f,
                "the copy of the guilds of {} is incomplete, or its disk is nearly full",
                Named(it)
            ),
            Self::WaitsForProcess(it) => write!(
                f,
                "{} waits for a process of the bot that is missing, behind, or still starting",
                Named(it)
            ),
            Self::Unpaired(it, ref name) => write!(
                f,
                "{} of {} has no equal in the other set within a second: Discord sends the two sets different events, or a shard is behind",
                name.as_deref().unwrap_or("an event"),
                Named(it)
            ),
            Self::TooBusy(it) => write!(
                f,
                "{} gets more events during the pause than Discord can repeat; choose more shards",
                Named(it)
            ),
            Self::Late(it, by) => write!(
                f,
                "{} gets events {:.1} s later than the other set",
                Named(it),
                by.as_secs_f64()
            ),
            Self::Unprobed(it) => {
                write!(f, "Discord does not answer the heartbeats of {}", Named(it))
            }
            Self::GuildDiffers(guild) => write!(
                f,
                "only one of the two sets has guild {guild}, or it is unavailable to the other"
            ),
            Self::NeedsIntents(it) => write!(
                f,
                "the process of bot shard {it} has asked for an intent that the new shards lack"
            ),
            Self::Unsettled(it) => write!(
                f,
                "the bot has not finished the events of {} within the pause; if its handlers are slow, raise --pause-max",
                Named(it)
            ),
            Self::Interrupted => f.write_str("a change of the cluster has ended the pause"),
        }
    }
}
