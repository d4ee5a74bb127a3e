//! Parses what a client sends, and checks that it may be sent now.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tokio::time::Instant;
use twilight_model::gateway::Intents;

use super::{
    rules::{Rule, Violation},
    session::{Compression, SessionTransport},
    world::MembersQuery,
};
use apolo_base::model::{GuildId, ShardId, ShardTotal};

/// What a client has sent on this connection so far.
#[derive(Debug, Default)]
pub(super) struct ProtocolState {
    /// Whether an IDENTIFY or a RESUME was accepted.
    authenticated: bool,
    /// When the payloads of the last minute arrived, at most [`SENDS_MAX`].
    sends: VecDeque<Instant>,
}

/// A valid payload.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Request {
    /// Op 1.
    Heartbeat(Option<u64>),
    /// Op 2.
    Identify(Identify),
    /// Op 6.
    Resume(Resume),
    /// Op 8.
    Members { query: MembersQuery, presences: bool },
    /// Op 31.
    Sounds(Vec<GuildId>),
    /// Op 4.
    Voice(VoiceRequest),
    /// Op 3, which needs no answer.
    Noted,
}

/// Op 4: the bot joins a voice channel, moves to another one, or leaves.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct VoiceRequest {
    pub guild: GuildId,
    pub channel: Option<u64>,
    pub self_mute: bool,
    pub self_deaf: bool,
}

/// Op 2, parsed but not checked, because a refused IDENTIFY counts as well.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Identify {
    pub token: String,
    pub shard: (u64, u64),
    /// `None` if it is missing or not a number.
    pub intents: Option<u64>,
    pub large_threshold: Option<u32>,
    /// Whether the client calls itself one of Discord's apps for phones.
    pub is_mobile: bool,
}

/// Op 6.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
pub(super) struct Resume {
    pub token: String,
    pub session_id: String,
    pub seq: u64,
}

#[derive(Deserialize)]
struct Envelope<'a> {
    op: u64,
    #[serde(borrow)]
    d: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct IdentifyData {
    token: String,
    properties: serde_json::Map<String, serde_json::Value>,
    shard: Option<(u64, u64)>,
    intents: Option<serde_json::Value>,
    large_threshold: Option<u32>,
}

#[derive(Deserialize)]
struct MembersData {
    guild_id: Id,
    query: Option<String>,
    limit: Option<u32>,
    user_ids: Option<UserIds>,
    presences: Option<bool>,
    nonce: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum UserIds {
    One(Id),
    Many(Vec<Id>),
}

/// Discord accepts both forms, and discord.py sends numbers.
#[derive(Deserialize)]
#[serde(untagged)]
enum Id {
    Text(String),
    Number(u64),
}

impl Id {
    fn snowflake(&self) -> Result<u64, Violation> {
        match self {
            Self::Text(text) => snowflake(text),
            Self::Number(id) => Ok(*id),
        }
    }
}

#[derive(Deserialize)]
struct VoiceData {
    guild_id: Id,
    channel_id: Option<Id>,
    #[serde(default)]
    self_mute: bool,
    #[serde(default)]
    self_deaf: bool,
}

#[derive(Deserialize)]
struct SoundsData {
    guild_ids: Vec<String>,
}

impl ProtocolState {
    /// Parses a payload.
    ///
    /// # Errors
    ///
    /// The rule that it breaks, and the close code for it.
    pub(super) fn receive(&mut self, payload: &[u8], now: Instant) -> Result<Request, Violation> {
        self.count(now)?;
        if payload.len() > PAYLOAD_MAX {
            let detail = format!("{} bytes", payload.len());
            return Err(Violation::new(Rule::PayloadSize, 4002, detail));
        }
        let envelope: Envelope<'_> = serde_json::from_slice(payload)
            .map_err(|error| Violation::new(Rule::Payload, 4002, error.to_string()))?;
        let data = envelope.d.map_or("null", RawValue::get);
        self.check_order(envelope.op)?;
        match envelope.op {
            1 => parse(data).map(Request::Heartbeat),
            2 => identify(data).map(Request::Identify),
            3 => parse::<serde_json::Map<String, serde_json::Value>>(data).map(|_| Request::Noted),
            4 => voice(data).map(Request::Voice),
            6 => parse(data).map(Request::Resume),
            8 => members(data),
            31 => sounds(data).map(Request::Sounds),
            op => Err(Violation::new(Rule::Opcode, 4001, format!("op {op}"))),
        }
    }

