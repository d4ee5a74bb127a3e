//! Tells whether the bot is back, and how long it was away: from its last sign of life until all its shards get events
//! again. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::troubles::{BOT_SILENT_FROM_MS, ObservedNode};
use apolo_base::model::Epoch;
use apolo_consensus::state::State;
use apolo_consensus::state::claims::{ClaimRequest, ClaimStatus};

/// A node that returns gets its claims back, and needs a commit to end those whose process is gone.
const DOUBTED_FOR: Duration = Duration::from_secs(3);

/// For this long after its end, an absence may have cost commands of the last minute. These are judged 6 s late.
const RECENT_FOR: Duration = Duration::from_secs(66);

#[derive(Debug, Default)]
pub(super) struct BotAbsence {
    alive_at: Option<Instant>,
    is_away: bool,
    last_failover: Option<Epoch>,
    /// When the last absence ended, and how long it was.
    pub(super) last: Option<(Instant, Duration)>,
    last_cause: AbsenceCause,
    /// What has happened since the last sign of life.
    cause: AbsenceCause,
    crashes: u32,
    /// The first sign of life that this process has seen. It can't measure an absence that began earlier.
    first_alive_at: Option<Instant>,
    /// The last such absence that another node has measured, like `last`.
    missed: Option<(Instant, Duration)>,
}

/// Why the bot was away.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum AbsenceCause {
    LostNode,
    Crash,
    /// Such as a deploy, a stop, or a process that the nodes do not start.
    #[default]
    Other,
}

/// An absence that has lately ended, or still lasts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct RecentAbsence {
    pub(super) lasted: Duration,
    pub(super) cause: AbsenceCause,
}

impl BotAbsence {
    /// Takes the result of [`last_failover`]. A small bot can be lost and back between two rounds.
    pub(super) fn observe_failover(&mut self, claim: Option<Epoch>) {
        if claim > self.last_failover {
            self.last_failover = claim;
            self.is_away = true;
            self.cause = AbsenceCause::LostNode;
        }
    }

    /// Takes the number of the bot's crashes so far.
    pub(super) const fn observe_crashes(&mut self, crashes: u32) {
        if crashes > self.crashes {
            self.crashes = crashes;
            self.cause = AbsenceCause::Crash;
        }
    }

    /// `silence` is that of [`bot_silence`]. Returns the length of an absence that has just ended.
    pub(super) fn observe(&mut self, silence: Option<Duration>, now: Instant) -> Option<Duration> {
        let was_away = std::mem::replace(&mut self.is_away, silence.is_none());
        let before = std::mem::replace(&mut self.alive_at, now.checked_sub(silence?));
        self.first_alive_at.get_or_insert(now);
        let cause = std::mem::take(&mut self.cause);
        if !was_away {
            return None;
        }
        let lasted = now - before?;
        self.last = Some((now, lasted));
        self.last_cause = cause;
        Some(lasted)
    }

    /// Takes the last absence that another node has measured. The node that was killed with the bot has not seen it.
    pub(super) fn hear(&mut self, ended: Instant, lasted: Duration) {
        if self.first_alive_at.is_none_or(|first| ended.duration_since(first) < lasted) {
            self.missed = self.missed.max(Some((ended, lasted)));
        }
    }

    /// When the last known absence ended, and how long it was.
    pub(super) fn last_known(&self) -> Option<(Instant, Duration)> {
        self.last.or(self.missed)
    }

    /// The longer one of the present absence and the last one, unless that is old.
    pub(super) fn recent(&self, now: Instant) -> Option<RecentAbsence> {
        let mut known = Vec::new();
        if let Some(since) = self.alive_at
            && self.is_away
        {
            known.push(RecentAbsence { lasted: now - since, cause: self.cause });
        }
        if let Some((ended, lasted)) = self.last
            && now < ended + RECENT_FOR
        {
            known.push(RecentAbsence { lasted, cause: self.last_cause });
        }
        known.into_iter().max_by_key(|absence| absence.lasted)
    }
}

/// The claims that were lost with their node while the bot was missed, and when each was last seen so. A node that has
/// just returned may neither know nor be able to tell the others that their connections have closed.
#[derive(Debug, Default)]
pub(super) struct DoubtedClaims(BTreeMap<Epoch, Instant>);

impl DoubtedClaims {
    pub(super) fn observe(
        &mut self,
        claims: &[(Epoch, ClaimStatus)],
        is_missed: bool,
        now: Instant,
    ) {
        let lost = claims.iter().filter(|(_, status)| *status == ClaimStatus::Lost);
        self.0.extend(lost.map(|(epoch, _)| (*epoch, now)));
        self.0.retain(|_, at| is_missed && now - *at < DOUBTED_FOR);
    }

    /// Whether a claim that is not in doubt is connected.
    pub(super) fn has_process(&self, claims: &[(Epoch, ClaimStatus)]) -> bool {
        let mut connected = claims.iter().filter(|(_, status)| *status == ClaimStatus::Connected);
        connected.any(|(epoch, _)| !self.0.contains_key(epoch))
    }
}

/// The fencing number and the status of each claim.
pub(super) fn claim_statuses(state: &State) -> Vec<(Epoch, ClaimStatus)> {
    state.claims().granted().map(|claim| (claim.epoch, claim.status)).collect()
}

/// The newest claim that has replaced one of a lost node.
pub(super) fn last_failover(state: &State) -> Option<Epoch> {
    state.claims().granted().filter(|claim| claim.follows_loss).map(|claim| claim.epoch).max()
}

