//! Tracks the guilds that a process has in its cache because it has fetched them from Discord's API. Pure.

use std::collections::BTreeSet;

use apolo_base::model::GuildId;

/// The fetched guilds that the bot is still in.
#[derive(Debug, Default)]
pub(super) struct FetchedGuilds {
    guilds: BTreeSet<GuildId>,
    /// The guilds whose leave the process has got, until the guild counts show it too. A READY that named one would bring it
    /// back into the cache, and the library would not report the next join.
    left: BTreeSet<GuildId>,
}

impl FetchedGuilds {
    /// Takes all guilds that the process may ever have fetched. `is_left` says which the guild counts lack.
    pub(super) fn follow(&mut self, fetched: Vec<GuildId>, is_left: impl Fn(GuildId) -> bool) {
        self.left.retain(|guild| !is_left(*guild));
        let is_kept = |guild: &GuildId| !is_left(*guild) && !self.left.contains(guild);
        self.guilds = fetched.into_iter().filter(is_kept).collect();
    }

    /// Records that the process is told of the bot's leave from this guild.
    pub(super) fn note_leave(&mut self, guild: GuildId) {
        self.guilds.remove(&guild);
        self.left.insert(guild);
    }

    pub(super) fn guilds(&self) -> impl Iterator<Item = GuildId> {
        self.guilds.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_left_guild_stays_out_until_the_counts_show_the_leave_and_a_new_join() {
        let (guild, mut fetched) = (GuildId(1), FetchedGuilds::default());
        fetched.follow(vec![guild], |_| false);
        assert_eq!(fetched.guilds().count(), 1);

        fetched.note_leave(guild);

        assert_eq!(fetched.guilds().count(), 0);
        let kept = [false, true, false].map(|is_left| {
            fetched.follow(vec![guild], |_| is_left);
            fetched.guilds().count()
        });
        assert_eq!(kept, [0, 0, 1]);
    }
}
