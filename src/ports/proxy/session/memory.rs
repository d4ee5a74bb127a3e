//! What a connection keeps when its role changes, as when a deploy fails and the old process gets the claim back.
//!
//! A second READY would run the bot's ready listeners again, and so start its timers twice. A RESUME is not enough,
//! because the process has missed the changes that other processes have handled. So the connection remembers what its
//! process knows. The process then gets the missed changes if the owners have kept them (`backlog/queue/missed.rs`), and
//! otherwise its guilds anew.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{
    BotSession, Phase, commands::ShownPresence, feed::ShardFeed, knowledge::ProcessKnowledge,
    progress::ReadProgress,
};
use apolo_base::model::{BotShard, ShardId, ShardTotal};

/// What this node knows of a connection's process.
#[derive(Debug)]
pub(in crate::proxy) enum ProcessMemory {
    /// The process has got no READY yet.
    Empty,
    Known(Box<KnownProcess>),
    /// The process can only resume its session, or identify again.
    Unknown,
}

#[derive(Debug)]
pub(in crate::proxy) struct KnownProcess {
    pub(super) progress: ReadProgress,
    pub(super) knowledge: ProcessKnowledge,
    /// `None` stands for the presence in the process's IDENTIFY.
    pub(super) presence: Option<ShownPresence>,
    /// Which events the process has got, by the bot shard that they were sent to.
    pub(super) feeds: BTreeMap<(BotShard, ShardTotal, ShardId), ShardFeed>,
    /// Whether its events have yet to wait for its ready listeners.
    pub(super) is_unstarted: bool,
}

impl ProcessMemory {
    /// What is known, ready for the next role.
    pub(super) fn into_known(self, now: Instant) -> Option<KnownProcess> {
        let Self::Known(mut known) = self else { return None };
        known.progress.begin_anew(now);
        Some(*known)
    }
}

impl BotSession<'_, '_> {
    /// Whether the process can do without another READY. After a voice call it can't: its successor ends that call, and
    /// only its ready listener would join again.
    pub(super) fn can_go_on(&self) -> bool {
        !self.subscriptions.lacks_list() && !self.knowledge.has_calls()
    }

    /// Continues after the connection's last role.
    pub(super) fn remember(&mut self, known: KnownProcess, now: Instant) {
        let KnownProcess { progress, knowledge, presence, feeds, is_unstarted } = known;
        if is_unstarted {
            self.await_listeners(now);
        }
        self.knowledge.take_guilds_of(knowledge);
        self.progress = progress;
        if let Some(presence) = presence {
            self.presence = presence.unshown();
        }
        for ((bot_shard, shards, shard), feed) in feeds {
            if (bot_shard, shards) == (self.claim.process.bot_shard, self.shards) {
                self.subscriptions.continue_after(shard, feed);
            }
        }
    }

    pub(super) fn into_memory(self) -> ProcessMemory {
        let bot_shard = self.claim.process.bot_shard;
        let shards = self.shards;
        match self.life.left_claim_in() {
            Some(Phase::Listing { .. }) => ProcessMemory::Empty,
            Some(_) => ProcessMemory::Known(Box::new(KnownProcess {
                progress: self.progress,
                knowledge: self.knowledge,
                presence: Some(self.presence),
                feeds: (self.subscriptions.into_feeds())
                    .map(|(shard, feed)| ((bot_shard, shards, shard), feed))
                    .collect(),
                is_unstarted: self.life.left_unstarted(),
            })),
            None => ProcessMemory::Unknown,
        }
    }
}
