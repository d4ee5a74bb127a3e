//! Events and status as streams of server-sent events (WHATWG HTML, "Server-sent events").
//!
//! A stream ends by itself before the time limit of its connection, and when the server stops. A browser's
//! `EventSource` then reconnects, and sends the id of its last event, so it misses nothing.

use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{Query, State, rejection::QueryRejection},
    http::{HeaderMap, StatusCode, header},
    response::{
        IntoResponse, Response,
        sse::{Event, Sse},
    },
    routing::get,
};
use futures_util::{
    Stream,
    stream::{StreamExt as _, iter, unfold},
};
use serde::Deserialize;
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    shared::{Shared, problem},
    status_cache::StatusCache,
};
use crate::api::{ShardRow, Source};
use crate::timeline::TimelineEntry;
use apolo_base::model::ShardId;

/// The maximum number of readers of each stream. The readers of `status` share the work of getting the status, but each
/// gets its own messages. Further readers are refused, and browsers try again.
pub(super) const STREAMS_MAX: usize = 32;

/// The duration of a stream. It is well below the time limit of [its connection](super::server).
const STREAM_TIME: Duration = Duration::from_secs(50);

/// How long a browser waits before it reconnects.
const RETRY: Duration = Duration::from_secs(1);

/// How often the status is sent. The dashboard marks its data as stale if it gets none for some seconds.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The maximum number of rows that a reader gets at a time, which is about half a megabyte. The other rows follow with
/// the next status.
const ROWS_A_LOOK: usize = 2_048;

/// The maximum number of rows in a message.
const ROWS_MAX: usize = 512;

pub(super) fn routes() -> Router<Shared> {
    Router::new().route("/api/v1/events", get(events)).route("/api/v1/status/stream", get(status))
}

/// Which events a caller wants.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
struct Since {
    /// Only events after the one with this id.
    #[serde(default)]
    since: u64,
    /// Only events of this shard.
    shard: Option<ShardId>,
}

impl Since {
    fn wants(&self, entry: &TimelineEntry) -> bool {
        self.shard.is_none_or(|shard| entry.shards.contains(&shard))
    }
}

/// Returns past events as a list. If the caller accepts `text/event-stream`, new events follow as they happen.
async fn events(
    State(shared): State<Shared>,
    wanted: Result<Query<Since>, QueryRejection>,
    headers: HeaderMap,
) -> Response {
    let wanted = match wanted {
        Ok(Query(wanted)) => wanted,
        Err(rejection) => return problem(StatusCode::BAD_REQUEST, &rejection.body_text()),
    };
    let timeline = shared.source.timeline();
    if !wants_stream(&headers) {
        let forgotten = timeline.forgotten_since(wanted.since);
        let mut entries = timeline.since(wanted.since);
        entries.retain(|entry| wanted.wants(entry));
        let mut response = Json(entries).into_response();
        if forgotten > 0 {
            response.headers_mut().insert(FORGOTTEN, forgotten.into());
        }
        return response;
    }
    let Ok(place) = Arc::clone(&shared.events).try_acquire_owned() else {
        return full();
    };
    let seen = last_event_id(&headers).unwrap_or(wanted.since);
    let entries = unfold((timeline, seen), move |(timeline, mut seen)| async move {
        let mut last = timeline.last();
        loop {
            last.borrow_and_update();
            let forgotten = timeline.forgotten_since(seen);
            let entries = timeline.since(seen);
            if let Some(newest) = entries.last() {
                seen = newest.id;
                let gap = (forgotten > 0)
                    .then(|| Event::default().event("forgotten").data(forgotten.to_string()));
                let entries = entries.into_iter().filter(move |entry| wanted.wants(entry));
                return Some((iter(gap.into_iter().chain(entries.map(message))), (timeline, seen)));
            }
            if last.changed().await.is_err() {
                return None;
            }
        }
    });
    stream(entries.flatten(), place, shared.stop)
}

