//! Gateway intents.

use std::fmt;

use crate::model::text::trimmed;

use super::Invalid;

/// One of Discord's gateway intents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NamedIntent {
    /// Discord's name for it.
    pub name: &'static str,
    /// The position of its bit.
    pub bit: u8,
    /// Whether it must be enabled in the developer portal first.
    pub privileged: bool,
}

const fn open(name: &'static str, bit: u8) -> NamedIntent {
    NamedIntent { name, bit, privileged: false }
}

const fn privileged(name: &'static str, bit: u8) -> NamedIntent {
    NamedIntent { name, bit, privileged: true }
}

/// Every intent (Gateway docs, "List of Intents" and "Privileged Intents").
pub const INTENTS: &[NamedIntent] = &[
    open("GUILDS", 0),
    privileged("GUILD_MEMBERS", 1),
    open("GUILD_MODERATION", 2),
    open("GUILD_EMOJIS_AND_STICKERS", 3),
    open("GUILD_INTEGRATIONS", 4),
    open("GUILD_WEBHOOKS", 5),
    open("GUILD_INVITES", 6),
    open("GUILD_VOICE_STATES", 7),
    privileged("GUILD_PRESENCES", 8),
    open("GUILD_MESSAGES", 9),
    open("GUILD_MESSAGE_REACTIONS", 10),
    open("GUILD_MESSAGE_TYPING", 11),
    open("DIRECT_MESSAGES", 12),
    open("DIRECT_MESSAGE_REACTIONS", 13),
    open("DIRECT_MESSAGE_TYPING", 14),
    privileged("MESSAGE_CONTENT", 15),
    open("GUILD_SCHEDULED_EVENTS", 16),
    open("AUTO_MODERATION_CONFIGURATION", 20),
    open("AUTO_MODERATION_EXECUTION", 21),
    open("GUILD_MESSAGE_POLLS", 24),
    open("DIRECT_MESSAGE_POLLS", 25),
];

/// Other names: Discord's former names, a name that twilight does not use, and the names of discord.py.
const ALIASES: &[(&str, &[&str])] = &[
    ("GUILD_BANS", &["GUILD_MODERATION"]),
    ("GUILD_EXPRESSIONS", &["GUILD_EMOJIS_AND_STICKERS"]),
    ("MEMBERS", &["GUILD_MEMBERS"]),
    ("MODERATION", &["GUILD_MODERATION"]),
    ("BANS", &["GUILD_MODERATION"]),
    ("EMOJIS", &["GUILD_EMOJIS_AND_STICKERS"]),
    ("EMOJIS_AND_STICKERS", &["GUILD_EMOJIS_AND_STICKERS"]),
    ("EXPRESSIONS", &["GUILD_EMOJIS_AND_STICKERS"]),
    ("INTEGRATIONS", &["GUILD_INTEGRATIONS"]),
    ("WEBHOOKS", &["GUILD_WEBHOOKS"]),
    ("INVITES", &["GUILD_INVITES"]),
    ("VOICE_STATES", &["GUILD_VOICE_STATES"]),
    ("PRESENCES", &["GUILD_PRESENCES"]),
    ("MESSAGES", &["GUILD_MESSAGES", "DIRECT_MESSAGES"]),
    ("DM_MESSAGES", &["DIRECT_MESSAGES"]),
    ("REACTIONS", &["GUILD_MESSAGE_REACTIONS", "DIRECT_MESSAGE_REACTIONS"]),
    ("GUILD_REACTIONS", &["GUILD_MESSAGE_REACTIONS"]),
    ("DM_REACTIONS", &["DIRECT_MESSAGE_REACTIONS"]),
    ("TYPING", &["GUILD_MESSAGE_TYPING", "DIRECT_MESSAGE_TYPING"]),
    ("GUILD_TYPING", &["GUILD_MESSAGE_TYPING"]),
    ("DM_TYPING", &["DIRECT_MESSAGE_TYPING"]),
    ("AUTO_MODERATION", &["AUTO_MODERATION_CONFIGURATION", "AUTO_MODERATION_EXECUTION"]),
    ("POLLS", &["GUILD_MESSAGE_POLLS", "DIRECT_MESSAGE_POLLS"]),
    ("GUILD_POLLS", &["GUILD_MESSAGE_POLLS"]),
    ("DM_POLLS", &["DIRECT_MESSAGE_POLLS"]),
    ("DEFAULT", &["UNPRIVILEGED"]),
];

/// The letters and digits of a name in upper case. `GuildMessages`, `guild_messages` and `GUILD_MESSAGES` become the
/// same.
fn letters(name: &str) -> String {
    name.chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|character| character.to_ascii_uppercase())
        .collect()
}

/// A set of intents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Intents(u64);

impl Intents {
    /// Every intent.
    pub const ALL: Self = Self(bits(true));
    /// Every intent that need not be enabled in the developer portal.
    pub const UNPRIVILEGED: Self = Self(bits(false));

    /// The intents among these bits. Some libraries send bits that Discord does not document.
    #[doc(hidden)]
    pub const fn among(bits: u64) -> Self {
        Self(bits & Self::ALL.0)
    }

