//! Notices that the writer's thread stands still. A disk that hangs returns no error, so this is the only sign of it.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

use apolo_base::model::Unpoisoned as _;

/// One step of the thread takes milliseconds. After this long, an interaction that waited for it still has 2 s.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(1);

/// When the thread began its current step. `None` while it waits for work. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct StepTimer(Arc<Mutex<Option<Instant>>>);

impl StepTimer {
    pub(super) fn begin_step(&self) {
        *self.0.lock().unpoisoned() = Some(Instant::now());
    }

    pub(super) fn rest(&self) {
        *self.0.lock().unpoisoned() = None;
    }

    /// Waits until a step has taken too long. Cancel safe.
    pub(super) async fn stalled(&self) {
        loop {
            let now = Instant::now();
            let stalled_at = self.0.lock().unpoisoned().unwrap_or(now) + STALLED_AFTER;
            if stalled_at <= now {
                return;
            }
            sleep_until(stalled_at).await;
        }
    }
}
