//! Notes how far each interaction has come, from Discord to the bot and back.
//!
//! Each stage may be at another node. So a stage is noted as the interaction's age, which its id gives, and nodes merge
//! their tables (`table`). `clock` corrects the ages if this machine's clock is wrong. Other events never get here.

mod clock;
mod table;

use std::sync::{Arc, Mutex, MutexGuard};

use serde::Deserialize;
use tokio::time::Instant;

use crate::base::model::{UnixMillis, Unpoisoned as _};
use clock::AgeClock;
pub(crate) use table::{InteractionRow, InteractionStage, InteractionTable, StageAges};

/// The recent interactions that a node knows of. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Interactions(Arc<SharedInteractions>);

#[derive(Debug, Default)]
struct SharedInteractions {
    clock: Mutex<Option<AgeClock>>,
    table: Mutex<InteractionTable>,
}

#[derive(Deserialize)]
struct InteractionData<'a> {
    id: &'a str,
}

impl Interactions {
    /// Notes that Discord has sent this payload.
    pub(super) fn received(&self, payload: &str) {
        self.note_data(super::payload::data(payload), InteractionStage::Received);
    }

    /// Notes that the interaction with this `d` was written to a process.
    pub(crate) fn written(&self, data: &str) {
        self.note_data(serde_json::from_str(data).ok(), InteractionStage::Written);
    }

    /// Notes that an interaction has reached a stage now.
    pub(crate) fn note(&self, id: u64, stage: InteractionStage) {
        let now = Instant::now();
        let mut clock = self.0.clock.lock().unpoisoned();
        let clock = clock.get_or_insert_with(|| AgeClock::new(now, UnixMillis::now()));
        if stage == InteractionStage::Received {
            clock.calibrate(id, now);
        }
        self.table().merge(id, StageAges::default().with(stage, clock.age_ms(id, now)), now);
    }

    pub(crate) fn table(&self) -> MutexGuard<'_, InteractionTable> {
        self.0.table.lock().unpoisoned()
    }

    fn note_data(&self, data: Option<InteractionData<'_>>, stage: InteractionStage) {
        if let Some(id) = data.and_then(|data| data.id.parse().ok()) {
            self.note(id, stage);
        }
    }
}

/// The bits of an id below its time, which is in milliseconds.
const BELOW_TIME: u32 = 22;
