//! The result of a trial, its goal, and its lines in the table.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    Trouble,
    cause::Observed,
    limits::{Loss, SLOW_FAILOVER_SECONDS, SLOW_NEW_SESSION_SECONDS, losses},
    tally::Tally,
};

/// How soon every node's status must name the cause.
const NAMED_WITHIN: Duration = Duration::from_secs(10);

/// More attempts to connect than this, for each shard and minute, are a storm.
const ATTEMPTS_MAX: f64 = 30.0;

/// If even the direct bot's events take longer, the run says nothing about apolo.
const DIRECT_MEDIAN_MAX: Duration = Duration::from_millis(500);

/// A load that ends further behind than this did not have the row's rate, so the trial was easier than it claims.
const LOAD_BEHIND_MAX: Duration = Duration::from_secs(5);

/// The result of a trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The row.
    pub trouble: Trouble,
    /// Events a second.
    pub rate: u64,
    /// The nodes' roles, and then each warning with its node and time. A star marks those that name the cause.
    pub warnings: Vec<String>,
    pub(super) lasts: Duration,
    pub(super) bot: Tally,
    pub(super) direct: Tally,
    pub(super) observed: Observed,
    /// When each running node first named the cause. Empty if there is none to name.
    pub(super) named_after: Vec<Option<Duration>>,
    /// The nodes that ended by themselves, each with its status and its last line.
    pub(super) exits: Vec<String>,
}

impl Outcome {
    /// The row's own figure: its name, its value, and its limit if it has one.
    #[must_use]
    pub fn figure(&self) -> (&'static str, Duration, Option<Duration>) {
        use Trouble as T;
        let bot = &self.bot;
        let took = self.observed.took;
        let (name, value, limit_ms) = match self.trouble {
            T::SlowSyncsForm => ("formed in", took, None),
            // The shard has lost its session. `losses` decides whether it may.
            T::SlowSyncsKill if bot.identifies > 0 => {
                ("silent for", bot.silence, Some(SLOW_NEW_SESSION_SECONDS * 1_000))
            }
            T::SlowSyncsKill | T::FollowerLink | T::LeaderLink => (
                "longest wait",
                bot.delays[2].max(bot.silence),
                Some(SLOW_FAILOVER_SECONDS * 1_000),
            ),
            T::EntryDiscord => ("answers fail", bot.answers_failed_for, Some(10_000)),
            T::FollowerDiscord => ("silent for", bot.silence, Some(20_000)),
            T::EntryAlone => ("held for", bot.silence, Some(8_000)),
            T::DiscordRefuses => ("back after", took, Some(5_000)),
            T::KillFollower | T::KillLeader => ("failover", took, Some(2_200)),
            _ => ("silent for", bot.silence, None),
        };
        (name, value, limit_ms.map(Duration::from_millis))
    }

    /// The parts of the goal that were missed. A loss within a known limit is none.
    #[must_use]
    pub fn misses(&self) -> Vec<String> {
        use Trouble as T;
        let bot = &self.bot;
        let (figure, value, limit) = self.figure();
        let is_planned = matches!(self.trouble, T::Upgrade | T::Deploy);
        let kept_rate = self.observed.load_behind <= LOAD_BEHIND_MAX;
        let goals = [
            (figure, limit.is_none_or(|limit| value <= limit)),
            ("lost commands", bot.lost_commands == 0 || !(is_planned || self.trouble == T::Busy)),
            ("repeats", bot.repeated == 0 || !is_planned),
            ("storm", self.observed.attempts.is_none_or(|attempts| attempts <= ATTEMPTS_MAX)),
            ("no commands were sent", bot.commands > 0),
            ("machine overloaded", self.direct.delays[0] <= DIRECT_MEDIAN_MAX),
            // That trouble starves the load too.
            ("the load fell behind", kept_rate || self.trouble == T::Busy),
            ("double answer", bot.answered_twice == 0),
            (
                "status",
                self.named_after
                    .iter()
                    .all(|named_after| named_after.is_some_and(|delay| delay <= NAMED_WITHIN)),
            ),
        ];
        let others = goals.into_iter().filter(|(_, holds)| !holds).map(|(miss, _)| miss.to_owned());
        self.losses_above(Loss::limit).into_iter().chain(others).chain(self.exits.clone()).collect()
    }

