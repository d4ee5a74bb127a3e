//! Checks whether a bot may begin a session. Pure.

use super::bot_payload::Identify;
use apolo_base::config::Intents;
use apolo_base::model::{BOT_SHARDS_MAX, BotShard, ShardShare, ShardTotal, Token};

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

/// Compares an IDENTIFY with the node's own token and intents, and returns the process's share of the bot's `total`
/// shards. With fewer intents than the node has, the bot still gets all events.
pub(in crate::proxy) fn check(
    identify: &Identify,
    token: &Token,
    intents: u64,
    total: ShardTotal,
) -> Result<ShardShare, Refusal> {
    check_token(&identify.token, token)?;
    let share = share(identify.shard, total)?;
    check_intents(identify, intents).map(|()| share)
}

/// Checks an IDENTIFY on the cluster's gateway, apart from its token, and returns the bot shard that it asks for.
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

/// The shards for a process whose library calls itself shard `index` of `processes`.
fn share(shard: Option<[u64; 2]>, total: ShardTotal) -> Result<ShardShare, Refusal> {
    let Some([index, processes]) = shard else { return Ok(ShardShare::ALL) };
    let share = || {
        let processes = ShardTotal::new(processes.try_into().ok()?).ok()?;
        ShardShare::new(index.try_into().ok()?, processes, total)
    };
    share().ok_or_else(|| {
        let fits = |processes: &u32| total.get().is_multiple_of(*processes);
        let fitting: Vec<_> = (1..=total.get()).filter(fits).map(|it| it.to_string()).collect();
        Refusal {
            code: 4010,
            reason: "this number of shards does not fit: see apolo's log",
            advice: format!(
                "the bot asked for shard {index} of {processes}, but apolo runs its {total} shards: remove the number of shards from the bot, or, to run several processes beside each node, use one of {}",
                fitting.join(", ")
            ),
        }
    })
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

    fn checked(changed: &Value) -> Result<ShardShare, Refusal> {
        let mut identify = json!({ "token": "t0ken", "intents": 1, "shard": [0, 1] });
        for (key, value) in changed.as_object().unwrap() {
            identify[key] = value.clone();
        }
        let identify = serde_json::from_value(identify).unwrap();
        let total = ShardTotal::new(12).unwrap();
        check(&identify, &Token::parse("t0ken").unwrap(), GRANTED, total)
    }

    #[test]
    fn a_bot_with_the_nodes_token_and_some_of_its_intents_is_let_in() {
        assert_eq!(checked(&json!({})), Ok(ShardShare::ALL));
        let other = json!({ "token": "Bot t0ken", "shard": null, "intents": 3 });
        assert_eq!(checked(&other), Ok(ShardShare::ALL));
    }

    #[test]
    fn an_unknown_bit_among_the_intents_refuses_no_bot() {
        assert_eq!(checked(&json!({ "intents": 1 << 17 | 1 })), Ok(ShardShare::ALL));
    }

    #[test]
    fn one_of_several_processes_gets_its_share_of_the_shards() {
        let share = checked(&json!({ "shard": [1, 4] })).unwrap();

        assert_eq!(share.get(), (1, 4));
    }

    #[test]
    fn each_refusal_says_what_to_change() {
        let cases = [
            (json!({ "token": "another" }), 4004, "DISCORD_TOKEN"),
            (json!({ "token": "" }), 4004, "DISCORD_TOKEN"),
            (json!({ "shard": [0, 5] }), 4010, "use one of 1, 2, 3, 4, 6, 12"),
            (json!({ "shard": [4, 4] }), 4010, "remove the number of shards"),
            (json!({ "shard": [0, 0] }), 4010, "remove the number of shards"),
            (json!({ "intents": 1 << 15 | 1 << 9 | 1 }), 4014, "GUILD_MESSAGES,MESSAGE_CONTENT"),
        ];
        for (changed, code, advice) in cases {
            let refusal = checked(&changed).expect_err("it is refused");
            assert_eq!(refusal.code, code, "{changed}");
            assert!(refusal.advice.contains(advice), "{}", refusal.advice);
        }
    }
}