/// The age of the bot's last sign of life. `None` while one of its shards gets no events.
pub(super) fn bot_silence(state: &State, nodes: &[ObservedNode]) -> Option<Duration> {
    let claims = state.claims();
    // In a deploy, the old process answers while the new one loads.
    let is_assisted =
        claims.waiting().iter().any(|waiter| waiter.request == ClaimRequest::Fallback);
    let silences = claims.granted().filter_map(|claim| {
        if !claim.is_resumable || claim.status != ClaimStatus::Connected {
            return (is_assisted && !claim.is_resumable).then_some(Duration::ZERO);
        }
        let name = &state.nodes().get(&claim.node)?.name;
        let node = nodes.iter().find(|node| node.name == *name)?;
        let ms = node.signs.bot_silent_ms.unwrap_or(0);
        (ms < BOT_SILENT_FROM_MS).then(|| node.silent_for + Duration::from_millis(ms))
    });
    let silences: Vec<_> = silences.collect();
    if silences.len() != claims.total()?.get() as usize {
        return None;
    }
    silences.into_iter().max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::LogIndex;

    #[test]
    fn an_absence_counts_from_the_last_sign_of_life_and_the_first_start_is_none() {
        let mut absence = BotAbsence::default();
        let start = Instant::now();
        let looks =
            [(0, None), (5, Some(0)), (12, Some(2)), (13, None), (21, Some(0)), (22, Some(0))];

        let spans = looks.map(|(at, silence)| {
            absence.observe(silence.map(Duration::from_secs), start + Duration::from_secs(at));
            absence.last.map(|(_, span)| span.as_secs())
        });

        assert_eq!(spans, [None, None, None, None, Some(11), Some(11)]);
    }

    #[test]
    fn a_node_that_starts_learns_of_the_absence_that_it_has_missed_and_measures_later_ones() {
        let mut absence = BotAbsence::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        absence.observe(None, at(20));
        absence.observe(Some(Duration::ZERO), at(25));
        assert_eq!(absence.last_known(), None);

        for (ended, lasted) in [(26, 16), (5, 4), (40, 7)] {
            absence.hear(at(ended), Duration::from_secs(lasted));
        }

        assert_eq!(absence.last_known(), Some((at(26), Duration::from_secs(16))));
        absence.observe(None, at(26));
        absence.observe(Some(Duration::ZERO), at(50));
        assert_eq!(absence.last_known(), Some((at(50), Duration::from_secs(25))));
    }

    #[test]
    fn a_failover_between_two_rounds_counts_once() {
        let mut absence = BotAbsence::default();
        let start = Instant::now();
        let claim = Some(Epoch { generation: 1, index: LogIndex(7) });

        let spans = [(5, 0, None), (7, 2, None), (8, 0, claim), (9, 0, claim)].map(
            |(at, silence, claim)| {
                absence.observe_failover(claim);
                absence
                    .observe(Some(Duration::from_secs(silence)), start + Duration::from_secs(at));
                absence.last.map(|(_, span)| span.as_secs())
            },
        );

        assert_eq!(spans, [None, None, Some(3), Some(3)]);
    }

    #[test]
    fn an_absence_keeps_its_own_cause_while_its_commands_count() {
        let mut absence = BotAbsence::default();
        let start = Instant::now();
        let mut away = |from: u64, crashes, claim| {
            absence.observe(Some(Duration::ZERO), start + Duration::from_secs(from));
            absence.observe_crashes(crashes);
            absence.observe_failover(claim);
            absence.observe(None, start + Duration::from_secs(from + 1));
            let back = start + Duration::from_secs(from + 23);
            assert_eq!(absence.observe(Some(Duration::ZERO), back), Some(Duration::from_secs(23)));
            assert_eq!(absence.recent(back + RECENT_FOR), None);
            absence.recent(back + RECENT_FOR / 2).unwrap().cause
        };
        let claim = Some(Epoch { generation: 1, index: LogIndex(7) });

        let causes = [away(0, 1, None), away(100, 1, claim), away(200, 1, claim)];

        assert_eq!(causes, [AbsenceCause::Crash, AbsenceCause::LostNode, AbsenceCause::Other]);
    }

    /// Whether a process is shown in each of some seconds, each with a claim's number and status.
    fn shown<const N: usize>(is_missed: bool, claims: [(u64, ClaimStatus); N]) -> [bool; N] {
        let mut doubted = DoubtedClaims::default();
        let mut now = Instant::now();
        claims.map(|(index, status)| {
            now += Duration::from_secs(1);
            let claims = [(Epoch { generation: 1, index: LogIndex(index) }, status)];
            doubted.observe(&claims, is_missed, now);
            doubted.has_process(&claims)
        })
    }

    #[test]
    fn a_claim_that_returns_with_its_node_shows_a_missed_bot_only_if_it_lasts() {
        let lost = (1, ClaimStatus::Lost);
        let back = (1, ClaimStatus::Connected);

        assert_eq!(shown(true, [lost, back, back, back]), [false, false, false, true]);
        assert_eq!(shown(false, [lost, back]), [false, true]);
    }

    #[test]
    fn a_new_claim_shows_a_missed_bot_at_once() {
        let claims = [(1, ClaimStatus::Lost), (2, ClaimStatus::Connected)];

        assert_eq!(shown(true, claims), [false, true]);
    }
}
