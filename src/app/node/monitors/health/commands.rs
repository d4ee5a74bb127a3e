//! Judges the interactions of the last minute, and compares them with earlier ones. Pure.

use std::time::Duration;

use tokio::time::Instant;

use super::usual::{FALL_DEVIATIONS, UsualShare, is_fall};
use apolo_discord::gateway::{
    InteractionStage::{Accepted, Answered, Received, Written},
    StageAges,
};
use apolo_ports::api::{CommandTimes, CommandsView};

/// How long an interaction can be answered (Discord's documentation, "Receiving and Responding").
const ANSWERABLE_MS: u32 = 3_000;

/// By when Discord has confirmed an answer that it got in time.
const CONFIRMED_MS: u32 = ANSWERABLE_MS + 1_000;

/// Fewer commands in a row may be ones that the bot ignores on purpose, such as clicks on an old message.
const UNANSWERED_RUN_MIN: u32 = 20;

/// The least time from the first command of a run to its last.
const UNANSWERED_RUN_SPAN_MIN: Duration = Duration::from_mins(1);

/// A bot that usually ignores many commands needs a run that is this unlikely.
const UNANSWERED_RUN_CHANCE_MAX: f64 = 1e-6;

/// What is known from before the last minute.
#[derive(Debug, Default)]
pub(super) struct CommandHistory {
    answers: KnownAnswers,
    usual: UsualShare,
    run: UnansweredRun,
    /// The length of that run, if only it shows the fall.
    pub(super) unanswered_in_a_row: Option<u32>,
}

/// Whether the bot's answers pass through the nodes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum KnownAnswers {
    #[default]
    Unknown,
    /// None has yet, but its other REST requests do.
    Expected,
    Seen,
    /// None has for a long time, so the bot may send them past apolo.
    NoLongerExpected,
}

/// The commands that the bot has got since its last answer. They show a fall that the last minute does not: without a
/// usual share, or in a bot with few commands.
#[derive(Debug, Default)]
struct UnansweredRun {
    /// How many of them have left the last minute.
    expired: u32,
    /// When the first of them left it.
    first_expired_at: Option<Instant>,
    /// Whether one of them came a minute after the first. A shorter run may be one user's clicks on a dead button.
    is_lasting: bool,
    /// The usual share before the run, which lowers it.
    usual_per_mille: Option<u32>,
}

impl UnansweredRun {
    /// Takes the commands that have just `expired`, and the number of `recent` ones.
    fn extend(&mut self, expired: u32, recent: u32, now: Instant) {
        self.expired = self.expired.saturating_add(expired);
        if self.expired > 0 {
            let first = *self.first_expired_at.get_or_insert(now);
            self.is_lasting |= recent > 0 && now >= first + UNANSWERED_RUN_SPAN_MIN;
        }
    }

    /// Its length with the `recent` commands, if it is lasting, and too long to be chance.
    fn alarming_length(&self, recent: u32) -> Option<u32> {
        let length = self.expired.saturating_add(recent);
        let ignored = 1.0 - f64::from(self.usual_per_mille.unwrap_or(1_000)) / 1_000.0;
        let is_unlikely = ignored.powf(f64::from(length)) <= UNANSWERED_RUN_CHANCE_MAX;
        (self.is_lasting && length >= UNANSWERED_RUN_MIN && is_unlikely).then_some(length)
    }
}

impl CommandHistory {
    /// Notes that the bot sends REST requests through a node.
    pub(super) fn expect_answers(&mut self) {
        if self.answers == KnownAnswers::Unknown {
            self.answers = KnownAnswers::Expected;
        }
    }

    /// Judges the `recent` interactions, and learns from those that have just `expired`. `None` until an answer was
    /// seen, or the expected ones are missing. Only the cluster's gateway notes its writes, so without it a received
    /// interaction counts as delivered.
    pub(super) fn judge(
        &mut self,
        recent: &[StageAges],
        expired: &[StageAges],
        uses_gateway: bool,
        now: Instant,
    ) -> Option<CommandsView> {
        if self.usual.forget_after_long_fall(now) {
            *self = Self { answers: KnownAnswers::NoLongerExpected, ..Self::default() };
        }
        let mut view = count(recent, uses_gateway);
        let expired = count(expired, uses_gateway);
        if recent.iter().any(|ages| ages.at(Received).zip(ages.at(Answered)).is_some()) {
            self.answers = KnownAnswers::Seen;
            self.run = UnansweredRun {
                usual_per_mille: self.usual.per_mille(),
                ..UnansweredRun::default()
            };
        } else {
            self.run.extend(expired.unanswered, view.unanswered, now);
        }
        let run = self.run.alarming_length(view.unanswered);
        match self.answers {
            // Undelivered commands are never usual.
            KnownAnswers::Seen => {
                self.usual.learn(expired.received - expired.undelivered, expired.in_time);
            }
            KnownAnswers::Expected if run.is_some() => {}
            _ => return None,
        }
        view.usual_per_mille = self.usual.per_mille();
        self.unanswered_in_a_row = if has_fallen(&view) { None } else { run };
        view.fallen = has_fallen(&view) || run.is_some();
        self.usual.note_verdict(view.fallen, now);
        Some(view)
    }
}

