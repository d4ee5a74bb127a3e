//! Reads the frames that a bot sends to the gateway.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::{Value, json, value::RawValue};

use apolo_base::config::Intents;
use apolo_base::model::{GuildId, IdentifyFields};

/// The longest property of an IDENTIFY that is stored.
const PROPERTY_BYTES_MAX: usize = 64;

/// A frame from a bot.
#[derive(Debug)]
pub(in crate::proxy) enum BotPayload {
    Heartbeat,
    /// A heartbeat with `"ends":true`: the process ends on purpose, and has handled the events up to this sequence number.
    LastHeartbeat(u64),
    /// Op 100: the bot's ready listeners have finished. Only a HELLO with `awaits_ready` allows it.
    Ready,
    Identify(Box<Identify>),
    Resume(Resume),
    Command(Command),
    /// An opcode that bots do not send.
    UnknownOpcode,
}

/// Op 2.
#[derive(Debug, Deserialize)]
pub(in crate::proxy) struct Identify {
    /// If the token is missing, the bot gets the error for a wrong token.
    #[serde(default)]
    pub(crate) token: String,
    #[serde(default)]
    pub(crate) shard: Option<[u64; 2]>,
    #[serde(default)]
    intents: u64,
    #[serde(default)]
    pub(crate) presence: Option<Value>,
    #[serde(default)]
    properties: Value,
    #[serde(default)]
    large_threshold: Value,
    #[serde(default)]
    capabilities: Value,
}

/// Op 6.
#[derive(Debug, Deserialize)]
pub(in crate::proxy) struct Resume {
    pub(crate) token: String,
    /// discord.py sends `null` if it has lost its connection between op 9 and its next IDENTIFY. It then goes on with
    /// that until it gets op 9 again.
    pub(crate) session_id: Option<String>,
    #[serde(default)]
    pub(crate) seq: Option<u64>,
}

/// A gateway command for Discord.
#[derive(Debug)]
pub(in crate::proxy) enum Command {
    /// For every shard.
    Presence(Value),
    /// Sent unchanged to the shard of this guild.
    Guild { guild: GuildId, frame: String },
    /// Must be split by shard.
    Guilds { op: u64, guilds: Vec<GuildId> },
}

#[derive(Deserialize)]
struct Frame<'a> {
    op: u64,
    #[serde(borrow, default)]
    d: Option<&'a RawValue>,
    #[serde(default)]
    ends: bool,
}

#[derive(Deserialize)]
struct OfGuild {
    guild_id: Option<Id>,
    guild_ids: Option<Vec<Id>>,
}

/// An id, as text or as a number.
struct Id(u64);

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let id = match Value::deserialize(from)? {
            Value::String(text) => text.parse().ok(),
            // Discord also accepts a list with one id.
            Value::Array(one) if one.len() == 1 => {
                one[0].as_u64().or_else(|| one[0].as_str()?.parse().ok())
            }
            other => other.as_u64(),
        };
        id.map(Self).ok_or_else(|| D::Error::custom("not an id"))
    }
}

impl Identify {
    /// The intents, without unknown bits.
    pub(in crate::proxy) const fn intents(&self) -> u64 {
        Intents::among(self.intents).bits()
    }

    pub(in crate::proxy) fn fields(&self) -> IdentifyFields {
        // Discord still accepts the former names, which begin with `$`.
        let properties = ["$os", "$browser", "$device"].map(|former| {
            let text = [&former[1..], former].iter().find_map(|key| self.properties[key].as_str());
            let text = text.unwrap_or("unknown");
            text[..text.floor_char_boundary(PROPERTY_BYTES_MAX)].to_owned()
        });
        IdentifyFields::new(properties, self.large_threshold.as_u64())
    }

    /// The parts that the bot has set on purpose, and that do not reach Discord.
    pub(in crate::proxy) fn unused(&self, uses_fields: bool) -> Vec<String> {
        let unknown = Some(self.intents ^ self.intents()).filter(|bits| *bits != 0);
        // twilight has no way to set them.
        let capabilities = self.capabilities.as_u64().filter(|bits| *bits != 0);
        let parts = [
            unknown.map(|bits| format!("the unknown intents {bits:#x}")),
            capabilities.map(|bits| format!("the capabilities {bits:#x}")),
            if uses_fields {
                None
            } else {
                self.fields().app().map(|app| format!("the status of {app}"))
            },
        ];
        parts.into_iter().flatten().collect()
    }
}

/// Makes a frame for each group of a command's guilds. Each comes with its first guild.
pub(in crate::proxy) fn split_guilds<K: Ord>(
    op: u64,
    guilds: Vec<GuildId>,
    group_of: impl Fn(GuildId) -> K,
) -> impl Iterator<Item = (GuildId, String)> {
    let mut groups: BTreeMap<K, Vec<GuildId>> = BTreeMap::new();
    guilds.into_iter().for_each(|guild| groups.entry(group_of(guild)).or_default().push(guild));
    groups.into_values().map(move |guilds| {
        let ids: Vec<_> = guilds.iter().map(ToString::to_string).collect();
        (guilds[0], json!({ "op": op, "d": { "guild_ids": ids } }).to_string())
    })
}

