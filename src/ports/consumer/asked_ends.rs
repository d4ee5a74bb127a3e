//! Tells the end of a process that apolo has asked for from a crash, because only a crash counts against its jobs. Pure.

use std::{ops::RangeInclusive, time::Duration};

use tokio::time::Instant;

/// What the end of a process may take beyond `--stop-timeout`: its further signals, and the kill.
const ENDS_LATER_BY: Duration = Duration::from_secs(10);

/// What a connection says about its process.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConsumerProcess {
    /// The id of the start of the bot's command. It is in the URL, unless the bot has a URL of its own.
    pub(super) start: Option<u64>,
    pub(super) connected_at: Instant,
}

/// The starts of the bot's command that have been asked to end. Each is kept only as long as its end may take.
#[derive(Debug, Default)]
pub(super) struct AskedEnds(Vec<AskedEnd>);

#[derive(Debug)]
struct AskedEnd {
    start: u64,
    /// From its beginning to its signal.
    ran: RangeInclusive<Instant>,
    ended_by: Instant,
}

impl AskedEnds {
    /// Notes that a start gets its signal now.
    pub(super) fn add(&mut self, start: u64, began: Instant, stop_timeout: Duration, now: Instant) {
        self.0.retain(|end| now <= end.ended_by);
        let ended_by = now + stop_timeout + ENDS_LATER_BY;
        self.0.push(AskedEnd { start, ran: began..=now, ended_by });
    }

    /// Whether one of them explains that this connection ends now. A connection without an id counts for the starts that ran
    /// when it began.
    pub(super) fn explain(&self, process: ConsumerProcess, now: Instant) -> bool {
        self.0.iter().filter(|end| now <= end.ended_by).any(|end| match process.start {
            Some(start) => start == end.start,
            None => end.ran.contains(&process.connected_at),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_asked_end_explains_only_the_connections_of_its_own_process_and_only_while_it_lasts() {
        let first = Instant::now();
        let at = |seconds| first + Duration::from_secs(seconds);
        let mut ends = AskedEnds::default();

        ends.add(7, at(10), Duration::from_secs(30), at(100));

        for (who, start, connected, left, is_explained) in [
            ("the old process", Some(7), 11, 100, true),
            ("the same, killed after its timeout", Some(7), 11, 135, true),
            ("the same, connected anew", Some(7), 101, 102, true),
            ("a child that has outlived it", Some(7), 11, 141, false),
            ("the new process beside it", Some(8), 90, 101, false),
            ("the old process with its own URL", None, 11, 101, true),
            ("its successor with that URL", None, 101, 102, false),
            ("an older worker", None, 9, 101, false),
        ] {
            let process = ConsumerProcess { start, connected_at: at(connected) };
            assert_eq!(ends.explain(process, at(left)), is_explained, "{who}");
        }
    }
}
