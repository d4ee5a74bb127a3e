//! How long the current disk write has been taking.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::Instant;

use crate::model::Unpoisoned as _;

/// Shows whether the writer is stuck. A disk that hangs returns no error, so this is the only sign of it.
///
/// A hung disk does not end the process. The kernel may block the waiting thread in a way that no signal can interrupt,
/// and the disk may recover without any loss. It is up to the monitoring of the node to decide.
#[derive(Clone, Debug, Default)]
pub struct Pulse(Arc<Mutex<Option<Instant>>>);

impl Pulse {
    /// How long the current group of writes has been taking. `None` if nothing is being written.
    #[must_use]
    pub fn under_way(&self) -> Option<Duration> {
        let began = *self.0.lock().unpoisoned();
        began.map(|began| began.elapsed())
    }

    pub(super) fn begin(&self) {
        *self.0.lock().unpoisoned() = Some(Instant::now());
    }

    pub(super) fn end(&self) {
        *self.0.lock().unpoisoned() = None;
    }
}
