//! Compares what a simulator has sent with what a bot has got and answered.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    time::Duration,
};

use apolo::{model::UnixMillis, simulator::Truth};
use serde::{Deserialize, Serialize};

use crate::clusters::Spans;

/// A command that takes this long to the bot leaves it half a second to answer.
const REACHED_WITHIN: Duration = Duration::from_millis(2_500);

/// Discord's limit for the first answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

/// A message or a command.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) id: u64,
    pub(super) at: UnixMillis,
    pub(super) shard: usize,
    pub(super) is_command: bool,
}

/// The events that have reached a bot, or the answers that have reached Discord.
#[derive(Default)]
pub(super) struct Arrivals {
    /// The number of GUILD_CREATEs.
    pub(super) guilds: u64,
    first: HashMap<u64, UnixMillis>,
    repeated: usize,
}

impl Arrivals {
    pub(super) fn note(&mut self, id: u64, at: UnixMillis) {
        match self.first.entry(id) {
            Entry::Occupied(_) => self.repeated += 1,
            Entry::Vacant(entry) => _ = entry.insert(at),
        }
    }

    pub(super) fn of(&self, event: &Sent) -> Option<UnixMillis> {
        self.first.get(&event.id).copied()
    }

    fn of_answers(truth: &Truth) -> Self {
        let mut answers = Self::default();
        for answer in &truth.interactions {
            let at = UnixMillis(truth.started_at.0 + answer.at_ms);
            answers.note(answer.id.parse().unwrap_or_default(), at);
        }
        answers
    }
}

/// What became of the events since the trouble began.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) commands: usize,
    /// Commands that reached the bot in time.
    pub(super) reached: usize,
    /// Commands whose answer reached Discord in time.
    pub(super) answered: usize,
    pub(super) answered_twice: usize,
    /// The delays of the events that arrived: p50, p99 and the maximum.
    pub(super) delays: [Duration; 3],
    pub(super) lost_messages: usize,
    pub(super) lost_commands: usize,
    pub(super) repeated: usize,
    pub(super) identifies: usize,
    /// The longest time from an event until it, or a later one of its shard, arrived.
    pub(super) silence: Duration,
    /// When the bot sent the last answer that did not get through in time, since the trouble began.
    pub(super) answers_failed_for: Duration,
}

impl Tally {
    /// `sent` is in order. Events from before `began` count only if they were lost or repeated.
    pub(super) fn new(
        sent: &[Sent],
        arrivals: &Arrivals,
        truth: &Truth,
        began: UnixMillis,
    ) -> Self {
        let answers = Arrivals::of_answers(truth);
        let time = |at_ms| UnixMillis(truth.started_at.0 + at_ms);
        let lost = || sent.iter().filter(|event| arrivals.of(event).is_none());
        let during = &sent[sent.partition_point(|event| event.at < began)..];
        let commands = || during.iter().filter(|event| event.is_command);
        let delay = |event: &Sent| arrivals.of(event).map(|at| at.since(event.at));
        let is_answered = |event: &Sent, since: UnixMillis| {
            answers.of(event).is_some_and(|at| at.since(since) <= ANSWERED_WITHIN)
        };
        let failed = commands()
            .filter_map(|command| arrivals.of(command).filter(|at| !is_answered(command, *at)));
        let delays: Spans = during.iter().filter_map(delay).collect();
        Self {
            commands: commands().count(),
            reached: commands().filter_map(delay).filter(|delay| *delay <= REACHED_WITHIN).count(),
            answered: commands().filter(|event| is_answered(event, event.at)).count(),
            answered_twice: answers.repeated,
            delays: [50, 99, 100].map(|percent| delays.percentile(percent)),
            lost_messages: lost().filter(|event| !event.is_command).count(),
            lost_commands: lost().filter(|event| event.is_command).count(),
            repeated: arrivals.repeated,
            identifies: truth
                .identifies
                .iter()
                .filter(|identify| time(identify.at_ms) >= began)
                .count(),
            silence: silence(during, arrivals, time(truth.at_ms)),
            answers_failed_for: failed.max().map(|at| at.since(began)).unwrap_or_default(),
        }
    }

    /// Commands that reached the bot too late or never, or whose answer did.
    pub(super) fn late_commands(&self) -> usize {
        self.commands - self.reached.min(self.answered)
    }

    /// `count` as a percentage of all commands.
    pub(super) fn percent(&self, count: usize) -> f64 {
        100.0 * count as f64 / self.commands.max(1) as f64
    }
}

fn silence(sent: &[Sent], arrivals: &Arrivals, end: UnixMillis) -> Duration {
    let mut next_arrivals = BTreeMap::new();
    let mut longest = Duration::ZERO;
    for event in sent.iter().rev() {
        let next = next_arrivals.entry(event.shard).or_insert(end);
        *next = arrivals.of(event).unwrap_or(end).min(*next);
        longest = longest.max(next.since(event.at));
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_lost_and_repeated_commands_count_against_the_bot() {
        let command =
            |id| Sent { id, at: UnixMillis(id), shard: id as usize % 2, is_command: true };
        let mut arrivals = Arrivals::default();
        for (id, at) in [(0, 2_500), (2, 2_503), (0, 4_000)] {
            arrivals.note(id, UnixMillis(at));
        }
        let truth = Truth { at_ms: 9_001, ..Truth::default() };

        let tally = Tally::new(&[0, 1, 2].map(command), &arrivals, &truth, UnixMillis(0));

        assert_eq!((tally.commands, tally.reached, tally.answered), (3, 1, 0));
        assert_eq!((tally.lost_commands, tally.repeated), (1, 1));
        assert_eq!(tally.silence, Duration::from_secs(9), "shard 1 never came back");
    }
}
