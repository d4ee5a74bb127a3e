//! The messages between a node and the leader, encoded by apolo's [`codec`]. A frame is a list of them.
//! A list of the details of their keys follows.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    limiter::{GlobalLimits, InvalidCount, Verdict},
    outcome::Outcome,
    route::{RequestDetail, RequestKey},
};
use apolo_base::codec::{self, CodecError};

/// The version of these messages.
const VERSION: u8 = 1;

/// A node's message to the leader. The node numbers its requests.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum ToLeader {
    /// The first message: what the node has from earlier leaders. It is answered like a heartbeat.
    Hello { limits: GlobalLimits, pauses: Vec<(RequestKey, Outcome)> },
    /// Asks for a [`FromLeader::Summary`].
    Heartbeat,
    /// Counts of invalid answers that have changed.
    Invalid(Vec<InvalidCount>),
    /// Asks for a permit.
    Ask { number: u64, key: RequestKey, patience_ms: u32 },
    /// The request was not sent, and will not be.
    Cancel { number: u64 },
    /// The request has ended.
    Report { number: u64, key: RequestKey, outcome: Outcome },
}

/// The leader's message to a node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum FromLeader {
    /// What the node needs to go on without the leader. `invalid` has only the counts that have changed.
    Summary { limits: GlobalLimits, invalid: Vec<InvalidCount> },
    /// The answer to [`ToLeader::Ask`].
    Decided { number: u64, verdict: Verdict },
}

/// A message in either direction.
pub(super) trait RestMessage: Serialize + DeserializeOwned + Send + Sync {
    fn visit_keys(&mut self, _visit: impl FnMut(&mut RequestKey)) {}
}

impl RestMessage for FromLeader {}

impl RestMessage for ToLeader {
    fn visit_keys(&mut self, mut visit: impl FnMut(&mut RequestKey)) {
        match self {
            Self::Hello { pauses, .. } => pauses.iter_mut().for_each(|(key, _)| visit(key)),
            Self::Ask { key, .. } | Self::Report { key, .. } => visit(key),
            Self::Heartbeat | Self::Invalid(_) | Self::Cancel { .. } => {}
        }
    }
}

pub(super) fn append<T: RestMessage>(bytes: Vec<u8>, messages: &mut [T]) -> Vec<u8> {
    let mut details = Vec::new();
    messages.iter_mut().for_each(|message| message.visit_keys(|key| details.push(key.detail)));
    codec::append(bytes, VERSION, &(messages, details))
}

pub(super) fn decode<T: RestMessage>(bytes: &[u8]) -> Result<Vec<T>, CodecError> {
    let (mut messages, details) = codec::decode::<(Vec<T>, Vec<RequestDetail>)>(VERSION, bytes)?;
    let mut details = details.into_iter();
    for message in &mut messages {
        message.visit_keys(|key| key.detail = details.next().unwrap_or_default());
    }
    Ok(messages)
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<Vec<ToLeader>>(bytes);
    let _ = decode::<ToLeader>(bytes);
    codec::fuzz::<Vec<FromLeader>>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rest_limit::{
        Caller, Refusal, RefusalReason,
        outcome::{BucketHeaders, LimitScope, OutcomeKind},
    };

    #[test]
    fn the_details_of_the_keys_follow_the_messages() {
        let ask = |detail| {
            let key = RequestKey { detail, ..RequestKey::blank(Caller::Bot) };
            vec![ToLeader::Heartbeat, ToLeader::Ask { number: 1, key, patience_ms: 2 }]
        };
        let mut new = ask(RequestDetail { path: 7, fields: 8, body: Some(9) });

        let bytes = append(Vec::new(), &mut new);

        assert_eq!(bytes, [1, 2, 1, 3, 1, 0, 0, 0, 2, 1, 7, 8, 1, 9]);
        assert_eq!(decode(&bytes), Ok(new));
    }

    #[test]
    fn every_message_of_version_1_is_still_read_and_written_the_same() {
        use {LimitScope::*, OutcomeKind::*};
        let key = RequestKey { route: 300, resource: 4, ..RequestKey::blank(Caller::Anonymous) };
        let bucket = Some(BucketHeaders { name: 9, limit: 5, remaining: 4, reset_ms: 1_000 });
        let limited = [Route, Shared, Global, Address].map(|scope| Limited { scope, retry_ms: 7 });
        let kinds = [Success, Failure, Lost, Forbidden, UnknownWebhook].into_iter().chain(limited);
        let reports = kinds.map(|kind| ToLeader::Report {
            number: 1,
            key,
            outcome: Outcome { kind, bucket },
        });
        let refusals =
            RefusalReason::ALL.map(|reason| Verdict::Refused(Refusal { reason, retry_ms: 7 }));
        let decided = |verdict| FromLeader::Decided { number: 1, verdict };
        let invalid = vec![InvalidCount { process: 1, slot: 2, count: 3, left_ms: 4 }];
        let limits = [Some(1_200), None];
        let to = |name, messages: Vec<ToLeader>| codec::recorded(VERSION, name, &messages);
        let from = |name, messages: Vec<FromLeader>| codec::recorded(VERSION, name, &messages);

        let lines = [
            to("hello", vec![ToLeader::Hello { limits, pauses: vec![(key, Outcome::LOST)] }]),
            to("heartbeat", vec![ToLeader::Heartbeat]),
            to("invalid", vec![ToLeader::Invalid(invalid.clone())]),
            to("ask", vec![ToLeader::Ask { number: 1, key, patience_ms: 5_000 }]),
            to("cancel", vec![ToLeader::Cancel { number: 1 }]),
            to("reports", reports.collect()),
            from("summary", vec![FromLeader::Summary { limits, invalid }]),
            from("granted", vec![decided(Verdict::Granted { waited_ms: 7 })]),
            from("refusals", refusals.map(decided).into()),
        ];

        assert_eq!(lines.concat(), include_str!("../../../tests/data/rest/messages-v1.txt"));
    }
}