/// Streams the node's status every second, as the events `shards` (only changed ones), `ready` and `status` (without
/// the shards).
async fn status(State(shared): State<Shared>) -> Response {
    let Ok(place) = Arc::clone(&shared.status_readers).try_acquire_owned() else {
        return full();
    };
    let reader = StatusReader::new(shared.source, shared.status_cache);
    let reader = unfold(reader, |mut reader| async move {
        let messages = reader.next().await;
        Some((iter(messages), reader))
    });
    stream(reader.flatten(), place, shared.stop)
}

/// The state of one reader of the status stream.
struct StatusReader {
    source: Arc<dyn Source>,
    status_cache: StatusCache,
    due: Instant,
    /// The rows that the reader has, by shard.
    sent: Vec<Arc<ShardRow>>,
    /// The shard to continue with, so that every shard gets its turn.
    from: usize,
}

impl StatusReader {
    fn new(source: Arc<dyn Source>, status_cache: StatusCache) -> Self {
        Self { source, status_cache, due: Instant::now(), sent: Vec::new(), from: 0 }
    }

    async fn next(&mut self) -> Vec<Event> {
        sleep_until(self.due).await;
        let seen = self.status_cache.latest_status(&*self.source).await;
        self.due = Instant::now() + LOOK_EVERY;
        let total = seen.rows.len();
        let fewer = total < self.sent.len();
        self.sent.truncate(total);
        let changed = self.take_changed(&seen.rows);
        let mut messages = vec![];
        for rows in changed.chunks(ROWS_MAX) {
            messages.extend(json("shards", &serde_json::json!({ "total": total, "rows": rows })));
        }
        if changed.is_empty() && fewer {
            messages.extend(json("shards", &serde_json::json!({ "total": total, "rows": [] })));
        }
        messages.extend(json("ready", &seen.ready));
        // This is the last message. A reader that has it has the complete status.
        messages.extend(json("status", &seen.head));
        messages
    }

    /// The rows that are new or have changed since they were sent. They are marked as sent.
    fn take_changed<'a>(&mut self, rows: &'a [Arc<ShardRow>]) -> Vec<&'a ShardRow> {
        let known = self.sent.len();
        // New rows are sent in order, because `sent` must have no gaps.
        let fresh = &rows[known..rows.len().min(known + ROWS_A_LOOK)];
        self.sent.extend_from_slice(fresh);
        let mut changed: Vec<_> = fresh.iter().map(|row| &**row).collect();
        let mut looked = 0;
        while changed.len() < ROWS_A_LOOK && looked < known {
            let at = (self.from + looked) % known;
            // An unchanged row is usually the same object. Only a reader that has missed a snapshot needs the full
            // comparison.
            if !Arc::ptr_eq(&self.sent[at], &rows[at]) && self.sent[at] != rows[at] {
                self.sent[at] = Arc::clone(&rows[at]);
                changed.push(&rows[at]);
            }
            looked += 1;
        }
        self.from = (self.from + looked) % known.max(1);
        changed
    }
}

fn message(entry: Arc<TimelineEntry>) -> Event {
    let event = Event::default().id(entry.id.to_string()).event(entry.kind.as_str());
    event.json_data(&*entry).unwrap_or_default()
}

fn json(name: &str, value: &impl serde::Serialize) -> Option<Event> {
    Event::default().event(name).json_data(value).ok()
}

fn stream<S>(messages: S, place: OwnedSemaphorePermit, stop: CancellationToken) -> Response
where
    S: Stream<Item = Event> + Send + 'static,
{
    let until = Instant::now() + STREAM_TIME;
    let first = iter([Event::default().retry(RETRY).comment("apolo")]);
    let messages = Box::pin(first.chain(messages));
    let bounded = unfold((messages, place, stop), move |(mut messages, place, stop)| async move {
        let next = stop.run_until_cancelled(messages.next());
        let message = timeout_at(until, next).await.ok()???;
        Some((Ok::<_, !>(message), (messages, place, stop)))
    });
    let headers = [
        // Tells proxies to pass on each message at once.
        (header::CACHE_CONTROL, "no-store"),
        (X_ACCEL_BUFFERING, "no"),
        // The next stream gets a new connection with a full time limit.
        (header::CONNECTION, "close"),
    ];
    (headers, Sse::new(bounded)).into_response()
}

