//! Requests for key-value data and their answers. The HTTP API, consumers and the command line use them.

use serde::{Deserialize, Serialize};

use apolo_consensus::state::kv::{Condition, KeyPath, KvOperation, ValueKind};

/// A request for the key-value data in one namespace.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KvRequest {
    /// The namespace.
    pub namespace: String,
    /// The operation.
    pub ask: KvAsk,
}

/// An operation on key-value data. Unknown fields are refused: a misspelled `ttlMs` would keep a key for ever.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum KvAsk {
    /// Reads a key. The answer is a row, or null.
    Get {
        /// The key.
        key: String,
        /// Whether this node's own copy may be used, which can be outdated.
        #[serde(default)]
        local: bool,
    },
    /// Lists keys that begin with a prefix, in order. The answer can be a part of the list: see [`KvPage`].
    List {
        /// The prefix.
        prefix: String,
        /// Only keys after this one.
        after: Option<String>,
        /// The maximum number of rows.
        #[serde(default = "most")]
        most: usize,
        /// Whether this node's own copy may be used, which can be outdated.
        #[serde(default)]
        local: bool,
    },
    /// Sets a value.
    Put {
        /// The key.
        key: String,
        /// The value.
        value: KvText,
        /// The time to live, in milliseconds.
        ttl_ms: Option<u64>,
        /// The condition for the change.
        #[serde(default)]
        expected: Expected,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: String,
        /// The condition for the change.
        #[serde(default)]
        expected: Expected,
    },
    /// Adds to a counter.
    Increment {
        /// The key.
        key: String,
        /// The amount to add.
        by: i64,
        /// The time to live of a new counter, in milliseconds.
        ttl_ms: Option<u64>,
    },
    /// Changes or removes a member's score on a leaderboard.
    Score {
        /// The leaderboard.
        key: String,
        /// The member.
        member: String,
        /// The change.
        change: ScoreChange,
    },
    /// Reads the top members of a leaderboard.
    Top {
        /// The leaderboard.
        key: String,
        /// The maximum number of members.
        #[serde(default = "most")]
        most: usize,
        /// Only members after this one.
        #[serde(default)]
        after: Option<KvScore>,
        /// Whether this node's own copy may be used, which can be outdated.
        #[serde(default)]
        local: bool,
    },
    /// Acquires a lock.
    Acquire {
        /// The key.
        key: String,
        /// The holder's name. Different holders must have different names.
        holder: String,
        /// The time to live, in milliseconds.
        ttl_ms: u64,
    },
    /// Renews a lock.
    Renew {
        /// The key.
        key: String,
        /// The token from [`KvAsk::Acquire`].
        token: u64,
        /// The new time to live, in milliseconds.
        ttl_ms: u64,
    },
    /// Releases a lock.
    Release {
        /// The key.
        key: String,
        /// The token from [`KvAsk::Acquire`].
        token: u64,
    },
    /// Waits for changes of keys that begin with a prefix.
    Watch {
        /// The prefix.
        prefix: String,
        /// The first revision to return. Without it, only new changes are returned.
        from: Option<u64>,
    },
}

/// The default maximum number of rows.
const fn most() -> usize {
    100
}

/// The condition for a change of a key.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Expected {
    /// No condition.
    #[default]
    Anything,
    /// The key must not exist.
    Absent,
    /// The key's last change must have this revision.
    Revision(u64),
    /// The key must have this value.
    Value(KvText),
}

/// The change of a score.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ScoreChange {
    /// Adds this amount.
    Add(i64),
    /// Sets the score.
    Set(i64),
    /// Removes the member.
    Remove,
}

/// Bytes in JSON: as text if they are readable, otherwise as hexadecimal digits.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum KvText {
    /// UTF-8 text.
    Text(String),
    /// Two hexadecimal digits for each byte.
    Hex(String),
}

/// A key and its data.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KvRow {
    /// The key.
    pub key: String,
    /// The kind of data.
    pub kind: ValueKind,
    /// The bytes of a value.
    pub value: Option<KvText>,
    /// The number of a counter, or the number of members of a leaderboard.
    pub number: Option<i64>,
    /// The holder of a lock.
    pub holder: Option<String>,
    /// The revision that created the key. For a lock, this is its token.
    pub created: u64,
    /// The revision of the last change.
    pub modified: u64,
    /// The remaining time to live, in milliseconds.
    pub ttl_ms: Option<u64>,
}

/// The result of a change.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KvDone {
    /// The revision of the change. `None` if nothing has changed.
    pub revision: Option<u64>,
    /// The new number of the counter, or the new score.
    pub number: Option<i64>,
    /// The lock's token.
    pub token: Option<u64>,
}

/// A member with its score.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KvScore {
    /// The member.
    pub member: String,
    /// Its score.
    pub score: i64,
}

/// The changes that a watch has found. Empty if nothing has changed for some seconds.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KvChanges {
    /// The revision to continue from.
    pub next: u64,
    /// The changes, in order.
    pub changes: Vec<KvChange>,
}

/// A change of a key.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KvChange {
    /// The revision.
    pub revision: u64,
    /// The key.
    pub key: String,
    /// What happened: `put`, `count`, `score`, `acquired`, `released`, `deleted` or `expired`.
    pub change: String,
    /// The new value.
    pub value: Option<KvText>,
    /// The new number, or the member's score.
    pub number: Option<i64>,
    /// The member, or the lock's holder.
    pub name: Option<String>,
}

