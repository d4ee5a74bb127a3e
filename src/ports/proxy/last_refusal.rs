//! Remembers why a port has last refused a bot, for `apolo status`.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::Instant;

use apolo_base::model::Unpoisoned as _;

/// How long a refusal is shown. Most libraries exit after one, and the operator looks some minutes later.
const SHOWN_FOR: Duration = Duration::from_mins(10);

/// The advice for the last refused bot. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LastRefusal(Arc<Mutex<Option<(Instant, String)>>>);

impl LastRefusal {
    pub(super) fn note(&self, advice: &str) {
        let refusal = (Instant::now(), advice.to_owned());
        *self.0.lock().unpoisoned() = Some(refusal);
    }

    /// When a bot was refused and why, if that was recently.
    pub fn recent(&self) -> Option<String> {
        let (at, advice) = self.0.lock().unpoisoned().clone()?;
        let ago = at.elapsed();
        (ago < SHOWN_FOR).then(|| format!("a bot was refused {} s ago: {advice}", ago.as_secs()))
    }
}
