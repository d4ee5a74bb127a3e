//! Shares the node's status between all readers of the status stream, so that the cost does not grow with their number.

use std::{sync::Arc, time::Duration};

use serde_json::Value;
use tokio::{sync::Mutex, time::Instant};

use crate::api::{Readiness, ShardRow, Source, StatusView, causes, readiness};

/// How long a status is shared. This is half the time between two messages to a reader.
const FRESH: Duration = Duration::from_millis(500);

/// The most bot shards, and the most waiting processes, in a status without shards. The stream sends it every second.
const BOT_SHARDS_LISTED_MAX: usize = 64;

/// The most REST routes in a status without shards.
const ROUTES_LISTED_MAX: usize = 32;

/// The most shards of a resharding's side set in a status without shards.
const SIDE_SHARDS_LISTED_MAX: usize = 64;

/// The node's status at one moment.
#[derive(Debug)]
pub(super) struct StatusSnapshot {
    /// Everything except the shards, and the causes.
    pub(super) head: Value,
    pub(super) ready: Readiness,
    /// A row that has not changed is shared with the last snapshot. Readers save memory, and can see quickly that
    /// nothing has changed.
    pub(super) rows: Vec<Arc<ShardRow>>,
}

/// Keeps the last snapshot.
#[derive(Clone, Debug, Default)]
pub(super) struct StatusCache(Arc<Mutex<Option<CachedStatus>>>);

/// A snapshot, and when it was taken.
type CachedStatus = (Instant, Arc<StatusSnapshot>);

impl StatusCache {
    /// Returns the last snapshot, or a new one if the last one is too old.
    pub(super) async fn latest_status(&self, source: &dyn Source) -> Arc<StatusSnapshot> {
        let mut last = self.0.lock().await;
        if let Some((at, snapshot)) = last.as_ref()
            && at.elapsed() < FRESH
        {
            return Arc::clone(snapshot);
        }
        let mut view = source.survey().await;
        let ready = readiness(&view);
        let causes = causes(&view);
        let rows = std::mem::take(&mut view.shards);
        let known = last.as_ref().map_or(&[][..], |(_, snapshot)| &snapshot.rows);
        let rows = rows.into_iter().enumerate().map(|(nth, row)| match known.get(nth) {
            Some(same) if **same == row => Arc::clone(same),
            _ => Arc::new(row),
        });
        let mut head = without_shards(view);
        head["causes"] = serde_json::json!(causes);
        let snapshot = Arc::new(StatusSnapshot { head, ready, rows: rows.collect() });
        *last = Some((Instant::now(), Arc::clone(&snapshot)));
        snapshot
    }
}

/// The status as JSON, without the shards, and with only some of many bot shards, routes and side shards.
pub(super) fn without_shards(mut view: StatusView) -> Value {
    view.shards.clear();
    if let Some(gateway) = &mut view.gateway {
        gateway.abridge(BOT_SHARDS_LISTED_MAX);
    }
    if let Some(rest) = &mut view.rest {
        rest.routes.truncate(ROUTES_LISTED_MAX);
    }
    if let Some(side) = view.resharding.as_mut().and_then(|resharding| resharding.side.as_mut()) {
        side.abridge(SIDE_SHARDS_LISTED_MAX);
    }
    let mut value = serde_json::to_value(view).unwrap_or_default();
    if let Some(fields) = value.as_object_mut() {
        fields.remove("shards");
    }
    value
}
