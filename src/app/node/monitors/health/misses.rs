//! Writes the warning about missed commands: how many, in which bot shards, why, and what to do. Pure.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use super::absence::{AbsenceCause, RecentAbsence};
use apolo_ports::api::{BotShardFigures, CommandsView, list_names};

/// The most bot shards that the warning names. The table of bot shards has the others.
const NAMED_MAX: usize = 3;

/// The time from which the judged commands are.
const WINDOW: Duration = Duration::from_secs(60);

/// What is known about the commands of the last minute.
#[derive(Clone, Copy, Debug)]
pub(super) struct MissedCommands<'a> {
    pub(super) commands: CommandsView,
    /// Set if only this shows the fall.
    pub(super) unanswered_in_a_row: Option<u32>,
    pub(super) bot_shards: &'a BTreeMap<u32, BotShardFigures>,
    pub(super) absence: Option<RecentAbsence>,
    pub(super) holding: Holding,
}

/// What becomes of a command while the bot is away.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Holding {
    On,
    /// `--hold-commands` would hold it.
    Off,
    /// The nodes do not start the bot, so the setting is not available.
    Impossible,
}

/// Where most of the missed commands were lost.
#[derive(Clone, Copy, Debug)]
enum MissCause {
    Absence(RecentAbsence),
    Undelivered,
    Unanswered,
    Late,
    Failed,
}

