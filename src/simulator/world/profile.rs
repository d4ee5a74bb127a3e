//! The first state of guilds and users. None of it is stored, because everything is derived from their ids.

use std::sync::Arc;

use super::{
    changes::Changes,
    snowflake::{WORLD_END, scramble, snowflake_at, time_of},
};
use apolo_base::model::{ApplicationId, GuildId, UnixMillis};

/// A guild, in the state that it had when this value was created.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Guild {
    /// Its id.
    pub id: GuildId,
    /// The current number of members.
    pub members: u32,
    /// The number of members that it began with. Together with the id, it determines the guild's first state.
    pub(super) size: u32,
    /// Whether it is in an outage.
    pub unavailable: bool,
    pub(super) scale: GuildScale,
    /// What events have changed. `None` for most guilds.
    pub(super) changes: Option<Arc<Changes>>,
}

/// How many channels, roles and other things a guild begins with.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum GuildScale {
    /// Like a new guild: a few members, two roles and [`TINY_CHANNELS`].
    Tiny,
    /// A GUILD_CREATE has 15 kB on average, and 43 kB at p99.
    Usual,
    /// A GUILD_CREATE has 25 kB on average, 11 kB at the median, and 128 kB at p99.
    Real,
}

/// The things that are derived from a guild's id. Each kind uses different random numbers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Facet {
    Name = 1,
    Icon,
    Channel,
    Role,
    Emoji,
    Sticker,
    Thread,
    Member,
    Rule,
    Scheduled,
    Integration,
    Sound,
}

/// Discord's numbers for the types of channels.
pub(super) mod channel_type {
    pub(in super::super) const TEXT: u8 = 0;
    pub(in super::super) const VOICE: u8 = 2;
    pub(in super::super) const CATEGORY: u8 = 4;
    pub(in super::super) const ANNOUNCEMENT: u8 = 5;
    pub(in super::super) const STAGE: u8 = 13;
    pub(in super::super) const FORUM: u8 = 15;
}

/// Channels come in groups of this size: a category, text channels, and a voice channel at the end.
const CHANNEL_GROUP: u32 = 8;

/// The numbers of a tiny guild's channels: a category, a text channel and a voice channel.
const TINY_CHANNELS: [u32; 3] = [0, 1, 6];

/// The number of simulated users. It is a power of two, so that steps of an odd size visit each user once.
const USERS: u32 = 1 << 24;

impl Guild {
    /// A guild in its first state.
    pub(super) const fn new(id: GuildId, size: u32) -> Self {
        let scale = GuildScale::Usual;
        Self { id, members: size, size, unavailable: false, scale, changes: None }
    }

    /// A guild with the same id, in its first state. A tiny one has 2 to 5 members.
    pub(super) fn with_scale(&self, scale: GuildScale) -> Self {
        let size = if scale == GuildScale::Tiny { 2 + self.size % 4 } else { self.size };
        Self { scale, ..Self::new(self.id, size) }
    }

    fn is_tiny(&self) -> bool {
        self.scale == GuildScale::Tiny
    }

    /// The random number for the `n`th thing of this kind.
    pub(super) const fn facet(&self, facet: Facet, n: u32) -> u64 {
        scramble(self.id.0 ^ scramble((facet as u64) << 32 | n as u64))
    }

    /// The id of the `n`th thing of this kind. It was created at some time after the guild.
    pub(super) const fn facet_id(&self, facet: Facet, n: u32) -> u64 {
        let born = self.born();
        let number = self.facet(facet, n);
        let life = WORLD_END.0.saturating_sub(born.0) + 1;
        snowflake_at(UnixMillis(born.0 + (number >> 22) % life), number)
    }

    /// When the guild was created.
    pub(super) const fn born(&self) -> UnixMillis {
        time_of(self.id.0)
    }

