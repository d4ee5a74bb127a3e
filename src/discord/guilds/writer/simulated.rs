//! Runs the writer as a task, because the deterministic simulation has no other threads. The files are real.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::GuildCopyWriter;
use crate::guilds::queue::{GATHERED_FOR, WorkQueue};

/// How often the task looks at the queue, whose bell only wakes threads.
const LOOK_EVERY: Duration = Duration::from_millis(10);

impl GuildCopyWriter {
    /// Works until the queue is closed. The disk always has room, so that the machine can't change a run.
    pub(in crate::guilds) async fn run_simulated(folder: PathBuf, queue: Arc<WorkQueue>) {
        let mut writer = Self::new(folder, Box::new(|_| Ok(u64::MAX)));
        writer.begin();
        loop {
            let began = Instant::now();
            let patience = writer.patience();
            let mut gathered = Duration::ZERO;
            while !queue.is_urgent() && gathered < GATHERED_FOR && began.elapsed() < patience {
                if !queue.is_empty() {
                    gathered += LOOK_EVERY;
                }
                sleep(LOOK_EVERY).await;
            }
            if !writer.turn(queue.next(Duration::ZERO), patience) {
                return;
            }
            // Simulated time stands still while a task runs, so a cleanup that is always due would never let it pass.
            sleep(Duration::from_millis(1)).await;
        }
    }
}
