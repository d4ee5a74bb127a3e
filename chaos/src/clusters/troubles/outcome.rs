//! The result of a trial, its goal, and its lines in the table.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Trouble, cause::Observed, tally::Tally};

/// How soon every node's status must name the cause.
const NAMED_WITHIN: Duration = Duration::from_secs(10);

/// The two pauses do not end at the same instant, so this many more commands may be late than for the direct bot.
const AS_DIRECT_BUT_FOR: usize = 2;

/// More attempts to connect than this, for each shard and minute, are a storm.
const ATTEMPTS_MAX: f64 = 30.0;

/// If even the direct bot's events take longer, the run says nothing about apolo.
const DIRECT_MEDIAN_MAX: Duration = Duration::from_millis(500);

/// The result of a trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The row.
    pub trouble: Trouble,
    /// Events a second.
    pub rate: u64,
    /// The nodes' roles, and then each warning with its node and time. A star marks those that name the cause.
    pub warnings: Vec<String>,
    pub(super) bot: Tally,
    pub(super) direct: Tally,
    pub(super) observed: Observed,
    /// When each running node first named the cause. Empty if there is none to name.
    pub(super) named_after: Vec<Option<Duration>>,
    /// The number of nodes that ended by themselves.
    pub(super) exits: usize,
}

impl Outcome {
    /// The row's own figure: its name, its value, and its limit if it has one.
    #[must_use]
    pub fn figure(&self) -> (&'static str, Duration, Option<Duration>) {
        use Trouble as T;
        let (bot, took) = (&self.bot, self.observed.took);
        let (name, value, limit_ms) = match self.trouble {
            T::SlowSyncsForm => ("formed in", took, None),
            T::SlowSyncsKill | T::FollowerLink | T::LeaderLink => {
                ("longest wait", bot.delays[2].max(bot.silence), Some(6_000))
            }
            T::EntryDiscord => ("answers fail", bot.answers_failed_for, Some(10_000)),
            T::FollowerDiscord => ("silent for", bot.silence, Some(20_000)),
            T::EntryAlone => ("held for", bot.silence, Some(8_000)),
            T::DiscordRefuses => ("back after", took, Some(5_000)),
            T::KillFollower | T::KillLeader => ("failover", took, Some(2_200)),
            _ => ("silent for", bot.silence, None),
        };
        (name, value, limit_ms.map(Duration::from_millis))
    }

    /// The parts of the goal that were missed.
    #[must_use]
    pub fn misses(&self) -> Vec<&'static str> {
        use Trouble as T;
        let (bot, (figure, value, limit)) = (&self.bot, self.figure());
        let messages = ("messages lost", bot.lost_messages == 0);
        let commands = ("commands lost", bot.lost_commands == 0);
        let sessions = ("identifies", bot.identifies == 0);
        let mut goals = match self.trouble {
            T::FollowerDisk
            | T::LeaderDisk
            | T::AllDisks
            | T::RoundTrip80
            | T::RoundTrip150
            | T::Lossy
            | T::SlowSyncsForm
            | T::DiskFull => {
                let share = bot.percent(bot.reached.min(bot.answered));
                vec![("below 99 %", share >= 99.0), messages, sessions]
            }
            T::SlowSyncsKill | T::FollowerLink | T::LeaderLink => vec![messages],
            // A bot that gets no commands has no answers that could fail.
            T::EntryDiscord => vec![("no answers", bot.percent(bot.answered) >= 25.0)],
            T::FollowerDiscord | T::EntryAlone => Vec::new(),
            T::EntryPause => {
                let late = |tally: &Tally| tally.commands - tally.reached;
                vec![
                    ("below direct", late(bot) <= late(&self.direct) + AS_DIRECT_BUT_FOR),
                    messages,
                ]
            }
            T::NoQuorum | T::KillFollower | T::KillLeader => vec![messages, sessions],
            T::DiscordRefuses => {
                vec![("storm", self.observed.attempts.is_some_and(|it| it <= ATTEMPTS_MAX))]
            }
            T::RestartAll => vec![sessions, ("no events", bot.reached * 4 >= bot.commands)],
            T::Upgrade | T::Deploy => {
                vec![messages, commands, sessions, ("repeats", bot.repeated == 0)]
            }
            T::Busy => vec![commands],
        };
        goals.extend([
            (figure, limit.is_none_or(|limit| value <= limit)),
            ("machine overloaded", self.direct.delays[0] <= DIRECT_MEDIAN_MAX),
            ("double answer", bot.answered_twice == 0),
            ("a node exited", self.exits == 0),
            ("status", self.named_after.iter().all(|it| it.is_some_and(|it| it <= NAMED_WITHIN))),
        ]);
        goals.into_iter().filter(|(_, holds)| !holds).map(|(miss, _)| miss).collect()
    }

    /// When the last node named the cause, or how many did.
    fn named(&self) -> String {
        let (named, all) = (self.named_after.iter().flatten(), self.named_after.len());
        match (named.clone().count(), named.max()) {
            (count, _) if count < all => format!("{count} of {all}"),
            (_, Some(last)) => format!("{:.1} s", last.as_secs_f64()),
            (_, None) => "-".to_owned(),
        }
    }
}

/// The first lines of the table.
#[must_use]
pub const fn heading() -> &'static str {
    concat!(
        "                        ------- commands ------ ---- delay, ms ----- --- lost ---\n",
        "trouble            rate     n in 2.5 s answered    p50    p99    max   msgs  cmds repeats identifies  named  figure; goal"
    )
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { commands, lost_messages, lost_commands, repeated, identifies, .. } = self;
        let [reached, answered] = [self.reached, self.answered].map(|count| self.percent(count));
        let [p50, p99, max] = self.delays.map(|delay| delay.as_millis());
        write!(f, "{commands:>5} {reached:>6.1} % {answered:>6.1} % {p50:>6} {p99:>6} {max:>6} ")?;
        write!(f, "{lost_messages:>6} {lost_commands:>5} {repeated:>7} {identifies:>10}")
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (figure, value, limit) = self.figure();
        write!(f, "{:<17} {:>5} {} {:>6}  ", self.trouble, self.rate, self.bot, self.named())?;
        write!(f, "{figure} {:.2} s", value.as_secs_f64())?;
        if let Some(limit) = limit {
            write!(f, " (at most {})", limit.as_secs_f64())?;
        }
        if let Some(attempts) = self.observed.attempts {
            write!(f, ", {attempts:.0} attempts a minute and shard")?;
        }
        if let Some((from, to)) = self.observed.formats {
            write!(f, ", format {from} to {to}")?;
        }
        match self.misses().as_slice() {
            [] => writeln!(f, "; met")?,
            misses => writeln!(f, "; MISSED: {}", misses.join(", "))?,
        }
        write!(f, "{:<23} {}", "  direct", self.direct)
    }
}