/// The number of requested events that the node no longer has. The header is missing if it has all.
pub const FORGOTTEN: header::HeaderName = header::HeaderName::from_static("apolo-forgotten");

/// The header with which nginx's buffering is turned off.
const X_ACCEL_BUFFERING: header::HeaderName = header::HeaderName::from_static("x-accel-buffering");

fn wants_stream(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    accept.is_some_and(|accept| accept.contains("text/event-stream"))
}

fn last_event_id(headers: &HeaderMap) -> Option<u64> {
    headers.get("last-event-id")?.to_str().ok()?.parse().ok()
}

fn full() -> Response {
    problem(
        StatusCode::SERVICE_UNAVAILABLE,
        &format!("this stream already has {STREAMS_MAX} readers: close one, or ask another node"),
    )
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;
    use crate::api::{StatusView, sample_view};
    use apolo_base::model::Sequence;

    /// Counts how often its status is requested.
    #[derive(Debug, Default)]
    struct Counted(AtomicUsize);

    impl Source for Counted {
        fn view(&self) -> StatusView {
            self.0.fetch_add(1, Ordering::Relaxed);
            sample_view(4)
        }

        fn metrics(&self) -> String {
            String::new()
        }
    }

    fn reader() -> StatusReader {
        StatusReader::new(Arc::new(Counted::default()), StatusCache::default())
    }

    fn shared(rows: &[ShardRow]) -> Vec<Arc<ShardRow>> {
        rows.iter().cloned().map(Arc::new).collect()
    }

    fn taken(reader: &mut StatusReader, rows: &[ShardRow]) -> Vec<u32> {
        reader.take_changed(&shared(rows)).iter().map(|row| row.shard.0).collect()
    }

    #[tokio::test]
    async fn a_reader_is_sent_what_changed() {
        let mut reader = reader();
        let mut rows = sample_view(4).shards;

        assert_eq!(taken(&mut reader, &rows), [0, 1, 2, 3]);
        assert_eq!(taken(&mut reader, &rows), Vec::<u32>::new());
        rows[2].sequence = Sequence(99);

        assert_eq!(taken(&mut reader, &rows), [2]);
        assert_eq!(reader.sent, shared(&rows));
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_of_all_readers_costs_one_look() {
        let source = Arc::new(Counted::default());
        let status_cache = StatusCache::default();
        let reader =
            || StatusReader::new(Arc::clone(&source) as Arc<dyn Source>, status_cache.clone());
        let mut readers: Vec<_> = (0..STREAMS_MAX).map(|_| reader()).collect();

        for second in 1..=3 {
            join_all(readers.iter_mut().map(StatusReader::next)).await;
            assert_eq!(source.0.load(Ordering::Relaxed), second);
        }

        // An unchanged row is shared by all readers.
        let first = &readers[0].sent;
        assert!(
            readers.iter().all(|reader| reader
                .sent
                .iter()
                .zip(first)
                .all(|(a, b)| Arc::ptr_eq(a, b)))
        );
    }

    #[tokio::test]
    async fn every_shard_of_the_largest_bot_has_its_turn_though_all_change() {
        let mut reader = reader();
        let mut rows = sample_view(16_384).shards;
        let mut seen = std::collections::BTreeSet::new();
        for look in 0..16 {
            rows.iter_mut().for_each(|row| row.sequence = Sequence(look));
            let taken = taken(&mut reader, &rows);
            assert!(taken.len() <= ROWS_A_LOOK);
            if look >= 8 {
                seen.extend(taken);
            }
        }

        assert_eq!(seen.len(), 16_384);
    }
}