impl MissedCommands<'_> {
    /// `None` unless the share has fallen, in the whole bot or in a bot shard.
    pub(super) fn warning(&self) -> Option<String> {
        if let Some(count) = self.unanswered_in_a_row {
            return Some(format!(
                "the bot has answered none of its last {count} commands, unless its answers bypass apolo; they have \
                 reached it, so look for errors in `apolo logs`"
            ));
        }
        let bot_shards = self.fallen_bot_shards();
        let Some(note) = self.commands.note() else {
            return Some(format!(
                "too few of the last minute's commands were answered in time by {}; they have reached the bot, so \
                 look for errors in `apolo logs`",
                bot_shards?
            ));
        };
        let worst = bot_shards.map(|names| format!("; the fall is worst in {names}"));
        Some(format!("{note}{}; {}", worst.unwrap_or_default(), self.explanation()))
    }

    /// The worst comes first.
    fn fallen_bot_shards(&self) -> Option<String> {
        let mut fallen: Vec<_> =
            self.bot_shards.iter().filter(|(_, figures)| figures.fallen).collect();
        fallen.sort_by_key(|(_, figures)| Reverse(figures.commands - figures.in_time));
        let noun = match fallen.len() {
            0 => return None,
            1 => "bot shard",
            _ => "bot shards",
        };
        let named = fallen.iter().take(NAMED_MAX);
        let mut names: Vec<_> = named
            .filter_map(|(index, figures)| Some(format!("{index} ({})", figures.comparison()?)))
            .collect();
        if fallen.len() > NAMED_MAX {
            names.push(format!("{} more", fallen.len() - NAMED_MAX));
        }
        Some(format!("{noun} {}", list_names(names.iter().map(String::as_str))))
    }

    fn explanation(&self) -> String {
        let text = match self.cause() {
            MissCause::Absence(absence) => return self.of_absence(absence),
            MissCause::Undelivered => {
                "they were held up on their way to the bot: `apolo events` shows whether shards or nodes were away"
            }
            MissCause::Unanswered => "the bot's handlers fail or ignore them: see `apolo logs`",
            MissCause::Late => "the bot takes too long: defer its slow replies",
            MissCause::Failed => {
                "Discord is slow or refuses the answers: see `apolo rest` and discordstatus.com"
            }
        };
        text.to_owned()
    }

    fn of_absence(&self, RecentAbsence { lasted, cause }: RecentAbsence) -> String {
        let why = match cause {
            AbsenceCause::LostNode => ", because its node was lost",
            AbsenceCause::Crash => ", because it had crashed or hung (see `apolo logs`)",
            AbsenceCause::Other => "",
        };
        let advice = match self.holding {
            Holding::On => {
                "; commands that were held meanwhile count as missed, even if they ran later"
            }
            Holding::Off => "; with `--hold-commands 2min`, commands would have waited for it",
            Holding::Impossible => "",
        };
        format!("the bot was away for {:.0} s{why}{advice}", lasted.as_secs_f64())
    }

    fn cause(&self) -> MissCause {
        let commands = self.commands;
        // Commands that the bot always ignores are not the cause of a fall.
        let ignored = commands
            .usual_per_mille
            .map_or(commands.unanswered, |usual| commands.received * (1_000 - usual) / 1_000);
        let misses = [
            (commands.failed, MissCause::Failed),
            (commands.late, MissCause::Late),
            (commands.unanswered.saturating_sub(ignored), MissCause::Unanswered),
            (commands.undelivered, MissCause::Undelivered),
        ];
        let most = misses.into_iter().max_by_key(|(count, _)| *count);
        let (count, cause) = most.expect("there are four kinds");
        let Some(absence) = self.absence else { return cause };
        // A process that hangs still gets commands. A short restart does not explain a minute without answers.
        let meanwhile = f64::from(commands.received) * absence.lasted.div_duration_f64(WINDOW);
        match cause {
            MissCause::Undelivered => MissCause::Absence(absence),
            MissCause::Unanswered | MissCause::Late if 2.0 * meanwhile >= f64::from(count) => {
                MissCause::Absence(absence)
            }
            _ => cause,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static NO_BOT_SHARDS: BTreeMap<u32, BotShardFigures> = BTreeMap::new();

    /// Of 100 commands, 40 were undelivered, unanswered, late or failed.
    fn missed([undelivered, unanswered, late, failed]: [u32; 4]) -> MissedCommands<'static> {
        let commands = CommandsView {
            received: 100,
            in_time: 60,
            undelivered,
            unanswered,
            late,
            failed,
            usual_per_mille: Some(1_000),
            fallen: true,
            ..CommandsView::default()
        };
        MissedCommands {
            commands,
            unanswered_in_a_row: None,
            bot_shards: &NO_BOT_SHARDS,
            absence: None,
            holding: Holding::Off,
        }
    }

    const fn away(seconds: u64, cause: AbsenceCause) -> RecentAbsence {
        RecentAbsence { lasted: Duration::from_secs(seconds), cause }
    }

    #[test]
    fn after_a_failover_the_warning_names_the_absence_and_the_setting_that_would_have_helped() {
        let absence = Some(away(23, AbsenceCause::LostNode));
        let warning = |holding| {
            MissedCommands { absence, holding, ..missed([38, 2, 0, 0]) }.warning().unwrap()
        };

        assert_eq!(
            warning(Holding::Off),
            "only 60 % of the last minute's commands were answered in time (usually 100 %): 38 did not reach the bot \
             in time, 2 got no answer from the bot; the bot was away for 23 s, because its node was lost; with \
             `--hold-commands 2min`, commands would have waited for it"
        );
        assert!(
            !(warning(Holding::On) + &warning(Holding::Impossible)).contains("--hold-commands")
        );
    }

    #[test]
    fn each_kind_of_miss_has_its_own_cause_which_holding_would_not_mend() {
        let cases = [
            ([30, 10, 0, 0], "on their way to the bot"),
            ([10, 30, 0, 0], "handlers fail"),
            ([0, 10, 30, 0], "defer"),
            ([0, 0, 10, 30], "`apolo rest`"),
        ];

        for (misses, cause) in cases {
            let warning = missed(misses).warning().unwrap();
            assert!(warning.contains(cause) && !warning.contains("--hold-commands"), "{warning}");
        }
    }

    #[test]
    fn a_hang_explains_unanswered_commands_and_a_short_restart_does_not() {
        let blames_absence = [24, 3].map(|seconds| {
            let absence = Some(away(seconds, AbsenceCause::Crash));
            MissedCommands { absence, ..missed([0, 40, 0, 0]) }
                .warning()
                .unwrap()
                .contains("was away")
        });

        assert_eq!(blames_absence, [true, false]);
    }

    #[test]
    fn commands_that_the_bot_always_ignores_are_not_the_cause() {
        let mut missed = missed([0, 25, 15, 0]);
        missed.commands.usual_per_mille = Some(750);

        assert!(missed.warning().unwrap().contains("defer"));
    }

    #[test]
    fn the_warning_names_the_three_worst_bot_shards_even_if_the_whole_bot_looks_well() {
        let figures = |in_time| BotShardFigures {
            commands: 10,
            in_time,
            usual_per_mille: Some(990),
            fallen: in_time < 10,
            ..BotShardFigures::default()
        };
        let bot_shards: BTreeMap<_, _> = (0..).zip([10, 4, 0, 3, 1, 5].map(figures)).collect();
        let names = "bot shards 2 (0 %, usually 99 %), 4 (10 %, usually 99 %), 3 (30 %, usually 99 %) and 2 more;";

        for fallen in [true, false] {
            let mut missed = MissedCommands { bot_shards: &bot_shards, ..missed([0, 40, 0, 0]) };
            missed.commands.fallen = fallen;
            assert!(missed.warning().unwrap().contains(names), "{:?}", missed.warning());
        }
    }

    #[test]
    fn a_run_of_unanswered_commands_is_a_warning_even_in_a_minute_without_commands() {
        let commands = CommandsView { fallen: true, ..CommandsView::default() };

        let missed = MissedCommands { commands, unanswered_in_a_row: Some(20), ..missed([0; 4]) };

        assert!(missed.warning().unwrap().contains("has answered none of its last 20 commands"));
    }

    #[test]
    fn without_a_fall_there_is_no_warning() {
        let mut missed = missed([0, 40, 0, 0]);

        missed.commands.fallen = false;

        assert_eq!(missed.warning(), None);
    }
}