fn count(interactions: &[StageAges], uses_gateway: bool) -> CommandsView {
    let mut view = CommandsView::default();
    let mut apolo = Vec::new();
    let mut bot = Vec::new();
    let mut discord = Vec::new();
    // A callback alone may have any id.
    for ages in
        interactions.iter().filter(|ages| ages.at(Received).or_else(|| ages.at(Written)).is_some())
    {
        let answered = ages.at(Answered);
        let accepted = ages.at(Accepted);
        let went_elsewhere = !uses_gateway || answered.is_some();
        let received = if went_elsewhere { ages.at(Received) } else { None };
        let delivered = ages.at(Written).or(received);
        let is_by = |age: Option<u32>, limit| age.is_some_and(|age| age <= limit);
        let outcome = match (is_by(answered, ANSWERABLE_MS), is_by(accepted, CONFIRMED_MS)) {
            (true, true) => &mut view.in_time,
            (true, false) => &mut view.failed,
            _ if !is_by(delivered, ANSWERABLE_MS) => &mut view.undelivered,
            _ if answered.is_some() => &mut view.late,
            _ => &mut view.unanswered,
        };
        *outcome += 1;
        view.received += 1;
        apolo.extend(delivered);
        bot.extend(answered.zip(delivered).map(|(to, from)| to.saturating_sub(from)));
        discord.extend(accepted.zip(answered).map(|(to, from)| to.saturating_sub(from)));
    }
    CommandsView { apolo: times(apolo), bot: times(bot), discord: times(discord), ..view }
}

fn times(mut all_ms: Vec<u32>) -> Option<CommandTimes> {
    all_ms.sort_unstable();
    let at = |percent: usize| all_ms.get(all_ms.len() * percent / 100).copied();
    Some(CommandTimes { median_ms: at(50)?, p95_ms: at(95)? })
}

