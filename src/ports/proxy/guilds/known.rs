//! Tracks which guilds a process on the cluster's gateway has, so that its library reports exactly the joins and leaves
//! that have happened. Pure.
//!
//! Libraries differ in what they take for a join. But all agree that a guild which was unavailable has only returned,
//! and that an unknown guild without the field `unavailable` was joined.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::ready::{Availability, availability, introduction};
use apolo_base::model::GuildId;

/// The guilds that a process has, and whether it considers each available.
#[derive(Debug, Default)]
pub(in crate::proxy) struct KnownGuilds(BTreeMap<GuildId, KnownAs>);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum KnownAs {
    /// READY has named it. The library waits for the guild, or for its outage.
    Awaited,
    Available,
    Unavailable,
}

impl KnownAs {
    const fn of(is_available: bool) -> Self {
        if is_available { Self::Available } else { Self::Unavailable }
    }
}

/// What to send for a guild that Discord or the guild copy has shown.
#[derive(Debug, Default, Eq, PartialEq)]
pub(in crate::proxy) struct Showing {
    /// Whether a GUILD_DELETE must first say that the guild is unavailable.
    pub(crate) has_outage: bool,
    /// The data of a GUILD_CREATE.
    pub(crate) data: Option<String>,
}

impl KnownGuilds {
    /// Records that the process has a guild.
    pub(in crate::proxy) fn add(&mut self, guild: GuildId, is_available: bool) {
        self.0.insert(guild, KnownAs::of(is_available));
    }

    /// Records that the process's READY has named a guild.
    pub(in crate::proxy) fn add_awaited(&mut self, guild: GuildId) {
        self.0.insert(guild, KnownAs::Awaited);
    }

    pub(in crate::proxy) fn is_awaited(&self, guild: GuildId) -> bool {
        self.0.get(&guild) == Some(&KnownAs::Awaited)
    }

    pub(in crate::proxy) fn all(&self) -> impl Iterator<Item = GuildId> {
        self.0.keys().copied()
    }

    pub(in crate::proxy) fn is_available(&self, guild: GuildId) -> bool {
        self.0.get(&guild) == Some(&KnownAs::Available)
    }

    /// Makes those of the awaited guilds unavailable that are late, and returns them.
    pub(in crate::proxy) fn postpone(&mut self, is_late: impl Fn(GuildId) -> bool) -> Vec<GuildId> {
        let awaited = self.0.iter().filter(|(_, known)| **known == KnownAs::Awaited);
        let late: Vec<_> =
            awaited.map(|(guild, _)| *guild).filter(|guild| is_late(*guild)).collect();
        self.0.extend(late.iter().map(|guild| (*guild, KnownAs::Unavailable)));
        late
    }

    /// Decides how to send the data of a GUILD_CREATE.
    pub(in crate::proxy) fn show(&mut self, guild: GuildId, data: String) -> Showing {
        let is_available = availability(&data) != Availability::Unavailable;
        match self.0.insert(guild, KnownAs::of(is_available)) {
            None if is_available => Showing { has_outage: false, data: Some(as_join(data)) },
            None => Showing { has_outage: false, data: Some(data) },
            Some(KnownAs::Awaited) => {
                Showing { has_outage: !is_available, data: introduction(data) }
            }
            // Most libraries ignore a guild that they have, or report a join.
            Some(known) => {
                Showing { has_outage: known == KnownAs::Available, data: introduction(data) }
            }
        }
    }

    /// Whether the process gets a GUILD_DELETE with this data.
    pub(in crate::proxy) fn delete(&mut self, guild: GuildId, data: &str) -> bool {
        if availability(data) != Availability::Unavailable {
            return self.0.remove(&guild).is_some();
        }
        let known =
            self.0.get_mut(&guild).map(|known| std::mem::replace(known, KnownAs::Unavailable));
        known.is_some_and(|known| known != KnownAs::Unavailable)
    }

    /// Removes and returns the guilds that the bot has left: those of a shard that are not among its `present` ones.
    pub(in crate::proxy) fn keep(
        &mut self,
        present: &BTreeSet<GuildId>,
        is_of_shard: impl Fn(GuildId) -> bool,
    ) -> Vec<GuildId> {
        let left =
            self.0.extract_if(.., |guild, _| is_of_shard(*guild) && !present.contains(guild));
        left.map(|(guild, _)| guild).collect()
    }
}

/// The data without the field `unavailable`.
fn as_join(data: String) -> String {
    let without = || {
        let mut guild: BTreeMap<&str, &RawValue> = serde_json::from_str(&data).ok()?;
        guild.remove("unavailable")?;
        serde_json::to_string(&guild).ok()
    };
    without().unwrap_or(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUILD: GuildId = GuildId(5);
    const JOIN: &str = r#"{"id":"5"}"#;
    const WHOLE: &str = r#"{"unavailable":false,"id":"5"}"#;
    const OUTAGE: &str = r#"{"id":"5","unavailable":true}"#;

    fn shown(known: Option<bool>, data: &str) -> (bool, Option<String>) {
        let mut guilds = KnownGuilds::default();
        known.into_iter().for_each(|is_available| guilds.add(GUILD, is_available));
        let Showing { has_outage, data } = guilds.show(GUILD, data.to_owned());
        (has_outage, data)
    }

    #[test]
    fn only_a_guild_that_the_process_does_not_have_is_a_join() {
        for data in [JOIN, WHOLE] {
            assert_eq!(shown(None, data), (false, Some(JOIN.to_owned())));
            assert_eq!(shown(Some(false), data), (false, Some(WHOLE.to_owned())));
            assert_eq!(shown(Some(true), data), (true, Some(WHOLE.to_owned())));
        }
    }

    #[test]
    fn a_join_during_an_outage_is_passed_on() {
        assert_eq!(shown(None, OUTAGE), (false, Some(OUTAGE.to_owned())));
        assert_eq!(shown(Some(true), OUTAGE), (true, None));
        assert_eq!(shown(Some(false), OUTAGE), (false, None));
    }

    #[test]
    fn an_outage_and_a_leave_are_each_told_once() {
        let mut known = KnownGuilds::default();
        known.add(GUILD, true);

        let told = [OUTAGE, OUTAGE, JOIN, JOIN].map(|data| known.delete(GUILD, data));

        assert_eq!(told, [true, false, true, false]);
    }

    #[test]
    fn a_new_list_ends_only_the_missing_guilds_of_its_own_shard() {
        let mut known = KnownGuilds::default();
        (1..=4).for_each(|guild| known.add(GuildId(guild), true));

        let left = known.keep(&BTreeSet::from([GuildId(2)]), |guild| guild.0 % 2 == 0);

        assert_eq!(left, [GuildId(4)]);
    }
}
