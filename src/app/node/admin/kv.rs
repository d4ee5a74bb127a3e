//! Key-value requests of operators and scripts, which come over HTTP.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::app::node::start::member::ClusterMember;
use apolo_consensus::lease::Clock;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{
    State,
    kv::{KeyEntry, KeyPath, KvOperation, KvOutcome, Value},
};
use apolo_ports::api::{
    KvAnswer, KvAsk, KvChange, KvChanges, KvDone, KvPage, KvRequest, KvRow, KvScore, KvText,
    RequestError,
};
use apolo_services::kv::{self, Change, Consistency, KeyChange, Kv, KvError, Namespace};

/// How long a call may take. It is less than the HTTP client waits.
const WITHIN: Duration = Duration::from_secs(8);

/// How long a watch waits for its first change.
const WATCH: Duration = Duration::from_secs(8);

/// How long a watch waits for more changes after the first. Changes of the same batch arrive together.
const GATHER: Duration = Duration::from_millis(5);

/// The most rows or changes in one answer, which says how to get the next ones. With short values, this is less than a
/// megabyte.
const ROWS_MAX: usize = 1_000;

/// The most bytes of values in one answer. A single larger value is returned alone.
const ROWS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Opens the node's key-value access. The returned future must run until `stop`.
pub(in crate::app::node) fn open(
    member: &ClusterMember,
    stop: CancellationToken,
) -> (Kv, impl Future<Output = ()> + Send + use<>) {
    let raft = member.raft.clone();
    let boot = member.boot;
    let clock = Clock::Boottime;
    Kv::new(kv::Options { raft, boot, clock }, stop)
}

/// Handles a request. Returns the answer, or what prevents it.
pub(in crate::app::node) async fn kv(
    kv: &Kv,
    request: KvRequest,
) -> Result<KvAnswer, RequestError> {
    let KvRequest { namespace, ask } = request;
    let kv = kv.within(WITHIN);
    let name = namespace;
    let at = |key: String| KeyPath::new(&*name, key);
    match ask {
        KvAsk::Get { key, local } => {
            let state = read(&kv, local).await?;
            let user = state.kv();
            let path = at(key);
            Ok(KvAnswer::Row(user.get(&path).map(|entry| row(&state, &path, entry))))
        }
        KvAsk::List { prefix, after, most, local } => {
            let state = read(&kv, local).await?;
            let found = state.kv().scan(&name, &prefix, after.as_deref());
            let rows = found.map(|(path, entry)| row(&state, path, entry));
            let bytes = |row: &KvRow| match &row.value {
                Some(KvText::Text(text) | KvText::Hex(text)) => text.len(),
                None => 0,
            };
            Ok(KvAnswer::Rows(page(rows, most, bytes)))
        }
        KvAsk::Top { key, most, after, local } => {
            top(&*read(&kv, local).await?, &at(key), most, after)
        }
        KvAsk::Watch { prefix, from } => watch(&kv.namespace(&*name), &prefix, from).await,
        write @ (KvAsk::Put { .. }
        | KvAsk::Delete { .. }
        | KvAsk::Increment { .. }
        | KvAsk::Score { .. }
        | KvAsk::Acquire { .. }
        | KvAsk::Renew { .. }
        | KvAsk::Release { .. }) => {
            let write = KvRequest { namespace: name, ask: write };
            change(&kv, KvOperation::try_from(write).map_err(RequestError::Malformed)?).await
        }
    }
}

/// Takes the first rows, up to `most` and the limits of an answer.
pub(super) fn page<R>(
    rows: impl Iterator<Item = R>,
    most: usize,
    bytes: impl Fn(&R) -> usize,
) -> KvPage<R> {
    let mut rows = rows.peekable();
    let mut page = Vec::new();
    let mut sum = 0;
    while page.len() < most.min(ROWS_MAX)
        && let Some(row) = rows.next_if(|row| page.is_empty() || sum + bytes(row) <= ROWS_BYTES_MAX)
    {
        sum += bytes(&row);
        page.push(row);
    }
    KvPage { rows: page, more: rows.peek().is_some() }
}

async fn read(kv: &Kv, local: bool) -> Result<Arc<State>, RequestError> {
    let consistency = if local { Consistency::Local } else { Consistency::Linearizable };
    kv.read(consistency).await.map_err(unread)
}

async fn change(kv: &Kv, op: KvOperation) -> Result<KvAnswer, RequestError> {
    let outcome = kv.submit(op).await.map_err(problem)?;
    let revision = outcome.revision();
    Ok(KvAnswer::Done(match outcome {
        KvOutcome::Number { value, .. } => {
            KvDone { revision, number: Some(value), ..KvDone::default() }
        }
        KvOutcome::Locked { token } => KvDone { token: Some(token), ..KvDone::default() },
        KvOutcome::Changed { .. } | KvOutcome::Unchanged | KvOutcome::Refused(_) => {
            KvDone { revision, ..KvDone::default() }
        }
    }))
}

