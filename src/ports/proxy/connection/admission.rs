//! Checks whether a bot may begin a session. Pure.

use super::bot_payload::Identify;
use apolo_base::config::Intents;
use apolo_base::model::{BOT_SHARDS_MAX, BotShard, Token};

/// The advice for a bot with a wrong token.
pub(in crate::proxy) const OTHER_TOKEN: &str =
    "the bot has another token than this node: give both the same DISCORD_TOKEN";

/// Why a bot is turned away.
#[derive(Debug, Eq, PartialEq)]
pub(in crate::proxy) struct Refusal {
    /// Discord's close code for this.
    pub(crate) code: u16,
    /// What the bot's library may show.
    pub(crate) reason: &'static str,
    /// What to change, for the node's log.
    pub(crate) advice: String,
}

/// What a node that learns its intents does with processes that ask for more than the shards have.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct IntentVerdict {
    /// Discord has just refused these intents together. It does not say which of them.
    pub refused: u64,
    /// A process need not wait for these.
    pub promised: u64,
}

impl IntentVerdict {
    pub const fn refuses(self, asked: u64) -> bool {
        self.refused != 0 && asked & self.refused == self.refused
    }

    /// Whether a process may begin now. `live` are the intents of its shards, once these know their guilds.
    pub(in crate::proxy) fn admits(self, asked: u64, live: Option<u64>) -> Result<bool, Refusal> {
        let missing = live.map(|live| asked & !live);
        if missing != Some(0) && self.refuses(asked) {
            return Err(Refusal {
                code: 4014,
                reason: "Discord refuses the bot's intents: enable them in the developer portal",
                advice: format!(
                    "Discord refuses {}: enable it in the developer portal, or remove it from the bot",
                    Intents::among(self.refused)
                ),
            });
        }
        Ok(missing.is_some_and(|missing| missing & !self.promised == 0))
    }
}

/// Checks an IDENTIFY, apart from its token, and returns the bot shard that it asks for.
pub(in crate::proxy) fn check_bot_shard(
    identify: &Identify,
    intents: u64,
) -> Result<BotShard, Refusal> {
    let [index, total] = identify.shard.unwrap_or([0, 1]);
    let bot_shard = BotShard::new(index, total).ok_or_else(|| Refusal {
        code: 4010,
        reason: "this shard does not exist: see apolo's log",
        advice: format!("the bot asked for shard {index} of {total}: shards are counted from 0, and there can be at most {BOT_SHARDS_MAX}"),
    })?;
    check_intents(identify, intents).map(|()| bot_shard)
}

fn check_intents(identify: &Identify, intents: u64) -> Result<(), Refusal> {
    let missing = identify.intents() & !intents;
    if missing != 0 {
        return Err(Refusal {
            code: 4014,
            reason: "add the bot's intents to --intents of apolo",
            advice: format!(
                "the bot wants events that apolo does not ask Discord for: add {} to --intents, or remove it from the bot",
                Intents::among(missing)
            ),
        });
    }
    Ok(())
}

/// Compares the token of an IDENTIFY or a RESUME with the node's.
pub(in crate::proxy) fn check_token(shown: &str, token: &Token) -> Result<(), Refusal> {
    if token.admits(shown.strip_prefix("Bot ").unwrap_or(shown)) {
        return Ok(());
    }
    Err(Refusal {
        code: 4004,
        reason: "this is not the token of apolo's bot",
        advice: OTHER_TOKEN.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const GRANTED: u64 = 0b11;

    fn checked(changed: &Value) -> Result<BotShard, Refusal> {
        let mut identify = json!({ "token": "t0ken", "intents": 1, "shard": [0, 1] });
        for (key, value) in changed.as_object().unwrap() {
            identify[key] = value.clone();
        }
        let identify: Identify = serde_json::from_value(identify).unwrap();
        check_token(&identify.token, &Token::parse("t0ken").unwrap())?;
        check_bot_shard(&identify, GRANTED)
    }

    fn only_shard() -> BotShard {
        BotShard::new(0, 1).unwrap()
    }

    #[test]
    fn a_bot_with_the_nodes_token_and_some_of_its_intents_is_let_in() {
        assert_eq!(checked(&json!({})), Ok(only_shard()));
        let other = json!({ "token": "Bot t0ken", "shard": null, "intents": 3 });
        assert_eq!(checked(&other), Ok(only_shard()));
    }

    #[test]
    fn an_unknown_bit_among_the_intents_refuses_no_bot() {
        assert_eq!(checked(&json!({ "intents": 1 << 17 | 1 })), Ok(only_shard()));
    }

    #[test]
    fn each_refusal_says_what_to_change() {
        let cases = [
            (json!({ "token": "another" }), 4004, "DISCORD_TOKEN"),
            (json!({ "token": "" }), 4004, "DISCORD_TOKEN"),
            (json!({ "shard": [4, 4] }), 4010, "shards are counted from 0"),
            (json!({ "shard": [0, 0] }), 4010, "shards are counted from 0"),
            (json!({ "intents": 1 << 15 | 1 << 9 | 1 }), 4014, "GUILD_MESSAGES,MESSAGE_CONTENT"),
        ];
        for (changed, code, advice) in cases {
            let refusal = checked(&changed).expect_err("it is refused");
            assert_eq!(refusal.code, code, "{changed}");
            assert!(refusal.advice.contains(advice), "{}", refusal.advice);
        }
    }
}