fn has_fallen(view: &CommandsView) -> bool {
    let received = f64::from(view.received);
    let missed = f64::from(view.received - view.in_time);
    // Until the usual share is known, the bot may have left any command unanswered on purpose.
    let (expected, deviation) = view.usual_per_mille.map_or_else(
        || (f64::from(view.unanswered), 0.0),
        |usual| {
            let usual = f64::from(usual) / 1_000.0;
            (received * (1.0 - usual), (received * usual * (1.0 - usual)).sqrt())
        },
    );
    is_fall(missed - expected, received, deviation, FALL_DEVIATIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN_TIME: StageAges = StageAges([Some(0), Some(5), Some(105), Some(135)]);
    const IGNORED: StageAges = StageAges([Some(0), Some(5), None, None]);
    const DROPPED: StageAges = StageAges([Some(0), None, None, None]);

    fn hundred(in_time: usize, others: StageAges) -> Vec<StageAges> {
        (0..100).map(|nth| if nth < in_time { IN_TIME } else { others }).collect()
    }

    fn first(recent: &[StageAges]) -> Option<CommandsView> {
        CommandHistory::default().judge(recent, &[], true, Instant::now())
    }

    #[test]
    fn the_share_is_unknown_until_a_received_interaction_is_answered() {
        let stray = StageAges([None, None, Some(1), None]);

        assert_eq!(first(&[IGNORED, DROPPED, stray]), None);
        assert_eq!(first(&[IN_TIME, stray]).unwrap().received, 1);
    }

    #[test]
    fn each_miss_is_counted_where_it_happened() {
        let delayed = StageAges([Some(3_500), Some(3_505), Some(3_605), None]);
        let slow = StageAges([Some(0), Some(5), Some(3_200), Some(3_230)]);
        let stuck = StageAges([Some(0), Some(5), Some(105), None]);

        let view = first(&[IN_TIME, IGNORED, DROPPED, delayed, slow, stuck]).unwrap();

        let outcomes = [view.in_time, view.undelivered, view.unanswered, view.late, view.failed];
        assert_eq!((view.received, outcomes), (6, [1, 2, 1, 1, 1]));
        assert_eq!(view.apolo, Some(CommandTimes { median_ms: 5, p95_ms: 3_505 }));
        assert_eq!(view.bot, Some(CommandTimes { median_ms: 100, p95_ms: 3_195 }));
        assert_eq!(count(&[DROPPED], false).unanswered, 1, "only the gateway notes its writes");
    }

    #[test]
    fn in_the_first_minute_dropped_commands_are_a_fall_and_ignored_ones_are_not() {
        assert!(first(&hundred(70, DROPPED)).unwrap().fallen);
        assert!(!first(&hundred(70, IGNORED)).unwrap().fallen);
    }

    #[test]
    fn a_fall_is_measured_against_the_bots_habit_and_does_not_become_it_for_an_hour() {
        let mut history = CommandHistory::default();
        let start = Instant::now();
        let mut judge = |recent, expired, minute| {
            let recent = hundred(recent, IGNORED);
            let expired = hundred(expired, IGNORED);
            let now = start + Duration::from_mins(minute);
            history.judge(&recent, &expired, true, now).map(|view| view.fallen)
        };

        assert_eq!(judge(62, 70, 0), Some(false));
        assert_eq!(judge(30, 70, 0), Some(true));
        assert!((1..60).all(|minute| judge(0, 0, minute) == Some(true)));
        assert_eq!(judge(0, 0, 60), None);
    }

    /// Takes the commands of each minute, and returns the first minute with a fall.
    fn first_fall(history: &mut CommandHistory, minutes: &[Vec<StageAges>]) -> Option<usize> {
        let start = Instant::now();
        (0..minutes.len()).find(|&minute| {
            let expired = minute.checked_sub(1).map_or(&[][..], |before| &minutes[before]);
            let now = start + Duration::from_mins(minute as u64);
            history.judge(&minutes[minute], expired, true, now).is_some_and(|view| view.fallen)
        })
    }

    #[test]
    fn twenty_unanswered_commands_in_a_row_are_a_fall_without_a_usual_share() {
        for (each_minute, minute) in [(20, 3), (2, 10)] {
            let mut minutes = vec![vec![IGNORED; each_minute]; 30];
            minutes[0] = vec![IN_TIME];
            let mut history = CommandHistory::default();

            assert_eq!(first_fall(&mut history, &minutes), Some(minute));
            assert!(history.unanswered_in_a_row >= Some(20));
            assert!(!history.judge(&[IN_TIME], &[], true, Instant::now()).unwrap().fallen);
        }
    }

    #[test]
    fn one_burst_of_clicks_on_a_dead_button_is_no_fall() {
        let mut minutes = vec![Vec::new(); 10];
        minutes[0] = vec![IN_TIME; 3];
        minutes[1] = vec![IGNORED; 15];
        minutes[2] = vec![IGNORED; 15];

        assert_eq!(first_fall(&mut CommandHistory::default(), &minutes), None);
    }

    #[test]
    fn a_bot_with_few_commands_does_not_get_used_to_answering_none() {
        let minutes = [vec![vec![IN_TIME; 2]; 15], vec![vec![IGNORED; 2]; 30]].concat();

        assert_eq!(first_fall(&mut CommandHistory::default(), &minutes), Some(24));
    }

    #[test]
    fn a_bot_that_ignores_most_commands_may_ignore_forty_in_a_row() {
        let minutes = [vec![hundred(10, IGNORED); 3], vec![vec![IGNORED; 2]; 20]].concat();

        assert_eq!(first_fall(&mut CommandHistory::default(), &minutes), None);
    }

    #[test]
    fn a_bot_that_has_never_answered_falls_only_if_its_requests_pass_a_node_and_for_an_hour() {
        let minutes = vec![vec![IGNORED; 20]; 9];
        let mut history = CommandHistory::default();
        assert_eq!(first_fall(&mut CommandHistory::default(), &minutes), None);

        history.expect_answers();

        assert_eq!(first_fall(&mut history, &minutes), Some(2));
        let later = Instant::now() + Duration::from_mins(62);
        assert_eq!(history.judge(&minutes[0], &minutes[0], true, later), None);
        history.expect_answers();
        assert_eq!(first_fall(&mut history, &minutes), None);
    }
}