    /// Records that an IDENTIFY or a RESUME was accepted.
    pub(super) const fn authenticate(&mut self) {
        self.authenticated = true;
    }

    fn check_order(&self, op: u64) -> Result<(), Violation> {
        match op {
            2 | 6 if self.authenticated => {
                let detail = format!("op {op} after IDENTIFY or RESUME");
                Err(Violation::new(Rule::AlreadyAuthenticated, 4005, detail))
            }
            3 | 4 | 8 | 31 if !self.authenticated => {
                let detail = format!("op {op} before IDENTIFY or RESUME");
                Err(Violation::new(Rule::NotAuthenticated, 4003, detail))
            }
            _ => Ok(()),
        }
    }

    fn count(&mut self, now: Instant) -> Result<(), Violation> {
        while self.sends.front().is_some_and(|&sent| now >= sent + SENDS_PERIOD) {
            self.sends.pop_front();
        }
        if self.sends.len() >= SENDS_MAX {
            let detail = format!("{} payloads in {SENDS_PERIOD:?}", SENDS_MAX + 1);
            return Err(Violation::new(Rule::SendRate, 4008, detail));
        }
        self.sends.push_back(now);
        Ok(())
    }
}

/// Reads `v`, `encoding` and `compress` from the gateway's URL.
///
/// # Errors
///
/// A [`Rule::Version`] violation closes the connection with 4012. A [`Rule::Encoding`] violation is answered with HTTP
/// status 400 instead of the upgrade.
pub(super) fn transport(query: &str) -> Result<SessionTransport, Violation> {
    let value = |name: &str| {
        url::form_urlencoded::parse(query.as_bytes())
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.into_owned())
    };
    let encoding = value("encoding").unwrap_or_else(|| "json".to_owned());
    if encoding != "json" {
        let detail = format!("encoding={encoding}: the simulator supports only json");
        return Err(Violation::new(Rule::Encoding, 4000, detail));
    }
    let compression = match value("compress").as_deref() {
        None | Some("") => Compression::None,
        Some("zlib-stream") => Compression::Zlib,
        Some("zstd-stream") => Compression::Zstd,
        Some(other) => {
            return Err(Violation::new(Rule::Encoding, 4000, format!("compress={other}")));
        }
    };
    let version = value("v").unwrap_or_default();
    match version.parse() {
        Ok(version @ 9..=10) => Ok(SessionTransport { version, compression }),
        _ => Err(Violation::new(Rule::Version, 4012, format!("v={version}"))),
    }
}

/// For a client that asked for a version that does not exist: used until its connection is closed.
pub(super) const FALLBACK: SessionTransport =
    SessionTransport { version: 10, compression: Compression::None };

fn parse<T: DeserializeOwned>(data: &str) -> Result<T, Violation> {
    serde_json::from_str(data)
        .map_err(|error| Violation::new(Rule::Payload, 4002, error.to_string()))
}

fn identify(data: &str) -> Result<Identify, Violation> {
    let data: IdentifyData = parse(data)?;
    if data.large_threshold.is_some_and(|threshold| !(50..=250).contains(&threshold)) {
        return Err(Violation::new(
            Rule::Payload,
            4002,
            "large_threshold is not between 50 and 250",
        ));
    }
    let intents = data.intents.as_ref().and_then(serde_json::Value::as_u64);
    let browser =
        ["browser", "$browser"].iter().find_map(|key| data.properties.get(*key)?.as_str());
    let is_mobile = matches!(browser, Some("Discord iOS" | "Discord Android"));
    let IdentifyData { token, shard, large_threshold, .. } = data;
    Ok(Identify { token, shard: shard.unwrap_or((0, 1)), intents, large_threshold, is_mobile })
}

