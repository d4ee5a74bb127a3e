//! Measures how long the bot was last away: from its last sign of life until all its shards get events again. Pure.

use std::time::Duration;

use tokio::time::Instant;

use super::troubles::{BOT_SILENT_FROM_MS, ObservedNode};
use crate::consensus::state::State;
use crate::consensus::state::claims::{ClaimRequest, ClaimStatus};

#[derive(Debug, Default)]
pub(super) struct BotAbsence {
    alive_at: Option<Instant>,
    is_away: bool,
    /// When the last absence ended, and how long it was.
    pub(super) last: Option<(Instant, Duration)>,
}

impl BotAbsence {
    /// `silence` is that of [`bot_silence`].
    pub(super) fn observe(&mut self, silence: Option<Duration>, now: Instant) {
        let was_away = std::mem::replace(&mut self.is_away, silence.is_none());
        let Some(silence) = silence else { return };
        let before = std::mem::replace(&mut self.alive_at, now.checked_sub(silence));
        self.last = before.filter(|_| was_away).map(|since| (now, now - since)).or(self.last);
    }
}

/// The age of the bot's last sign of life. `None` while one of its shards gets no events.
pub(super) fn bot_silence(state: &State, nodes: &[ObservedNode]) -> Option<Duration> {
    let claims = state.claims();
    // In a deploy, the old process answers while the new one loads.
    let is_assisted = claims.waiting().iter().any(|it| it.request == ClaimRequest::Fallback);
    let silences = claims.held().filter_map(|claim| {
        if !claim.is_resumable || claim.status != ClaimStatus::Connected {
            return (is_assisted && !claim.is_resumable).then_some(Duration::ZERO);
        }
        let name = &state.nodes().get(&claim.node)?.name;
        let node = nodes.iter().find(|it| it.name == *name)?;
        let ms = node.signs.bot_silent_ms.unwrap_or(0);
        (ms < BOT_SILENT_FROM_MS).then(|| node.silent_for + Duration::from_millis(ms))
    });
    let silences: Vec<_> = silences.collect();
    (silences.len() == claims.total()?.get() as usize).then(|| silences.into_iter().max())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_counts_from_the_last_sign_of_life_and_the_first_start_is_none() {
        let (mut absence, start) = (BotAbsence::default(), Instant::now());
        let looks =
            [(0, None), (5, Some(0)), (12, Some(2)), (13, None), (21, Some(0)), (22, Some(0))];

        let spans = looks.map(|(at, silence)| {
            absence.observe(silence.map(Duration::from_secs), start + Duration::from_secs(at));
            absence.last.map(|(_, span)| span.as_secs())
        });

        assert_eq!(spans, [None, None, None, None, Some(11), Some(11)]);
    }
}
