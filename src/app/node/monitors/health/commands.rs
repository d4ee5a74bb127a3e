//! Judges the interactions of the last minute, and compares them with earlier ones. Pure.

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

/// What is known from before the last minute.
#[derive(Debug, Default)]
pub(super) struct CommandHistory {
    has_seen_answer: bool,
    usual: UsualShare,
}

impl CommandHistory {
    /// Judges the `recent` interactions, and learns from those that have just `expired`. `None` until an answer was
    /// seen. Only the cluster's gateway notes its writes, so without it a received interaction counts as delivered.
    pub(super) fn judge(
        &mut self,
        recent: &[StageAges],
        expired: &[StageAges],
        uses_gateway: bool,
        now: Instant,
    ) -> Option<CommandsView> {
        if self.usual.forget_after_long_fall(now) {
            self.has_seen_answer = false;
        }
        self.has_seen_answer |=
            recent.iter().any(|ages| ages.at(Received).zip(ages.at(Answered)).is_some());
        if !self.has_seen_answer {
            return None;
        }
        let expired = count(expired, uses_gateway);
        // Undelivered commands are never usual.
        self.usual.learn(expired.received - expired.undelivered, expired.in_time);
        let mut view = count(recent, uses_gateway);
        view.usual_per_mille = self.usual.per_mille();
        view.fallen = has_fallen(&view);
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
    use std::time::Duration;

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
}
