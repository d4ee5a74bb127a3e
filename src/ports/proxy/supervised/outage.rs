//! Remembers that a process gets no READY because no node reaches Discord, for the supervisor, the status and the log.
//!
//! Such a process would look like a bot that fails to start. So the wait is recorded, and counts as waiting for Discord.

use std::time::Duration;

use tokio::time::Instant;

use super::SupervisedConnections;
use crate::paths::Line;
use apolo_base::log::{info, warn};
use apolo_base::model::Unpoisoned as _;

/// A library that gets no READY closes its connection, and opens another after a pause. So the process counts as waiting
/// for this long after READY was last withheld.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(10);

impl SupervisedConnections {
    /// Whether a process waits for its READY, because no node reaches Discord.
    pub fn withholds_ready(&self, now: Instant) -> bool {
        is_recent(*self.ready_withheld_at.lock().unpoisoned(), now)
    }

    /// Records whether any node reached Discord when a process needed its READY. `Line::Probed` continues a wait, but
    /// begins none.
    pub(in crate::proxy) fn note_line(&self, line: Line, now: Instant) {
        let mut withheld_at = self.ready_withheld_at.lock().unpoisoned();
        let was_withheld = is_recent(*withheld_at, now);
        *withheld_at = match line {
            Line::Down => Some(now),
            Line::Probed if was_withheld => Some(now),
            Line::Probed | Line::Up => None,
        };
        match line {
            Line::Down if !was_withheld => warn!(
                "the bot gets no READY yet, because no node reaches Discord's gateway or its API"
            ),
            Line::Up if was_withheld => info!("the bot no longer waits for Discord"),
            _ => {}
        }
    }
}

fn is_recent(withheld_at: Option<Instant>, now: Instant) -> bool {
    withheld_at.is_some_and(|at| now < at + RECONNECTS_WITHIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_begins_when_the_line_is_down_and_ends_when_it_is_up() {
        let all = SupervisedConnections::default();
        let now = Instant::now();

        let waits = [Line::Probed, Line::Down, Line::Probed, Line::Up].map(|line| {
            all.note_line(line, now);
            [all.withholds_ready(now), all.awaits_discord(now)]
        });

        assert_eq!(waits, [[false; 2], [true; 2], [true; 2], [false; 2]]);
    }

    #[test]
    fn the_wait_outlasts_a_reconnect_but_not_its_process() {
        let all = SupervisedConnections::default();
        let now = Instant::now();

        all.note_line(Line::Down, now);

        let waits = [9, 10].map(|second| all.withholds_ready(now + Duration::from_secs(second)));
        assert_eq!(waits, [true, false]);
    }
}
