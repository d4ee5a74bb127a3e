//! Sends a process's gateway commands to the shards of their guilds, wherever these run.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::presence::{in_full, is_empty};
use crate::guilds::MemberRequest;
use crate::model::{
    BotShard, GuildId, SessionNumber, ShardId, ShardTotal, Unpoisoned as _, shard_for_guild,
};
use crate::relay::{Relay, count_dropped_command};
use crate::state::{
    State,
    claims::{Claim, ClaimOrigin, ClaimStatus},
};

/// The most commands that wait for one shard. Discord takes 120 a minute, and a new process may have to end the calls of
/// an earlier one in each of a shard's 2,500 guilds.
const WAITING_MAX: usize = 4_096;

/// The most requests for members that wait for an answer. Further ones go to Discord.
const MEMBER_REQUESTS_MAX: usize = 1_024;

/// A queue for each shard, so that a shard without a connection delays no other. Commands that are queued are still sent
/// after this is dropped.
#[derive(Clone, Debug)]
pub(super) struct CommandQueues {
    relay: Relay,
    queues: Arc<Mutex<BTreeMap<ShardId, mpsc::Sender<String>>>>,
}

/// Answers a process's requests for members from the owners' copies, one after the other.
#[derive(Debug)]
pub(super) struct MemberAnswers {
    requests: mpsc::Sender<(GuildId, String)>,
    /// The data of each GUILD_MEMBERS_CHUNK.
    pub(super) chunks: mpsc::Receiver<String>,
    _task: AbortOnDropHandle<()>,
}

/// The presence of a process, and the sessions of Discord that have it.
#[derive(Debug)]
pub(super) struct ShownPresence {
    frame: String,
    shown: BTreeMap<ShardId, SessionNumber>,
}

impl CommandQueues {
    pub(super) fn new(relay: Relay) -> Self {
        Self { relay, queues: Arc::default() }
    }

    pub(super) fn send(&self, shard: ShardId, frame: String) {
        let mut queues = self.queues.lock().unpoisoned();
        let queue = queues.entry(shard).or_insert_with(|| {
            let (queue, mut frames) = mpsc::channel::<String>(WAITING_MAX);
            let relay = self.relay.clone();
            self.relay.spawn(async move {
                while let Some(frame) = frames.recv().await {
                    relay.command(shard, &frame).await;
                }
            });
            queue
        });
        if queue.try_send(frame).is_err() {
            count_dropped_command(shard, "4,096 commands are already waiting");
        }
    }
}

impl MemberAnswers {
    pub(super) fn new(commands: CommandQueues, shards: ShardTotal) -> Self {
        let (requests, mut asked) = mpsc::channel::<(GuildId, String)>(MEMBER_REQUESTS_MAX);
        let (answers, chunks) = mpsc::channel(1);
        let task = tokio::spawn(async move {
            while let Some((guild, frame)) = asked.recv().await {
                let shard = shard_for_guild(guild, shards);
                if !commands.relay.members((shard, guild), &frame, &answers).await {
                    commands.send(shard, frame);
                }
            }
        });
        Self { requests, chunks, _task: AbortOnDropHandle::new(task) }
    }

    /// Takes a command that a copy may be able to answer. Returns any other.
    pub(super) fn take(&self, guild: GuildId, frame: String) -> Option<String> {
        if MemberRequest::read(guild, &frame).is_none() {
            return Some(frame);
        }
        self.requests.try_send((guild, frame)).err().map(|refused| refused.into_inner().1)
    }
}

impl ShownPresence {
    /// The presence of the claim's IDENTIFY, or `default` if that has none. A process that was there before keeps the
    /// one that it may have set since.
    pub(super) fn new(claim: &Claim, default: Option<&Value>, state: &State) -> Self {
        let own = claim.process.presence.as_deref().and_then(|it| serde_json::from_str(it).ok());
        let presence = own.filter(|own| !is_empty(own)).or_else(|| default.cloned());
        let mut new = Self::of(presence.unwrap_or_else(|| json!({})));
        if matches!(
            claim.origin,
            ClaimOrigin::Resumed | ClaimOrigin::SameProcess { has_same_presence: true }
        ) {
            let shards = state
                .cluster_config()
                .into_iter()
                .flat_map(|it| claim.process.bot_shard.shards(it.total));
            new.shown =
                shards.filter_map(|shard| Some((shard, session_of(state, shard)?))).collect();
        }
        new
    }

    pub(super) fn of(presence: Value) -> Self {
        Self {
            frame: json!({ "op": 3, "d": in_full(presence) }).to_string(),
            shown: BTreeMap::new(),
        }
    }

    /// Sends the presence to each session that lacks it. If several bot shards share a shard, the lowest connected one
    /// sets its presence.
    pub(super) fn show(&mut self, own: BotShard, state: &State, commands: &CommandQueues) {
        let Some(shards) = state.cluster_config().map(|config| config.total) else { return };
        let is_connected =
            |other| state.claims().of(other).is_some_and(|it| it.status == ClaimStatus::Connected);
        for shard in own.shards(shards) {
            let Some(session) = session_of(state, shard) else { continue };
            let mut lower =
                BotShard::of_shard(own.total, (shard, shards)).take_while(|it| *it < own);
            if self.shown.get(&shard) != Some(&session) && !lower.any(is_connected) {
                self.shown.insert(shard, session);
                commands.send(shard, self.frame.clone());
            }
        }
    }
}

fn session_of(state: &State, shard: ShardId) -> Option<SessionNumber> {
    state.shards().get(&shard)?.session().map(|session| session.number)
}