    /// When the bot joined it, unless that was while the simulator ran.
    pub(super) const fn first_joined(&self) -> UnixMillis {
        time_of(self.facet_id(Facet::Member, u32::MAX))
    }

    /// A number that grows with the guild's size: `few` for the smallest guild, and `many` for a usual one with a
    /// million members.
    fn scaled(&self, few: u32, many: u32) -> u32 {
        let size = f64::from(self.size);
        let share = match self.scale {
            GuildScale::Tiny => 0.0,
            GuildScale::Usual => (size.log10() / 6.0).powi(2),
            // This curve is fitted to the sizes of `GuildScale::Real`.
            GuildScale::Real => 1.35 / (1.0 + (750.0 / size).powf(1.2)),
        };
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "between 0 and twice `many`"
        )]
        let more = (f64::from(many - few) * share) as u32;
        few + more
    }

    /// The numbers of the channels that it begins with, including categories.
    pub(super) fn channel_numbers(&self) -> impl Iterator<Item = u32> {
        (0..self.channels()).filter(|n| !self.is_tiny() || TINY_CHANNELS.contains(n))
    }

    /// The end of [`Self::channel_numbers`].
    pub(super) fn channels(&self) -> u32 {
        self.scaled(8, 80)
    }

    /// The number of roles that it begins with, including `@everyone`.
    pub(super) fn roles(&self) -> u32 {
        if self.is_tiny() { 2 } else { self.scaled(4, 60) }
    }

    /// The number of roles that are never deleted, because members have them and channels refer to them. They are the
    /// first ones.
    pub(super) fn lasting_roles(&self) -> u32 {
        lasting(self.roles())
    }

    /// The number of emojis that it begins with.
    pub(super) fn emojis(&self) -> u32 {
        self.scaled(0, 80)
    }

    /// The number of emojis that are never changed, because reactions refer to them. They are the first ones.
    pub(super) fn lasting_emojis(&self) -> u32 {
        lasting(self.emojis())
    }

    /// The number of threads that are open at first.
    pub(super) fn threads(&self) -> u32 {
        self.scaled(0, 20)
    }

    pub(super) fn stickers(&self) -> u32 {
        self.scaled(0, 12)
    }

    pub(super) fn sounds(&self) -> u32 {
        self.scaled(0, 8)
    }

    pub(super) fn scheduled_events(&self) -> u32 {
        self.scaled(0, 4)
    }

    /// The number of members in voice channels at first. They are the guild's first members. Later, the number stays
    /// about the same.
    pub(super) fn in_voice(&self) -> u32 {
        self.scaled(0, 30).min(self.size)
    }

    pub(super) const fn channel_type(n: u32) -> u8 {
        match n % CHANNEL_GROUP {
            0 => channel_type::CATEGORY,
            5 if n == 5 => channel_type::ANNOUNCEMENT,
            6 if n % 16 == 14 => channel_type::FORUM,
            6 => channel_type::VOICE,
            7 if n % 32 == 31 => channel_type::STAGE,
            _ => channel_type::TEXT,
        }
    }

    /// Whether the `n`th channel has neither messages nor voice states.
    pub(super) const fn is_quiet(n: u32) -> bool {
        n % CHANNEL_GROUP == CHANNEL_GROUP - 1
    }

    /// The id of the `n`th channel. The first two were created together with the guild.
    pub(super) const fn channel(&self, n: u32) -> u64 {
        if n < 2 { self.id.0 + 1 + n as u64 } else { self.facet_id(Facet::Channel, n) }
    }

    /// The number of the category that contains the `n`th channel.
    pub(super) const fn category(n: u32) -> u32 {
        n - n % CHANNEL_GROUP
    }

    /// The number of a text channel. Busy channels are chosen more often.
    pub(super) fn text_channel(&self, pick: u64) -> u32 {
        // The product of two uniform random numbers is more often small, so the first groups get most of the traffic.
        let groups = u64::from(self.channels() / CHANNEL_GROUP).max(1);
        let group = ((pick & 0xffff) * ((pick >> 16) & 0xffff) * groups) >> 32;
        let within = if self.is_tiny() { 1 } else { 1 + (pick >> 32) % 4 };
        u32::try_from(group).unwrap_or(0) * CHANNEL_GROUP + u32::try_from(within).unwrap_or(1)
    }

    /// The number of channels that [`Self::voice_channel`] chooses from.
    pub(super) fn voice_channels(&self) -> u32 {
        (self.channels() / CHANNEL_GROUP).div_ceil(2).max(1)
    }

    /// The number of a voice channel.
    pub(super) fn voice_channel(&self, pick: u64) -> u32 {
        let nth = pick % u64::from(self.voice_channels());
        u32::try_from(nth).unwrap_or(0) * 2 * CHANNEL_GROUP + 6
    }

    /// The id of the `n`th role. Role 0 is `@everyone`, which has the guild's id.
    pub(super) const fn role(&self, n: u32) -> u64 {
        if n == 0 { self.id.0 } else { self.facet_id(Facet::Role, n) }
    }

    /// The `n`th member. Member 0 owns the guild. All members are different users.
    pub(super) const fn member(&self, n: u32) -> User {
        let start = self.facet(Facet::Member, 0);
        let stride = (start >> 32) as u32 | 1;
        User { number: (start as u32).wrapping_add(n.wrapping_mul(stride)) % USERS }
    }

    /// The number of members that Discord reports, which includes the bot.
    pub(super) const fn member_count(&self) -> u32 {
        self.members.saturating_add(1)
    }

    /// The member with this user id. This is the inverse of [`Self::member`].
    pub(super) fn find_member(&self, id: u64) -> Option<User> {
        let user = User::find(id)?;
        let start = self.facet(Facet::Member, 0);
        let stride = (start >> 32) as u32 | 1;
        let n = user.number.wrapping_sub(start as u32).wrapping_mul(inverse(stride)) % USERS;
        (n < self.members).then_some(user)
    }

    /// The member for any number.
    pub(super) const fn any_member(&self, pick: u64) -> User {
        self.member((pick % if self.members == 0 { 1 } else { self.members as u64 }) as u32)
    }

    /// The member for any number, among those that the guild began with.
    pub(super) const fn first_member(&self, pick: u64) -> User {
        self.member((pick % if self.size == 0 { 1 } else { self.size as u64 }) as u32)
    }

    /// The number that the roles and the name of an unchanged member are derived from.
    pub(super) const fn first_member_look(&self, user: User) -> u64 {
        self.facet(Facet::Member, 2) ^ user.trait_of(5)
    }

    /// Whether it is large, by the size that it began with. Discord sends no event when a guild becomes large.
    pub(super) const fn is_large(&self, threshold: u32) -> bool {
        self.size > threshold
    }

    /// Whether it is a community, with rules, announcements and a discovery page.
    pub(super) const fn is_community(&self) -> bool {
        self.size >= COMMUNITY
    }

    /// The number of boosts.
    pub(super) const fn boosts(&self) -> u32 {
        if self.size == 0 { 0 } else { self.size.ilog2() }
    }
}

