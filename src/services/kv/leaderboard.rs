//! Leaderboards.

use std::sync::Arc;

use super::{KvError, Namespace, ValueKind, namespace::wrong_kind};
use apolo_consensus::state::{
    State,
    kv::{KeyPath, KvOperation, Scores, Value},
};

/// A member's rank on a leaderboard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rank {
    /// Number of members that are ranked higher.
    pub rank: usize,
    /// The member's score.
    pub score: i64,
}

/// A leaderboard: members with their scores, the highest first. Members with the same score are ordered by name. Scores
/// are added up in the cluster, so concurrent changes from several nodes all count.
#[derive(Clone, Debug)]
pub struct Leaderboard {
    namespace: Namespace,
    path: KeyPath,
}

impl Leaderboard {
    pub(super) const fn new(namespace: Namespace, path: KeyPath) -> Self {
        Self { namespace, path }
    }

    /// Adds to a member's score, and returns the new score. A new member starts at 0.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn add(&self, member: &str, by: i64) -> Result<i64, KvError> {
        let path = self.path.clone();
        let member = member.into();
        self.namespace.number(KvOperation::AddScore { path, member, by }).await
    }

    /// Sets a member's score.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn set(&self, member: &str, score: i64) -> Result<(), KvError> {
        let path = self.path.clone();
        let member = member.into();
        self.namespace.number(KvOperation::SetScore { path, member, score }).await.map(drop)
    }

    /// Removes a member. Returns whether it was on the leaderboard.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn remove(&self, member: &str) -> Result<bool, KvError> {
        let remove = KvOperation::RemoveMember { path: self.path.clone(), member: member.into() };
        Ok(self.namespace.kv.submit(remove).await?.revision().is_some())
    }

    /// The `most` highest members, with their scores.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn top(&self, most: usize) -> Result<Vec<(Arc<str>, i64)>, KvError> {
        let state = self.namespace.state().await?;
        let Some(board) = self.board(&state)? else { return Ok(Vec::new()) };
        Ok(board.ranked().take(most).map(|(name, score)| (Arc::clone(name), score)).collect())
    }

    /// A member's rank. This takes longer for lower ranks.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn rank(&self, member: &str) -> Result<Option<Rank>, KvError> {
        let state = self.namespace.state().await?;
        let Some(board) = self.board(&state)? else { return Ok(None) };
        let score = board.score(member);
        Ok(score.zip(board.rank(member)).map(|(score, rank)| Rank { rank, score }))
    }

    fn board<'a>(&self, state: &'a State) -> Result<Option<&'a Scores>, KvError> {
        match state.kv().get(&self.path).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::Board(board)) => Ok(Some(board)),
            Some(other) => Err(wrong_kind(other, ValueKind::Leaderboard)),
        }
    }
}
