//! The lists of a guild that events change: their elements, their first state and their maximum length.

use super::{
    profile::{Facet, Guild, User, channel_type},
    snowflake::scramble,
};
use apolo_base::model::UnixMillis;

/// An element of a list that events change.
pub(super) trait Listed: Clone {
    /// The maximum length of the list, which limits the memory of a busy guild.
    const MAX: usize;

    /// The list's first state, which is derived from the guild's id and size.
    fn first(guild: &Guild) -> Vec<Self>;

    /// The list, if an event has changed it.
    fn changed(lists: &Lists) -> Option<&Vec<Self>>;

    /// Where the changed list is stored.
    fn slot(lists: &mut Lists) -> &mut Option<Vec<Self>>;
}

macro_rules! lists {
    ($($type:ident $slot:ident $max:literal;)*) => {
        /// The lists that events have changed. All others are still derived from the guild's id.
        #[derive(Clone, Debug, Default, Eq, PartialEq)]
        pub(super) struct Lists {
            $($slot: Option<Vec<$type>>,)*
        }

        $(impl Listed for $type {
            const MAX: usize = $max;

            fn first(guild: &Guild) -> Vec<Self> {
                Self::first_of(guild)
            }

            fn changed(lists: &Lists) -> Option<&Vec<Self>> {
                lists.$slot.as_ref()
            }

            fn slot(lists: &mut Lists) -> &mut Option<Vec<Self>> {
                &mut lists.$slot
            }
        })*
    };
}

// The numbers are the maximum lengths. A list that begins with more does not grow.
lists! {
    Channel channels 100;
    Role roles 80;
    Thread threads 50;
    Emoji emojis 100;
    Sticker stickers 15;
    Sound sounds 12;
    Scheduled scheduled 8;
    Stage stages 4;
    VoiceState voice_states 64;
    ChangedMember members 64;
}

/// A channel. Most of its fields are derived from `look`, which a CHANNEL_UPDATE changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Channel {
    pub(super) id: u64,
    /// Its number among the channels that the guild began with, which determines its type. [`Channel::TICKET`] for a
    /// ticket.
    pub(super) n: u32,
    pub(super) look: u64,
    pub(super) pinned: Option<UnixMillis>,
}

impl Channel {
    /// The number of all channels that were created later. They are support tickets, each opened by a bot for one
    /// question.
    pub(super) const TICKET: u32 = u32::MAX;

    /// The guild's `n`th channel in its first state.
    pub(super) const fn nth(guild: &Guild, n: u32) -> Self {
        Self { id: guild.channel(n), n, look: guild.facet(Facet::Channel, n), pinned: None }
    }

    /// Whether it can be deleted. Messages, voice states and settings refer to all other channels.
    pub(super) const fn can_go(&self) -> bool {
        self.n == Self::TICKET
            || Guild::is_quiet(self.n) && Guild::channel_type(self.n) == channel_type::TEXT
    }

    fn first_of(guild: &Guild) -> Vec<Self> {
        guild.channel_numbers().map(|n| Self::nth(guild, n)).collect()
    }
}

/// A role.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Role {
    pub(super) id: u64,
    /// Its position, and its number among the roles that the guild began with. `@everyone` is 0, and the bot's own role
    /// is 1.
    pub(super) n: u32,
    pub(super) look: u64,
}

impl Role {
    /// Whether it can be deleted, because no member has it and no channel refers to it.
    pub(super) fn can_go(&self, guild: &Guild) -> bool {
        self.n >= guild.lasting_roles()
    }

    fn first_of(guild: &Guild) -> Vec<Self> {
        let nth = |n| Self { id: guild.role(n), n, look: guild.facet(Facet::Role, n) };
        (0..guild.roles()).map(nth).collect()
    }
}

/// A thread that is not archived.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Thread {
    pub(super) id: u64,
    pub(super) parent: u64,
    pub(super) look: u64,
    pub(super) members: u32,
    /// When the bot joined it.
    pub(super) joined: Option<UnixMillis>,
}

impl Thread {
    /// Discord stops counting a thread's members and messages at this number.
    pub(super) const COUNTED: u32 = 50;

    /// A thread in its first state.
    pub(super) const fn new(id: u64, parent: u64, look: u64) -> Self {
        let members = 1 + (look >> 24) as u32 % (Self::COUNTED - 1);
        Self { id, parent, look, members, joined: None }
    }

    /// The guild's `n`th thread in its first state. Those beyond its open threads are archived.
    pub(super) fn nth(guild: &Guild, n: u32) -> Self {
        let look = guild.facet(Facet::Thread, n);
        let parent = guild.channel(guild.text_channel(look));
        Self::new(guild.facet_id(Facet::Thread, n), parent, look)
    }

    fn first_of(guild: &Guild) -> Vec<Self> {
        (0..guild.threads()).map(|n| Self::nth(guild, n)).collect()
    }
}

/// Defines the list elements that only have an id and a `look`.
macro_rules! plain {
    ($($(#[$doc:meta])* $type:ident $facet:ident $count:ident;)*) => {
        $($(#[$doc])*
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub(super) struct $type {
            pub(super) id: u64,
            pub(super) look: u64,
        }

        impl $type {
            /// The guild's `n`th element in its first state.
            pub(super) const fn nth(guild: &Guild, n: u32) -> Self {
                Self { id: guild.facet_id(Facet::$facet, n), look: guild.facet(Facet::$facet, n) }
            }

            fn first_of(guild: &Guild) -> Vec<Self> {
                (0..guild.$count()).map(|n| Self::nth(guild, n)).collect()
            }
        })*
    };
}

plain! {
    /// An emoji.
    Emoji Emoji emojis;
    /// A sticker.
    Sticker Sticker stickers;
    /// A sound of the soundboard.
    Sound Sound sounds;
    /// A scheduled event that has not ended.
    Scheduled Scheduled scheduled_events;
}

/// A stage instance: a live stage in a channel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Stage {
    pub(super) id: u64,
    pub(super) channel: u64,
    pub(super) look: u64,
}

impl Stage {
    const fn first_of(_guild: &Guild) -> Vec<Self> {
        Vec::new()
    }
}

/// A user in a voice channel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct VoiceState {
    pub(super) user: User,
    pub(super) channel: u64,
    pub(super) look: u64,
}

impl VoiceState {
    fn first_of(guild: &Guild) -> Vec<Self> {
        let nth = |n| {
            let look = guild.facet(Facet::Member, n);
            let channel = guild.channel(guild.voice_channel(look >> 8));
            Self { user: guild.member(n), channel, look }
        };
        (0..guild.in_voice()).map(nth).collect()
    }
}

/// A member whose roles or name have changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct ChangedMember {
    pub(super) user: User,
    pub(super) look: u64,
}

impl ChangedMember {
    const fn first_of(_guild: &Guild) -> Vec<Self> {
        Vec::new()
    }
}

/// The user who created the thing with this id. It is always the same one, because it is chosen from the members that
/// the guild began with.
pub(super) fn maker(guild: &Guild, id: u64) -> User {
    guild.first_member(scramble(id))
}
