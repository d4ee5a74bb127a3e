//! What events have changed in a guild. It is stored only for changed guilds; everything else is derived from the
//! guild's id.

use std::{borrow::Cow, sync::Arc};

use super::{
    edits::Edits,
    lists::{ChangedMember, Channel, Listed, Lists},
    profile::{Facet, Guild, User},
    snowflake::scramble,
};
use apolo_base::model::UnixMillis;

/// What events have changed in a guild, except its number of members.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Changes {
    /// The number that the guild's name, icon and settings are derived from. Each GUILD_UPDATE sets a new one.
    look: Option<u64>,
    /// The number that the bot's roles and name in the guild are derived from, if they have changed.
    own: Option<u64>,
    /// When the bot joined the guild, if that was while the simulator ran.
    joined: Option<UnixMillis>,
    lists: Lists,
    edits: Option<Box<Edits>>,
}

impl Guild {
    /// One of the guild's lists in its current state.
    pub(super) fn list<T: Listed>(&self) -> Cow<'_, [T]> {
        match self.changes.as_ref().and_then(|changes| T::changed(&changes.lists)) {
            Some(list) => Cow::Borrowed(list),
            None => Cow::Owned(T::first(self)),
        }
    }

    /// Like [`Self::list`], for changes. The caller must not exceed [`Listed::MAX`].
    pub(super) fn list_mut<T: Listed>(&mut self) -> &mut Vec<T> {
        let first = match self.changes.as_ref().and_then(|changes| T::changed(&changes.lists)) {
            Some(_) => None,
            None => Some(T::first(self)),
        };
        let slot = T::slot(&mut self.change().lists);
        if first.is_some() {
            *slot = first;
        }
        slot.get_or_insert_default()
    }

    /// The current state of one of the channels that the guild began with. It must not have been deleted.
    pub(super) fn first_channel(&self, n: u32) -> Channel {
        let changed = self.changes.as_ref().and_then(|own| Channel::changed(&own.lists));
        let changed = changed.and_then(|list| list.iter().find(|channel| channel.n == n));
        changed.copied().unwrap_or_else(|| Channel::nth(self, n))
    }

    /// Whether a list has its maximum length.
    pub(super) fn is_full<T: Listed>(&self) -> bool {
        self.list::<T>().len() >= T::MAX
    }

    /// The number that the guild's name, icon and settings are derived from.
    pub(super) fn look(&self, facet: Facet) -> u64 {
        match self.changes.as_ref().and_then(|changes| changes.look) {
            Some(look) => scramble(look ^ facet as u64),
            None => self.facet(facet, 0),
        }
    }

    /// Gives the guild a new name, icon and settings.
    pub(super) fn set_look(&mut self, look: u64) {
        self.change().look = Some(look);
    }

    /// The number that the bot's roles and name in the guild are derived from. `None` if they never changed.
    pub(super) fn own_look(&self) -> Option<u64> {
        self.changes.as_ref()?.own
    }

    /// Changes the bot's roles and its name in the guild.
    pub(super) fn set_own_look(&mut self, look: u64) {
        self.change().own = Some(look);
    }

    /// When the bot joined the guild.
    pub(super) fn joined(&self) -> UnixMillis {
        let joined = self.changes.as_ref().and_then(|changes| changes.joined);
        joined.unwrap_or_else(|| self.first_joined())
    }

    /// Records that the bot joins the guild now.
    pub(super) fn set_joined(&mut self, now: UnixMillis) {
        self.change().joined = Some(now);
    }

    /// The number that a member's roles and name are derived from.
    pub(super) fn member_look(&self, user: User) -> u64 {
        let changed = self.changes.as_ref().and_then(|own| ChangedMember::changed(&own.lists));
        let changed = changed.and_then(|list| list.iter().find(|member| member.user == user));
        changed.map_or_else(|| self.first_member_look(user), |member| member.look)
    }

    /// What the bot has changed over REST.
    pub(super) fn edits(&self) -> Option<&Edits> {
        self.changes.as_ref()?.edits.as_deref()
    }

    pub(super) fn edits_mut(&mut self) -> &mut Edits {
        self.change().edits.get_or_insert_default()
    }

    fn change(&mut self) -> &mut Changes {
        // Copies the changes if a session still has to send the guild as it was when the session began.
        Arc::make_mut(self.changes.get_or_insert_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::lists::Role;
    use apolo_base::model::GuildId;

    #[test]
    fn a_copy_of_a_guild_stays_as_it_was() {
        let mut guild = Guild::new(GuildId(613_425_648_685_547_541), 60);
        let count = guild.roles() as usize;
        guild.list_mut::<Role>().pop();
        let before = guild.clone();

        guild.list_mut::<Role>().clear();
        guild.set_look(7);

        assert_eq!(before.list::<Role>().len(), count - 1);
        assert!(guild.list::<Role>().is_empty());
        assert_ne!(before.look(Facet::Name), guild.look(Facet::Name));
    }

    #[test]
    fn a_list_that_nothing_has_happened_to_takes_no_memory() {
        let mut guild = Guild::new(GuildId(613_425_648_685_547_541), 60);
        let channels = guild.list::<Channel>().len();

        guild.list_mut::<Role>().pop();

        let changes = guild.changes.as_ref().unwrap();
        assert!(Channel::changed(&changes.lists).is_none());
        assert_eq!(guild.list::<Channel>().len(), channels);
    }
}
