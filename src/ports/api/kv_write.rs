//! Turns a request that changes key-value data into the operation that is committed.

use super::{Expected, KvAsk, KvRequest, KvText, ScoreChange};
use crate::consensus::state::kv::{Condition, KeyPath, KvOperation};

impl TryFrom<KvRequest> for KvOperation {
    /// What is wrong, as a sentence for the user.
    type Error = String;

    fn try_from(request: KvRequest) -> Result<Self, String> {
        let KvRequest { namespace, ask } = request;
        let at = |key: String| KeyPath::new(namespace, key);
        Ok(match ask {
            KvAsk::Put { key, value, ttl_ms, expected } => {
                let (value, condition) = (bytes(&value)?.into(), condition(expected)?);
                Self::Put { path: at(key), value, ttl_ms, condition }
            }
            KvAsk::Delete { key, expected } => {
                Self::Delete { path: at(key), condition: condition(expected)? }
            }
            KvAsk::Increment { key, by, ttl_ms } => Self::Increment { path: at(key), by, ttl_ms },
            KvAsk::Score { key, member, change } => {
                let (path, member) = (at(key), member.into());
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
