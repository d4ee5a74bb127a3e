//! Decides whether the cluster has a **line** to Discord: whether any node reaches its gateway or its API. Pure.
//!
//! A wrong "down" would keep a bot from starting. So the line is down only if every node says so, and a doubt that the
//! probes do not settle in time counts as "up".

use std::time::Duration;

use tokio::time::Instant;

/// How long the nodes may probe. Each needs 3 s, and the others begin only when they hear of the first loss. discord.js
/// waits 15 s for READY.
const PROBES_WITHIN: Duration = Duration::from_secs(12);

/// A doubt is forgotten if no process has asked for this long. Libraries connect again sooner.
const DOUBT_KEPT_FOR: Duration = Duration::from_secs(10);

/// Whether any node reaches Discord.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Line {
    Up,
    /// No node has heard Discord lately, and their probes will tell.
    Probed,
    Down,
}

/// What is known of one node's paths to Discord.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Contact {
    /// It has lately heard the gateway or the API.
    Heard,
    /// It has lost both.
    Lost,
    Unknown,
}

/// Remembers for how long the line has been in doubt.
#[derive(Debug, Default)]
pub(super) struct LineWatch(Option<Doubt>);

#[derive(Clone, Copy, Debug)]
struct Doubt {
    since: Instant,
    asked_at: Instant,
}

impl LineWatch {
    /// Takes the contact of each running node.
    pub(super) fn observe(&mut self, contacts: &[Contact], now: Instant) -> Line {
        let doubt = self.0.take().filter(|doubt| now < doubt.asked_at + DOUBT_KEPT_FOR);
        if contacts.contains(&Contact::Heard) {
            return Line::Up;
        }
        if !contacts.contains(&Contact::Unknown) {
            return Line::Down;
        }
        let since = doubt.map_or(now, |doubt| doubt.since);
        self.0 = Some(Doubt { since, asked_at: now });
        if now < since + PROBES_WITHIN { Line::Probed } else { Line::Up }
    }
}

#[cfg(test)]
mod tests {
    use super::{Contact::*, *};

    /// The line at each of these seconds, for one lost node and another one.
    fn lines<const N: usize>(others: [(u64, Contact); N]) -> [Line; N] {
        let mut watch = LineWatch::default();
        let start = Instant::now();
        others.map(|(second, other)| {
            watch.observe(&[Lost, other], start + Duration::from_secs(second))
        })
    }

    #[test]
    fn the_line_is_down_only_while_every_node_has_lost_discord() {
        let found = lines([(0, Heard), (1, Lost), (3_600, Lost), (3_601, Heard)]);

        assert_eq!(found, [Line::Up, Line::Down, Line::Down, Line::Up]);
    }

    #[test]
    fn a_node_that_never_tells_holds_a_process_up_for_twelve_seconds() {
        let found = lines([0, 6, 11, 12, 20].map(|second| (second, Unknown)));

        assert_eq!(found, [Line::Probed, Line::Probed, Line::Probed, Line::Up, Line::Up]);
    }

    #[test]
    fn a_node_that_starts_during_an_outage_gets_time_to_probe() {
        let found = lines([(0, Unknown), (5, Lost), (14, Unknown), (18, Lost)]);

        assert_eq!(found, [Line::Probed, Line::Down, Line::Probed, Line::Down]);
    }

    #[test]
    fn a_later_process_gets_probes_of_its_own() {
        assert_eq!(lines([(0, Unknown), (60, Unknown)]), [Line::Probed; 2]);
    }
}
