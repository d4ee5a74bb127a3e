//! A clock for tests with real sockets, which a busy machine can't make late.

use std::{cell::Cell, thread, time::Duration};

use tokio::{task::spawn_blocking, time::sleep};

const STEP: Duration = Duration::from_millis(1);

/// Lets a paused clock go on in small steps, and only while all tasks wait.
///
/// A paused clock alone would jump to the next time-out while bytes are still in the kernel. Here each step takes at
/// least as long in real time.
#[doc(hidden)]
pub fn step_paused_clock() {
    // Each test has a thread of its own, and one such task is enough.
    thread_local!(static IS_STEPPING: Cell<bool> = const { Cell::new(false) });
    if IS_STEPPING.replace(true) {
        return;
    }
    tokio::spawn(async {
        // tokio does not advance the clock during blocking work.
        while spawn_blocking(|| thread::sleep(STEP)).await.is_ok() {
            sleep(STEP).await;
        }
    });
}