fn top(
    state: &State,
    path: &KeyPath,
    most: usize,
    after: Option<KvScore>,
) -> Result<KvAnswer, RequestError> {
    let row = |(member, score): (&Arc<str>, i64)| KvScore { member: member.to_string(), score };
    let scores = match (state.kv().get(path).map(|entry| &entry.value), after) {
        (None, _) => KvPage { rows: Vec::new(), more: false },
        (Some(Value::Board(board)), None) => page(board.ranked().map(row), most, |_| 0),
        (Some(Value::Board(board)), Some(KvScore { member, score })) => {
            page(board.ranked_after(score, &member).map(row), most, |_| 0)
        }
        (Some(other), _) => {
            let why = format!("the key holds a {}, not a leaderboard", other.kind());
            return Err(RequestError::Conflict(why));
        }
    };
    Ok(KvAnswer::Top(scores))
}

async fn watch(
    namespace: &Namespace,
    prefix: &str,
    from: Option<u64>,
) -> Result<KvAnswer, RequestError> {
    let mut watch = match from {
        Some(from) => namespace.watch_from(prefix, from),
        None => namespace.watch(prefix),
    };
    let mut changes = Vec::new();
    let mut bytes = 0;
    let last = Instant::now() + WATCH;
    let mut until = last;
    while changes.len() < ROWS_MAX
        && bytes < ROWS_BYTES_MAX
        && let Ok(change) = timeout_at(until, watch.next()).await
    {
        let change = change.map_err(unread)?;
        bytes += if let KeyChange::Put(value) = &change.change { value.len() } else { 0 };
        changes.push(described(change));
        until = last.min(Instant::now() + GATHER);
    }
    let next =
        changes.last().map_or_else(|| watch.next_revision(), |last: &KvChange| last.revision + 1);
    Ok(KvAnswer::Changes(KvChanges { next, changes }))
}

fn described(Change { revision, key, change }: Change) -> KvChange {
    let (change, value, number, name) = match change {
        KeyChange::Put(value) => ("put", Some(KvText::of(&value)), None, None),
        KeyChange::Count(number) => ("count", None, Some(number), None),
        KeyChange::Score(member, score) => ("score", None, score, Some(member.to_string())),
        KeyChange::Acquired(holder) => ("acquired", None, None, Some(holder.to_string())),
        KeyChange::Released => ("released", None, None, None),
        KeyChange::Deleted => ("deleted", None, None, None),
        KeyChange::Expired => ("expired", None, None, None),
    };
    KvChange { revision, key: key.to_string(), change: change.to_owned(), value, number, name }
}

fn row(state: &State, path: &KeyPath, entry: &KeyEntry) -> KvRow {
    let (value, number, holder) = match &entry.value {
        Value::Bytes(bytes) => (Some(KvText::of(bytes)), None, None),
        Value::Counter(number) => (None, Some(*number), None),
        Value::Board(board) => (None, i64::try_from(board.len()).ok(), None),
        Value::Lock { holder } => (None, None, Some(holder.to_string())),
    };
    KvRow {
        key: path.key.to_string(),
        kind: entry.value.kind(),
        value,
        number,
        holder,
        created: entry.created,
        modified: entry.modified,
        ttl_ms: entry.expires_at.map(|at| at.saturating_sub(state.kv().now_ms())),
    }
}

/// Names the disk in an error, if it is the cause.
pub(super) fn naming_disk<T>(
    answer: Result<T, RequestError>,
    raft: &RaftHandle,
) -> Result<T, RequestError> {
    answer.map_err(|error| match (error, raft.blocking_disk()) {
        (RequestError::Unavailable(_), Some(cause)) => {
            RequestError::Unavailable(format!("{cause}, so nothing was changed"))
        }
        (RequestError::InDoubt(why), Some(cause)) => {
            RequestError::InDoubt(format!("{cause}, so {why}"))
        }
        (error, _) => error,
    })
}

/// The problem with a read. Unlike a write, a read never has an unknown result.
pub(super) fn unread(error: KvError) -> RequestError {
    match problem(error) {
        RequestError::InDoubt(why) => RequestError::Unavailable(why),
        problem => problem,
    }
}

fn problem(error: KvError) -> RequestError {
    let why = error.to_string();
    match error {
        KvError::Refused(_) | KvError::Compacted(_) => RequestError::Conflict(why),
        KvError::Unavailable | KvError::Busy => RequestError::Unavailable(why),
        KvError::InDoubt | KvError::Stopped => RequestError::InDoubt(why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_holds_what_is_wanted_and_fits_and_says_whether_there_is_more() {
        let paged = |count: usize, most, bytes| {
            let page = page(0..count, most, |_| bytes);
            (page.rows.len(), page.more)
        };

        assert_eq!(paged(5, 10, 1), (5, false));
        assert_eq!(paged(5, 5, 1), (5, false));
        assert_eq!(paged(5, 4, 1), (4, true));
        assert_eq!(paged(ROWS_MAX + 1, usize::MAX, 1), (ROWS_MAX, true));
        assert_eq!(paged(5, 10, ROWS_BYTES_MAX / 2), (2, true));
        assert_eq!(paged(2, 10, 2 * ROWS_BYTES_MAX), (1, true), "one always finds room");
    }
}
