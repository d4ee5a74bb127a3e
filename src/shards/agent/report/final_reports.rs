//! The final reports of shards that stopped for a handoff, until they are committed.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    guild_count_proposer,
    proposing::Proposing,
    uncommitted_guild_counts::{self, UncommittedGuildCounts},
};
use crate::agent::report_sender::REPORTS_MAX;
use apolo_base::log::warn;
use apolo_base::model::{Epoch, ShardId};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, ShardReport, State};

/// Final reports of shards that no longer run here. Each is proposed until the shard has a new owner.
#[derive(Debug)]
pub(in crate::agent) struct FinalReports {
    raft: RaftHandle,
    words: BTreeMap<ShardId, FinalReport>,
    proposing: Proposing,
}

/// The data to commit for a stopped shard. Its guild counts are committed first, because the next owner resumes after
/// them.
#[derive(Debug)]
pub(in crate::agent) struct FinalReport {
    pub(crate) report: ShardReport,
    pub(crate) uncommitted: UncommittedGuildCounts,
}

impl FinalReports {
    pub(in crate::agent) fn new(raft: RaftHandle) -> Self {
        Self { raft, words: BTreeMap::new(), proposing: Proposing::default() }
    }

    pub(in crate::agent) fn add(&mut self, word: FinalReport) {
        self.words.insert(word.report.shard, word);
    }

    /// The reported shards, with the epochs that they ran under.
    pub(in crate::agent) fn epochs(&self) -> BTreeMap<ShardId, Epoch> {
        self.words.iter().map(|(shard, word)| (*shard, word.report.epoch)).collect()
    }

    /// Removes everything that is committed.
    pub(in crate::agent) fn forget_the_settled(&mut self, state: &State) {
        self.words.retain(|shard, word| {
            let known = state.shard(*shard);
            let record = known.filter(|known| known.epoch() == Some(word.report.epoch));
            if let Some(record) = record {
                word.uncommitted.forget_the_settled(record, state.guild_counts().get(shard));
            }
            record.is_some()
        });
    }

    /// Proposes the remaining reports, unless a proposal is in progress.
    pub(in crate::agent) fn propose(&mut self, state: &State) {
        if self.words.is_empty() || self.proposing.is_under_way() {
            return;
        }
        let words = self.words.iter().take(REPORTS_MAX);
        let counted = words.clone().flat_map(|(shard, word)| {
            word.uncommitted.reports(*shard, word.report.epoch, state.guild_counts().get(shard))
        });
        let counted = uncommitted_guild_counts::entries(counted.collect());
        let words = words.map(|(_, word)| word.report).collect();
        let raft = self.raft.clone();
        self.proposing.begin(async move {
            if !guild_count_proposer::commit(&raft, counted).await {
                return;
            }
            if let Err(error) = raft.propose(Command::Release(words)).await {
                warn!(%error, "could not release stopped shards yet");
            }
        });
    }

    /// Proposes the remaining reports one last time, because the node stops.
    pub(in crate::agent) async fn finish(&mut self) {
        let raft = self.raft.clone();
        let finished = async {
            if self.proposing.is_under_way() {
                self.settled().await;
            }
            let state = Arc::clone(&self.raft.states().borrow());
            self.forget_the_settled(&state);
            self.propose(&state);
            if self.proposing.is_under_way() {
                self.settled().await;
            }
        };
        tokio::select! {
            () = finished => {}
            () = raft.quorum_missed() => {}
        }
    }

    /// Waits until the current proposal has finished.
    pub(in crate::agent) async fn settled(&mut self) {
        self.proposing.settled().await;
    }
}
