//! Causes a certain event in a certain guild, for tests that don't want to wait for it.

use rand::SeedableRng as _;
use thiserror::Error;

use super::{
    event::WorldEvent,
    instead::instead,
    kind::EventKind,
    population::draw_members,
    profile::Guild,
    shard_world::ShardWorld,
    snowflake::{Random, scramble},
};
use apolo_base::model::{GuildId, UnixMillis, shard_for_guild};

/// Why an event can't happen in a guild.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum HappenError {
    /// The bot is not in the guild.
    #[error("the bot is not in this guild: GUILD_CREATE lets it join")]
    NotJoined,
    /// The guild is in an outage.
    #[error("the guild is in an outage: GUILD_CREATE ends it")]
    Unavailable,
    /// The bot is in the guild already.
    #[error("the bot is in this guild already")]
    Joined,
    /// The guild's id belongs to another shard.
    #[error("the guild belongs to another shard")]
    OtherShard,
    /// The event does not belong to a guild, or is only sent as an answer.
    #[error("{0} does not happen in a guild by itself")]
    NotInGuilds(&'static str),
    /// The guild has nothing that the event could be about, or no room for more.
    #[error("{0} can't happen in this guild now: {1} would have to come first")]
    Impossible(&'static str, &'static str),
}

impl ShardWorld {
    /// Causes an event of this kind in this guild now.
    ///
    /// GUILD_CREATE ends the guild's outage, or lets the bot join the guild, which can be any id that belongs to the
    /// shard. GUILD_DELETE removes the bot. For an outage, see [`Self::begin_outage_of`].
    ///
    /// # Errors
    ///
    /// [`HappenError`] if the event is impossible in the guild's current state. Nothing has changed then.
    pub fn happen(
        &mut self,
        id: GuildId,
        kind: EventKind,
        now: UnixMillis,
    ) -> Result<WorldEvent, HappenError> {
        if kind.is_direct() || kind.weight() == 0 {
            return Err(HappenError::NotInGuilds(kind.name()));
        }
        let place = self.population().find(id);
        if kind == EventKind::GuildCreate {
            return self.come(id, place, now);
        }
        let place = place.ok_or(HappenError::NotJoined)?;
        if kind == EventKind::GuildDelete {
            return Ok(self.leave(place));
        }
        let guild = &self.population().guilds()[place];
        if guild.unavailable {
            return Err(HappenError::Unavailable);
        }
        let other = instead(kind, guild);
        if other != kind {
            return Err(HappenError::Impossible(kind.name(), other.name()));
        }
        Ok(self.event_in(place, kind, None, now))
    }

    /// Begins an outage of this guild.
    ///
    /// # Errors
    ///
    /// [`HappenError::NotJoined`] and [`HappenError::Unavailable`].
    pub fn begin_outage_of(&mut self, id: GuildId) -> Result<WorldEvent, HappenError> {
        let place = self.population().find(id).ok_or(HappenError::NotJoined)?;
        if self.population().guilds()[place].unavailable {
            return Err(HappenError::Unavailable);
        }
        Ok(self.begin_outage(place))
    }

    fn come(
        &mut self,
        id: GuildId,
        place: Option<usize>,
        now: UnixMillis,
    ) -> Result<WorldEvent, HappenError> {
        if let Some(place) = place {
            if !self.population().guilds()[place].unavailable {
                return Err(HappenError::Joined);
            }
            return Ok(self.end_outage(place));
        }
        let (shard, total) = self.place();
        if shard_for_guild(id, total) != shard {
            return Err(HappenError::OtherShard);
        }
        // The size is derived from the id, so a guild that the bot joins again has the size that it began with.
        let members = draw_members(&mut Random::seed_from_u64(scramble(id.0)));
        Ok(self.join(Guild::new(id, members), now))
    }
}
