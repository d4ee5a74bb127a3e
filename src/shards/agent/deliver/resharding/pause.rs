//! Decides when a paused shard stops taking events. Pure.

use std::time::Duration;

use tokio::time::Instant;

use apolo_base::model::{LogIndex, Sequence};

/// How long after a command, or a part of its answer, more may follow. Only this session gets the answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);

/// The pause of a live shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Pause {
    /// The entry with which it began.
    pub(super) id: LogIndex,
    pub(super) stage: PauseStage,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum PauseStage {
    AwaitsAnswers,
    /// The shard takes the events that had arrived when no more answers were expected.
    TakesUpTo(Sequence),
    /// This is final, because the leader may switch as soon as it hears of it.
    Stopped,
}

impl Pause {
    /// `last_command` is the time of the last command or answer.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        last_command: Option<Instant>,
        received: Sequence,
        taken: Sequence,
    ) {
        let awaits_answers = last_command.is_some_and(|at| now < at + ANSWERED_WITHIN);
        let last = match self.stage {
            PauseStage::Stopped => return,
            PauseStage::TakesUpTo(last) => last,
            PauseStage::AwaitsAnswers => received,
        };
        self.stage = match (awaits_answers, taken >= last) {
            (true, _) => PauseStage::AwaitsAnswers,
            (false, false) => PauseStage::TakesUpTo(last),
            (false, true) => PauseStage::Stopped,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_shard_stops_after_its_answers_and_the_events_that_had_arrived_by_then() {
        let sent = Instant::now();
        let mut pause = Pause { id: LogIndex(1), stage: PauseStage::AwaitsAnswers };
        let mut after = |ms, last_command, received, taken| {
            let now = sent + Duration::from_millis(ms);
            pause.advance(now, Some(last_command), Sequence(received), Sequence(taken));
            pause.stage
        };

        assert_eq!(after(900, sent, 5, 5), PauseStage::AwaitsAnswers);
        assert_eq!(after(1_000, sent, 9, 7), PauseStage::TakesUpTo(Sequence(9)));
        assert_eq!(after(1_100, sent, 20, 9), PauseStage::Stopped);
        assert_eq!(after(1_200, sent + ANSWERED_WITHIN, 30, 9), PauseStage::Stopped);
    }
}