    /// Reads names separated by commas, `ALL`, `UNPRIVILEGED`, `NONE` or a number. Names may be written as in Discord's
    /// documentation, discord.js or discord.py: `GUILD_MESSAGES`, `GatewayIntentBits.GuildMessages`, `guild_messages`.
    ///
    /// # Errors
    ///
    /// [`Invalid`] names all unknown intents, or the unknown bits of a number.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        if let Ok(number) = text.trim().parse::<u64>() {
            let unknown = number & !Self::ALL.0;
            return if unknown == 0 {
                Ok(Self(number))
            } else {
                Err(Invalid::new(format!("has the bits {unknown:#x}, which are not intents")))
            };
        }
        let mut set = 0;
        let mut named = false;
        let mut wrong = Vec::new();
        let list = text.trim().trim_start_matches('[').trim_end_matches(']');
        let words = list.split([',', '|', ';', '+']).flat_map(str::split_whitespace).map(trimmed);
        for word in words.filter(|word| !word.is_empty()) {
            named = true;
            match Self::word(word) {
                Some(intents) => set |= intents.0,
                None => wrong.push(word),
            }
        }
        if !named {
            return Err(Invalid::new("names no intent"));
        }
        let Some(first) = wrong.first() else { return Ok(Self(set)) };
        let shown: Vec<_> = wrong.iter().map(|word| format!("{word:?}")).collect();
        let are = if wrong.len() == 1 { "which is not an intent" } else { "which are not intents" };
        let names = INTENTS.iter().map(|intent| intent.name).chain(["ALL", "UNPRIVILEGED"]);
        let invalid = Invalid::new(format!("has {}, {are}", shown.join(", ")));
        Err(invalid.instead_closest(&first.replace('-', "_"), names))
    }

    fn word(word: &str) -> Option<Self> {
        // discord.js writes `GatewayIntentBits.Guilds`, and discord.py `discord.Intents.all()`.
        let name = letters(word.trim_end_matches("()").rsplit('.').next()?);
        let one = |name: &str| match &*letters(name) {
            "ALL" => Some(Self::ALL),
            "UNPRIVILEGED" => Some(Self::UNPRIVILEGED),
            "NONE" => Some(Self(0)),
            name => {
                let intent = INTENTS.iter().find(|intent| letters(intent.name) == name)?;
                Some(Self(1 << intent.bit))
            }
        };
        match ALIASES.iter().find(|(other, _)| letters(other) == name) {
            Some((_, meant)) => Some(Self(
                meant.iter().filter_map(|name| one(name)).fold(0, |set, intents| set | intents.0),
            )),
            None => one(&name),
        }
    }

    /// The intents as a number, as IDENTIFY sends them.
    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// The intents in the set, in the order of their bits.
    pub fn named(self) -> impl Iterator<Item = &'static NamedIntent> {
        INTENTS.iter().filter(move |intent| self.0 & (1 << intent.bit) != 0)
    }

    /// The names of privileged intents in the set. Discord closes shards with 4014 unless they are enabled in the
    /// developer portal.
    pub fn privileged(self) -> impl Iterator<Item = &'static str> {
        self.named().filter(|intent| intent.privileged).map(|intent| intent.name)
    }
}

impl fmt::Display for Intents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::ALL => f.write_str("ALL"),
            Self::UNPRIVILEGED => f.write_str("UNPRIVILEGED"),
            Self(0) => f.write_str("NONE"),
            _ => f.write_str(&self.named().map(|intent| intent.name).collect::<Vec<_>>().join(",")),
        }
    }
}

const fn bits(with_privileged: bool) -> u64 {
    let mut set = 0;
    let mut nth = 0;
    while nth < INTENTS.len() {
        if with_privileged || !INTENTS[nth].privileged {
            set |= 1 << INTENTS[nth].bit;
        }
        nth += 1;
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_numbers_and_sets_are_understood() {
        assert_eq!(Intents::parse("GUILDS, guild_messages").unwrap().bits(), 1 | 1 << 9);
        assert_eq!(Intents::parse("513").unwrap().bits(), 513);
        assert_eq!(
            Intents::parse("unprivileged,MESSAGE_CONTENT")
                .unwrap()
                .privileged()
                .collect::<Vec<_>>(),
            ["MESSAGE_CONTENT"]
        );
        assert_eq!(Intents::parse("GUILD_BANS").unwrap().bits(), 1 << 2);
        assert_eq!(Intents::parse("0").unwrap().bits(), 0);
    }

    #[test]
    fn other_libraries_spellings_mean_the_same() {
        let wanted = Intents::parse("GUILDS,GUILD_MESSAGES").unwrap();

        for text in [
            "Guilds, GuildMessages",
            "GatewayIntentBits.Guilds | GatewayIntentBits.GuildMessages",
            "[GatewayIntentBits.Guilds, IntentsBitField.Flags.GuildMessages]",
            "guilds guild_messages",
            "'guilds','guild_messages'",
        ] {
            assert_eq!(Intents::parse(text), Ok(wanted), "{text}");
        }
        assert_eq!(Intents::parse("discord.Intents.all()"), Ok(Intents::ALL));
        assert_eq!(Intents::parse("messages").unwrap().bits(), 1 << 9 | 1 << 12);
    }

    #[test]
    fn the_error_lists_every_unknown_intent() {
        let invalid = Intents::parse("GUILDS,CATS,GUILD_MESAGES").unwrap_err();

        assert_eq!(invalid.problem, "has \"CATS\", \"GUILD_MESAGES\", which are not intents");
    }

    #[test]
    fn a_misspelled_intent_gets_a_suggestion() {
        let invalid = Intents::parse("GUILDS,GUILD_MESAGES").unwrap_err();

        assert_eq!(invalid.instead.as_deref(), Some("GUILD_MESSAGES"));
    }

    #[test]
    fn bits_that_are_no_intents_are_refused() {
        for text in ["131072", "-1", "", ",", "1.5", "99999999999999999999"] {
            assert!(Intents::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn displayed_intents_parse_back_to_the_same_value() {
        for text in ["ALL", "UNPRIVILEGED", "NONE", "GUILDS,MESSAGE_CONTENT"] {
            assert_eq!(Intents::parse(text).unwrap().to_string(), text);
        }
    }
}