/// Guilds of at least this size are communities.
const COMMUNITY: u32 = 500;

/// How many of a guild's first things are permanent: three quarters.
const fn lasting(count: u32) -> u32 {
    count - count / 4
}

/// The bits of a user's number that fit below the time of a snowflake.
const LOW: u32 = (1 << 22) - 1;

/// The inverse of an odd number modulo 2³². Each step of Newton's method doubles the number of correct bits.
const fn inverse(odd: u32) -> u32 {
    let mut inverse = odd;
    let mut step = 0;
    while step < 5 {
        inverse = inverse.wrapping_mul(2_u32.wrapping_sub(odd.wrapping_mul(inverse)));
        step += 1;
    }
    inverse
}

/// A simulated Discord user.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct User {
    number: u32,
}

impl User {
    /// Any user.
    pub(super) const fn any(pick: u64) -> Self {
        Self { number: (pick % USERS as u64) as u32 }
    }

    /// The user with this id. This is the inverse of [`Self::id`].
    pub(super) fn find(id: u64) -> Option<Self> {
        // The id contains the number's lower bits. The few possible higher bits are tried one after another.
        let low = id as u32 & LOW;
        (0..=USERS / (LOW + 1))
            .map(|high| Self { number: high * (LOW + 1) + low })
            .find(|user| user.number < USERS && user.id() == id)
    }