/// A part of a list, in order. In JSON it is only the list. Where to continue is sent separately: see
/// [`KvAnswer::next`].
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct KvPage<R> {
    /// The rows.
    pub rows: Vec<R>,
    /// Whether more rows follow.
    #[serde(skip)]
    pub more: bool,
}

/// The answer to a request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum KvAnswer {
    /// To [`KvAsk::Get`].
    Row(Option<KvRow>),
    /// To [`KvAsk::List`].
    Rows(KvPage<KvRow>),
    /// To all changes.
    Done(KvDone),
    /// To [`KvAsk::Top`].
    Top(KvPage<KvScore>),
    /// To [`KvAsk::Watch`].
    Changes(KvChanges),
}

/// Why a request for key-value data or jobs was refused, as a sentence for the user.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RequestError {
    /// The request is invalid.
    Malformed(String),
    /// The current data does not allow it.
    Conflict(String),
    /// It is impossible at the moment. It can be repeated, because nothing has changed, or because it is only applied
    /// once.
    Unavailable(String),
    /// The outcome is unknown: it may have happened, or may still happen. Read the data before you repeat it.
    InDoubt(String),
}

impl KvAnswer {
    /// The value for `after` to get the next part of a list. `None` if there is no more.
    #[must_use]
    pub fn next(&self) -> Option<serde_json::Value> {
        match self {
            Self::Rows(page) if page.more => Some(page.rows.last()?.key.as_str().into()),
            Self::Top(page) if page.more => serde_json::to_value(page.rows.last()?).ok(),
            _ => None,
        }
    }
}

impl KvText {
    /// The bytes as text if they are readable, otherwise as hexadecimal digits.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let shown = |c: char| !c.is_control() || c == '\n' || c == '\t';
        match str::from_utf8(bytes) {
            Ok(text) if text.chars().all(shown) => Self::Text(text.to_owned()),
            _ => Self::Hex(bytes.iter().map(|byte| format!("{byte:02x}")).collect()),
        }
    }

    /// The bytes. `None` if the hexadecimal digits are invalid.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        let digits = match self {
            Self::Text(text) => return Some(text.clone().into_bytes()),
            Self::Hex(digits) => digits.as_bytes(),
        };
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let byte = |pair: &[u8]| match *pair {
            [high, low] => u8::try_from(digit(high)? * 16 + digit(low)?).ok(),
            _ => None,
        };
        digits.chunks(2).map(byte).collect()
    }
}

impl TryFrom<KvRequest> for KvOperation {
    /// What is wrong, as a sentence for the user.
    type Error = String;

    fn try_from(request: KvRequest) -> Result<Self, String> {
        let KvRequest { namespace, ask } = request;
        let at = |key: String| KeyPath::new(namespace, key);
        Ok(match ask {
            KvAsk::Put { key, value, ttl_ms, expected } => {
                let value = bytes(&value)?.into();
                let condition = condition(expected)?;
                Self::Put { path: at(key), value, ttl_ms, condition }
            }
            KvAsk::Delete { key, expected } => {
                Self::Delete { path: at(key), condition: condition(expected)? }
            }
            KvAsk::Increment { key, by, ttl_ms } => Self::Increment { path: at(key), by, ttl_ms },
            KvAsk::Score { key, member, change } => {
                let path = at(key);
                let member = member.into();
                match change {
                    ScoreChange::Add(by) => Self::AddScore { path, member, by },
                    ScoreChange::Set(score) => Self::SetScore { path, member, score },
                    ScoreChange::Remove => Self::RemoveMember { path, member },
                }
            }
            KvAsk::Acquire { key, holder, ttl_ms } => {
                Self::Acquire { path: at(key), holder: holder.into(), ttl_ms }
            }
            KvAsk::Renew { key, token, ttl_ms } => Self::Renew { path: at(key), token, ttl_ms },
            KvAsk::Release { key, token } => Self::Release { path: at(key), token },
            KvAsk::Get { .. } | KvAsk::List { .. } | KvAsk::Top { .. } | KvAsk::Watch { .. } => {
                return Err(
                    "`get`, `list`, `top` and `watch` change nothing, so they can't be writes"
                        .to_owned(),
                );
            }
        })
    }
}

fn bytes(text: &KvText) -> Result<Vec<u8>, String> {
    let wrong = || "`hex` must have an even number of digits, 0-9 and a-f".to_owned();
    text.bytes().ok_or_else(wrong)
}

fn condition(expected: Expected) -> Result<Condition, String> {
    Ok(match expected {
        Expected::Anything => Condition::Always,
        Expected::Absent => Condition::Absent,
        Expected::Revision(revision) => Condition::Revision(revision),
        Expected::Value(value) => Condition::Value(bytes(&value)?.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_text_where_they_can_be_shown_and_digits_otherwise() {
        for (bytes, shown) in [
            (&b"caf\xc3\xa9\n"[..], KvText::Text("caf\u{e9}\n".to_owned())),
            (b"\xff\x00", KvText::Hex("ff00".to_owned())),
            (b"a\x1b[31m", KvText::Hex("611b5b33316d".to_owned())),
            (b"", KvText::Text(String::new())),
        ] {
            assert_eq!(KvText::of(bytes), shown);
            assert_eq!(shown.bytes().as_deref(), Some(bytes));
        }
        for wrong in ["f", "0g", "fff"] {
            assert_eq!(KvText::Hex(wrong.to_owned()).bytes(), None, "{wrong}");
        }
    }
}