impl BotPayload {
    /// Reads a frame. `None` if Discord would close the connection with 4002.
    pub(in crate::proxy) fn read(text: &str) -> Option<Self> {
        let frame: Frame<'_> = serde_json::from_str(text).ok()?;
        let data = frame.d.map_or("null", RawValue::get);
        Some(match frame.op {
            1 if frame.ends => data.parse().map_or(Self::Heartbeat, Self::LastHeartbeat),
            1 => Self::Heartbeat,
            2 => Self::Identify(serde_json::from_str(data).ok()?),
            3 => Self::Command(Command::Presence(serde_json::from_str(data).ok()?)),
            6 => Self::Resume(serde_json::from_str(data).ok()?),
            100 if frame.d.is_none() => Self::Ready,
            0 | 7 | 9 | 10 | 11 => Self::UnknownOpcode,
            op => match serde_json::from_str(data) {
                Ok(OfGuild { guild_id: Some(Id(guild)), .. }) => {
                    let frame = text.to_owned();
                    Self::Command(Command::Guild { guild: GuildId(guild), frame })
                }
                Ok(OfGuild { guild_ids: Some(ids), .. }) => {
                    let guilds = ids.into_iter().map(|Id(guild)| GuildId(guild)).collect();
                    Self::Command(Command::Guilds { op, guilds })
                }
                _ => Self::UnknownOpcode,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> BotPayload {
        BotPayload::read(text).expect("a frame")
    }

    #[test]
    fn each_opcode_is_understood_as_libraries_send_it() {
        assert!(matches!(read(r#"{"op":1,"d":251}"#), BotPayload::Heartbeat));
        assert!(matches!(read(r#"{"op":1,"d":null}"#), BotPayload::Heartbeat));
        let identify = r#"{"op":2,"d":{"token":"t","intents":513,"shard":[0,1],"properties":{"browser":"x"}}}"#;
        let BotPayload::Identify(identify) = read(identify) else { panic!("an IDENTIFY") };
        assert_eq!((&*identify.token, identify.shard, identify.intents), ("t", Some([0, 1]), 513));
        let resume = r#"{"op":6,"d":{"token":"t","session_id":"s","seq":9}}"#;
        let BotPayload::Resume(resume) = read(resume) else { panic!("a RESUME") };
        assert_eq!((resume.session_id.as_deref(), resume.seq), (Some("s"), Some(9)));
    }

    #[test]
    fn a_resume_can_name_no_session() {
        let resume = r#"{"op":6,"d":{"seq":null,"session_id":null,"token":"t"}}"#;
        let BotPayload::Resume(resume) = read(resume) else { panic!("a RESUME") };
        assert_eq!((resume.session_id, resume.seq), (None, None));
    }

    #[test]
    fn commands_name_their_guilds_as_text_or_number() {
        for id in [r#""7""#, "7", r#"["7"]"#] {
            let text = format!(r#"{{"op":8,"d":{{"guild_id":{id},"query":"","limit":0}}}}"#);
            let BotPayload::Command(Command::Guild { guild, frame }) = read(&text) else {
                panic!("a command: {text}")
            };
            assert_eq!((guild, frame), (GuildId(7), text));
        }
        let sounds = r#"{"op":31,"d":{"guild_ids":["1","2"]}}"#;
        let BotPayload::Command(Command::Guilds { op, guilds }) = read(sounds) else {
            panic!("op 31")
        };
        assert_eq!((op, guilds), (31, vec![GuildId(1), GuildId(2)]));
    }

    #[test]
    fn malformed_frames_and_unknown_opcodes_are_told_apart() {
        assert!(BotPayload::read("[]").is_none());
        assert!(BotPayload::read(r#"{"op":2,"d":7}"#).is_none());
        assert!(BotPayload::read(r#"{"op":6,"d":{}}"#).is_none());
        assert!(matches!(read(r#"{"op":10,"d":{}}"#), BotPayload::UnknownOpcode));
        assert!(matches!(read(r#"{"op":99,"d":{}}"#), BotPayload::UnknownOpcode));
    }

    #[test]
    fn each_part_of_an_identify_is_used_or_named() {
        let properties =
            json!({ "$browser": "Discord iOS", "device": "discord.py", "os": "é".repeat(99) });
        let data =
            json!({ "intents": 1 << 17 | 1, "capabilities": 1 << 15, "properties": properties });

        let identify: Identify = serde_json::from_value(data).unwrap();

        let fields = identify.fields();
        assert_eq!((identify.intents(), fields.library(), fields.os.len()), (1, "discord.py", 64));
        assert_eq!(
            identify.unused(true),
            ["the unknown intents 0x20000", "the capabilities 0x8000"]
        );
        assert_eq!(identify.unused(false)[2], "the status of Discord iOS");
    }
}
