//! Waits for a condition. The time limits follow the test's clock, which may be paused.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// The time limit of each wait, long enough for a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(90);

/// A short wait ends soon after its condition holds, and a long one costs little processor time.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Waits until a condition holds, and fails the test after [`DEADLINE`].
pub async fn until(what: &str, holds: impl AsyncFnMut() -> bool) {
    until_within(DEADLINE, what, holds).await;
}

/// The same, with another time limit.
pub async fn until_within(limit: Duration, what: &str, holds: impl AsyncFnMut() -> bool) {
    assert!(holds_within(limit, holds).await, "not in time: {what}");
}

/// Whether the condition holds in time, for a caller that has more to say about a failure.
#[must_use]
pub async fn holds_within(limit: Duration, mut holds: impl AsyncFnMut() -> bool) -> bool {
    let began = Instant::now();
    let held = async {
        while !holds().await {
            sleep((began.elapsed() / 20).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    };
    timeout(limit, held).await.is_ok()
}
