//! How long the current disk write has been taking, and whether the last ones were slow.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::Instant;

use apolo_base::model::Unpoisoned as _;

/// A write that takes this long is slow. A sync on an SSD takes a few milliseconds.
const SLOW_FROM: Duration = Duration::from_millis(100);

/// For how long slow writes are remembered. This bounds their number too.
const SLOW_KEPT_FOR: Duration = Duration::from_secs(10);

/// Fewer slow writes than this are outliers, which every disk has.
const SLOW_WRITES_MIN: u32 = 3;

/// Shows whether the writer is stuck. A disk that hangs returns no error, so this is the only sign of it.
///
/// A hung disk does not end the process. The kernel may block the waiting thread in a way that no signal can interrupt,
/// and the disk may recover without any loss. It is up to the monitoring of the node to decide.
#[derive(Clone, Debug, Default)]
pub struct Pulse(Arc<Mutex<WriteTimes>>);

#[derive(Debug, Default)]
struct WriteTimes {
    began: Option<Instant>,
    is_full: bool,
    /// When each slow write ended, and how long it took.
    slow: VecDeque<(Instant, Duration)>,
}

impl Pulse {
    /// How long the current group of writes has been taking. `None` if nothing is being written.
    #[must_use]
    pub fn under_way(&self) -> Option<Duration> {
        let began = self.0.lock().unpoisoned().began;
        began.map(|began| began.elapsed())
    }

    /// The mean time of the recent slow writes, if there were several.
    pub fn slow_writes(&self) -> Option<Duration> {
        let times = self.0.lock().unpoisoned();
        let recent = times.slow.iter().filter(|(ended, _)| ended.elapsed() < SLOW_KEPT_FOR);
        let (count, sum) =
            recent.fold((0, Duration::ZERO), |(count, sum), (_, took)| (count + 1, sum + *took));
        (count >= SLOW_WRITES_MIN).then(|| sum / count)
    }

    /// Whether the current group waits for room on the disk.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.0.lock().unpoisoned().is_full
    }

    pub(super) fn note_full(&self, is_full: bool) {
        self.0.lock().unpoisoned().is_full = is_full;
    }

    pub(super) fn begin(&self) {
        self.0.lock().unpoisoned().began = Some(Instant::now());
    }

    pub(super) fn end(&self) {
        let mut times = self.0.lock().unpoisoned();
        let now = Instant::now();
        if let Some(took) =
            times.began.take().map(|began| now - began).filter(|duration| *duration >= SLOW_FROM)
        {
            times.slow.retain(|(ended, _)| now - *ended < SLOW_KEPT_FOR);
            times.slow.push_back((now, took));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_after_several_slow_writes_and_until_they_are_old() {
        let pulse = Pulse::default();

        for ms in [100, 99, 5, 200, 300] {
            assert_eq!(pulse.slow_writes(), None);
            pulse.begin();
            advance(Duration::from_millis(ms)).await;
            pulse.end();
        }

        assert_eq!(pulse.slow_writes(), Some(Duration::from_millis(200)));
        advance(SLOW_KEPT_FOR).await;
        assert_eq!(pulse.slow_writes(), None);
    }
}