impl Identify {
    /// The shard and the intents.
    ///
    /// # Errors
    ///
    /// Close codes 4010, 4013 and 4014.
    pub(super) fn check(
        &self,
        shard_multiple: u32,
        disallowed_intents: u64,
    ) -> Result<(ShardId, ShardTotal, u64), Violation> {
        let (id, total) = self.shard;
        let bad_shard = || Violation::new(Rule::Shard, 4010, format!("shard [{id}, {total}]"));
        let id = u32::try_from(id).map_err(|_| bad_shard())?;
        let total = u32::try_from(total).ok().and_then(|total| ShardTotal::new(total).ok());
        let total = total
            .filter(|total| id < total.get() && total.get() % shard_multiple.max(1) == 0)
            .ok_or_else(bad_shard)?;
        let intents = self.intents.filter(|bits| bits & !Intents::all().bits() == 0);
        let intents = intents.ok_or_else(|| {
            Violation::new(Rule::Intents, 4013, format!("intents {:?}", self.intents))
        })?;
        if intents & disallowed_intents != 0 {
            let detail = format!("intents {intents}, of which {disallowed_intents} are disallowed");
            return Err(Violation::new(Rule::DisallowedIntents, 4014, detail));
        }
        Ok((ShardId(id), total, intents))
    }
}

fn members(data: &str) -> Result<Request, Violation> {
    let data: MembersData = parse(data)?;
    let users = match data.user_ids {
        None => Vec::new(),
        Some(UserIds::One(user)) => vec![user.snowflake()?],
        Some(UserIds::Many(users)) => users.iter().map(Id::snowflake).collect::<Result<_, _>>()?,
    };
    if users.is_empty() && data.query.is_none() {
        return Err(Violation::new(Rule::Payload, 4002, "query and user_ids are both missing"));
    }
    if users.len() > 100 {
        return Err(Violation::new(Rule::Payload, 4002, "more than 100 user_ids"));
    }
    let query = MembersQuery {
        guild: GuildId(data.guild_id.snowflake()?),
        prefix: data.query.unwrap_or_default(),
        limit: data.limit.unwrap_or(0),
        users,
        // Discord ignores a longer nonce (Gateway docs, "Request Guild Members").
        nonce: data.nonce.filter(|nonce| nonce.len() <= 32),
    };
    Ok(Request::Members { query, presences: data.presences == Some(true) })
}

fn voice(data: &str) -> Result<VoiceRequest, Violation> {
    let VoiceData { guild_id, channel_id, self_mute, self_deaf } = parse(data)?;
    let channel = channel_id.map(|channel| channel.snowflake()).transpose()?;
    Ok(VoiceRequest { guild: GuildId(guild_id.snowflake()?), channel, self_mute, self_deaf })
}

fn sounds(data: &str) -> Result<Vec<GuildId>, Violation> {
    let data: SoundsData = parse(data)?;
    data.guild_ids.iter().map(|guild| snowflake(guild).map(GuildId)).collect()
}

fn snowflake(text: &str) -> Result<u64, Violation> {
    text.parse().map_err(|_| Violation::new(Rule::Payload, 4002, format!("snowflake {text:?}")))
}

/// The largest payload that a client may send (Gateway docs, "Sending Events").
pub(super) const PAYLOAD_MAX: usize = 4_096;

/// How many payloads a client may send on one connection in [`SENDS_PERIOD`] (Gateway docs, "Rate Limiting").
pub(super) const SENDS_MAX: usize = 120;

