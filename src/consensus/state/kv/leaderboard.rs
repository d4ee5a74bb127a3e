//! A leaderboard, whose members can be found by name and by rank.

use std::{cmp::Reverse, ops::Bound, sync::Arc};

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::limits::MEMBER_BYTES;

/// Members and their scores. The highest score comes first. Members with the same score are ordered by name.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(from = "RedBlackTreeMapSync<Arc<str>, i64>", into = "RedBlackTreeMapSync<Arc<str>, i64>")]
pub struct Scores {
    scores: RedBlackTreeMapSync<Arc<str>, i64>,
    /// The same members, ordered by rank.
    order: RedBlackTreeSetSync<(Reverse<i64>, Arc<str>)>,
    bytes: u64,
}

impl Scores {
    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.scores.size()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }

    /// The size of all members, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// A member's score.
    #[must_use]
    pub fn score(&self, member: &str) -> Option<i64> {
        self.scores.get(member).copied()
    }

    /// All members, from the first rank to the last.
    pub fn ranked(&self) -> impl Iterator<Item = (&Arc<str>, i64)> {
        self.order.iter().map(|(Reverse(score), member)| (member, *score))
    }

    /// The members that rank below this score and name. Such a member need not exist.
    pub fn ranked_after(&self, score: i64, member: &str) -> impl Iterator<Item = (&Arc<str>, i64)> {
        let after = (Reverse(score), Arc::from(member));
        let behind = self.order.range((Bound::Excluded(after), Bound::Unbounded));
        behind.map(|(Reverse(score), member)| (member, *score))
    }

    /// The number of members that rank above this one. This takes longer for lower ranks.
    #[must_use]
    pub fn rank(&self, member: &str) -> Option<usize> {
        let score = self.score(member)?;
        self.ranked().position(|(other, its)| its == score && **other == *member)
    }

    pub(super) fn set(&mut self, member: Arc<str>, score: i64) {
        self.remove(&member);
        self.bytes += cost(&member);
        self.order.insert_mut((Reverse(score), Arc::clone(&member)));
        self.scores.insert_mut(member, score);
    }

    pub(super) fn remove(&mut self, member: &Arc<str>) -> bool {
        let Some(score) = self.score(member) else { return false };
        self.bytes -= cost(member);
        self.order.remove_mut(&(Reverse(score), Arc::clone(member)));
        self.scores.remove_mut(member)
    }
}

/// The size of a member, in bytes.
pub(super) fn cost(member: &str) -> u64 {
    MEMBER_BYTES + member.len() as u64
}

impl From<RedBlackTreeMapSync<Arc<str>, i64>> for Scores {
    fn from(scores: RedBlackTreeMapSync<Arc<str>, i64>) -> Self {
        let order = scores.iter().map(|(member, score)| (Reverse(*score), Arc::clone(member)));
        Self {
            order: order.collect(),
            bytes: scores.keys().map(|member| cost(member)).sum(),
            scores,
        }
    }
}

impl From<Scores> for RedBlackTreeMapSync<Arc<str>, i64> {
    fn from(board: Scores) -> Self {
        board.scores
    }
}