    /// The user's id. Its lower bits are those of the user's number, so users who registered in the same millisecond
    /// have different ids.
    pub(super) const fn id(self) -> u64 {
        let number = self.trait_of(0);
        let life = WORLD_END.0 - USER_FIRST;
        snowflake_at(UnixMillis(USER_FIRST + (number >> 20) % life), self.number as u64)
    }

    /// A random number for one of the user's traits.
    pub(super) const fn trait_of(self, which: u32) -> u64 {
        scramble((which as u64) << 32 | self.number as u64)
    }
}

/// The time at which the first user registered.
const USER_FIRST: u64 = 1_431_475_200_000;

/// The bot's user id, which is also its application's id. It is derived from the world's seed, so all shards and the
/// REST API use the same one.
///
/// ```
/// # mod apolo { pub use apolo_simulator as simulator; }
/// use apolo::simulator::world::bot_id;
///
/// assert_eq!(bot_id(7), bot_id(7));
/// assert_ne!(bot_id(7), bot_id(8));
/// ```
#[must_use]
pub const fn bot_id(seed: u64) -> ApplicationId {
    let number = scramble(seed ^ 0x626f_745f_6964);
    ApplicationId(snowflake_at(UnixMillis(BOT_FIRST + (number >> 22) % BOT_YEARS), number))
}

/// The earliest creation time of a bot: the start of 2019.
const BOT_FIRST: u64 = 1_546_300_800_000;

/// Bots were created within five years after [`BOT_FIRST`].
const BOT_YEARS: u64 = 5 * 31_556_952_000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn guild(members: u32) -> Guild {
        Guild::new(GuildId(613_425_648_685_547_541), members)
    }

    #[test]
    fn no_two_members_are_the_same_user() {
        let guild = guild(200_000);

        let ids: BTreeSet<u64> = (0..guild.members).map(|n| guild.member(n).id()).collect();

        assert_eq!(ids.len(), 200_000);
    }

    #[test]
    fn members_are_found_by_their_user_id_and_strangers_are_not() {
        let guild = guild(50_000);

        for n in (0..50_000).step_by(97) {
            let user = guild.member(n);
            assert_eq!(guild.find_member(user.id()), Some(user));
        }
        assert_eq!(guild.find_member(guild.member(50_000).id()), None);
        assert_eq!(guild.find_member(1), None);
    }

    #[test]
    fn picked_text_and_voice_channels_exist_and_have_the_expected_type() {
        for members in [2, 60, 5_000, 1_000_000] {
            let guild = guild(members);
            for pick in (0..2_000).map(scramble) {
                let text = guild.text_channel(pick);
                let voice = guild.voice_channel(pick);

                assert!(text < guild.channels() && voice < guild.channels());
                assert!(matches!(
                    Guild::channel_type(text),
                    channel_type::TEXT | channel_type::ANNOUNCEMENT
                ));
                assert_eq!(Guild::channel_type(voice), channel_type::VOICE);
            }
        }
    }

    #[test]
    fn nothing_is_older_than_its_guild() {
        let guild = guild(60);

        for n in 0..100 {
            assert!(time_of(guild.channel(n)) >= guild.born());
            assert!(time_of(guild.role(n)) >= guild.born());
        }
    }
}