/// The period of [`SENDS_MAX`].
const SENDS_PERIOD: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTIFY: &str =
        r#"{"op":2,"d":{"token":"t","properties":{},"shard":[1,4],"intents":513,"new":1}}"#;

    fn code(protocol: &mut ProtocolState, payload: &str) -> u16 {
        protocol.receive(payload.as_bytes(), Instant::now()).unwrap_err().code
    }

    fn open() -> ProtocolState {
        let mut protocol = ProtocolState::default();
        protocol.authenticate();
        protocol
    }

    #[test]
    fn heartbeats_are_allowed_at_any_time() {
        for mut protocol in [ProtocolState::default(), open()] {
            let beat = protocol.receive(br#"{"op":1,"d":null}"#, Instant::now());

            assert_eq!(beat, Ok(Request::Heartbeat(None)));
        }
    }

    #[test]
    fn an_identify_is_read_and_unknown_keys_are_ignored() {
        let request = ProtocolState::default().receive(IDENTIFY.as_bytes(), Instant::now());

        let expected = Identify {
            token: "t".into(),
            shard: (1, 4),
            intents: Some(513),
            large_threshold: None,
            is_mobile: false,
        };
        assert_eq!(request, Ok(Request::Identify(expected)));
    }

    #[test]
    fn order_matters() {
        assert_eq!(code(&mut ProtocolState::default(), r#"{"op":3,"d":{}}"#), 4003);
        assert_eq!(code(&mut open(), IDENTIFY), 4005);
        let resume = r#"{"op":6,"d":{"token":"t","session_id":"s","seq":1}}"#;
        assert_eq!(code(&mut open(), resume), 4005);
    }

    #[test]
    fn each_invalid_payload_has_its_close_code() {
        let long = format!(r#"{{"op":1,"d":null,"x":"{}"}}"#, "x".repeat(PAYLOAD_MAX));
        let cases = [
            (long.as_str(), 4002),
            ("{", 4002),
            ("[]", 4002),
            (r#"{"d":1}"#, 4002),
            (r#"{"op":1,"d":"x"}"#, 4002),
            (r#"{"op":99,"d":null}"#, 4001),
            (r#"{"op":0,"d":null}"#, 4001),
            (r#"{"op":2,"d":{"token":"t"}}"#, 4002),
        ];

        for (payload, expected) in cases {
            assert_eq!(code(&mut ProtocolState::default(), payload), expected, "{payload:.80}");
        }
    }

    #[test]
    fn an_identify_with_a_wrong_shard_or_wrong_intents_has_its_code() {
        let check = |shard, intents, multiple, disallowed| {
            let identify = Identify {
                token: "t".into(),
                shard,
                intents,
                large_threshold: None,
                is_mobile: false,
            };
            identify.check(multiple, disallowed).map_err(|violation| violation.code)
        };

        assert_eq!(check((3, 4), Some(1), 2, 2), Ok((ShardId(3), ShardTotal::new(4).unwrap(), 1)));
        assert_eq!(check((4, 4), Some(1), 1, 0), Err(4010));
        assert_eq!(check((0, 0), Some(1), 1, 0), Err(4010));
        assert_eq!(check((0, 5), Some(1), 2, 0), Err(4010));
        assert_eq!(check((u64::MAX, u64::MAX), Some(1), 1, 0), Err(4010));
        assert_eq!(check((0, 1), None, 1, 0), Err(4013));
        assert_eq!(check((0, 1), Some(1 << 40), 1, 0), Err(4013));
        assert_eq!(check((0, 1), Some(3), 1, 2), Err(4014));
    }

    #[test]
    fn the_121st_payload_of_a_minute_is_one_too_many() {
        let start = Instant::now();
        let mut protocol = ProtocolState::default();
        let mut beat = |at| protocol.receive(br#"{"op":1,"d":1}"#, at);

        assert!((0..SENDS_MAX).all(|_| beat(start).is_ok()));
        let rule = beat(start + Duration::from_secs(59)).unwrap_err();
        let later = beat(start + SENDS_PERIOD);

        assert_eq!((rule.rule, rule.code), (Rule::SendRate, 4008));
        assert!(later.is_ok());
    }

    #[test]
    fn the_query_says_how_the_connection_speaks() {
        let zstd = SessionTransport { version: 10, compression: Compression::Zstd };
        assert_eq!(transport("v=10&encoding=json&compress=zstd-stream"), Ok(zstd));
        assert_eq!(transport("v=9").unwrap().compression, Compression::None);
        assert_eq!(transport("v=5&encoding=json").unwrap_err().code, 4012);
        assert_eq!(transport("encoding=json").unwrap_err().rule, Rule::Version);
        assert_eq!(transport("v=10&encoding=etf").unwrap_err().rule, Rule::Encoding);
        assert_eq!(transport("v=10&compress=lzma").unwrap_err().rule, Rule::Encoding);
    }
}