    fn losses_above(&self, bound: fn(Loss) -> usize) -> Vec<String> {
        let all = losses(self.trouble, (self.rate, self.lasts), &self.bot, &self.direct);
        let above = all.into_iter().filter(|loss| loss.count > bound(*loss));
        above
            .map(|loss| format!("{} {} (at most {})", loss.name, loss.count, loss.limit()))
            .collect()
    }

    fn verdict(&self) -> String {
        match (self.misses().as_slice(), self.losses_above(|loss| loss.goal).as_slice()) {
            ([], []) => "met".to_owned(),
            ([], known) => format!("known limit: {}", known.join(", ")),
            (misses, _) => format!("MISSED: {}", misses.join(", ")),
        }
    }

    /// When the last node named the cause, or how many did.
    fn named(&self) -> String {
        let named = self.named_after.iter().flatten();
        let all = self.named_after.len();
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
        writeln!(f, "; {}", self.verdict())?;
        write!(f, "{:<23} {}", "  direct", self.direct)
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    fn verdict(trouble: Trouble, rate: u64, losses: [usize; 3]) -> String {
        outcome(trouble, rate, losses).verdict()
    }

    /// The outcome of 420 commands.
    fn outcome(
        trouble: Trouble,
        rate: u64,
        [lost_messages, late, identifies]: [usize; 3],
    ) -> Outcome {
        let direct = Tally { commands: 420, reached: 420, answered: 420, ..Tally::default() };
        let bot = Tally { answered: 420 - late, lost_messages, identifies, ..direct };
        let (observed, warnings, named_after, exits) = Default::default();
        let lasts = trouble.lasts(None);
        Outcome { trouble, rate, warnings, lasts, bot, direct, observed, named_after, exits }
    }

    #[test]
    fn every_row_limits_messages_commands_and_identifies_at_both_rates() {
        for (&trouble, rate) in
            Trouble::value_variants().iter().flat_map(|trouble| [(trouble, 50), (trouble, 2_000)])
        {
            assert_eq!(verdict(trouble, rate, [0; 3]), "met");
            for loss in [[11_000, 0, 0], [0, 380, 0], [0, 0, 2]] {
                assert!(verdict(trouble, rate, loss).starts_with("MISSED"), "{trouble}: {loss:?}");
            }
            assert_ne!(verdict(trouble, rate, [1, 0, 0]), "met");
        }
    }

    #[test]
    fn a_loss_that_the_trouble_forces_is_a_known_limit_and_any_other_a_miss() {
        let forced = Trouble::NoQuorum;
        let avoidable = Trouble::FollowerDiscord;

        assert_eq!(
            verdict(forced, 50, [0, 324, 0]),
            "known limit: late commands 324 (at most 360)"
        );
        assert_eq!(
            verdict(avoidable, 2_000, [9_357, 56, 1]),
            "MISSED: lost messages 9357 (at most 0), identifies 1 (at most 0)"
        );
    }

    #[test]
    fn a_row_whose_load_fell_behind_is_missed() {
        let mut outcome = outcome(Trouble::SlowSyncsKill, 2_000, [0; 3]);
        outcome.observed.load_behind = Duration::from_secs(13);

        assert_eq!(outcome.verdict(), "MISSED: the load fell behind");
    }

    #[test]
    fn a_slow_failover_may_take_the_time_of_a_new_session_only_if_it_outlasts_the_replay() {
        let is_missed = |rate, identifies, seconds| {
            let mut outcome = outcome(Trouble::SlowSyncsKill, rate, [0, 0, identifies]);
            outcome.bot.silence = Duration::from_secs(seconds);
            !outcome.misses().is_empty()
        };

        assert!(!is_missed(2_000, 1, 15));
        assert!(is_missed(2_000, 1, 17) && is_missed(2_000, 0, 7) && is_missed(50, 1, 15));
    }
}
