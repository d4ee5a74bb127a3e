//! Sends a process's gateway commands to the shards of their guilds, wherever these run.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::presence::{of_identify, presence_command};
use crate::relay::{CommandTarget, Relay, count_dropped_command};
use apolo_base::model::{
    BotShard, GuildId, SessionId, ShardId, ShardTotal, Unpoisoned as _, shard_for_guild,
};
use apolo_consensus::state::{
    State,
    claims::{Claim, ClaimOrigin, ClaimStatus},
};
use apolo_discord::gateway::COMMAND_BYTES_MAX;
use apolo_discord::guilds::MemberRequest;

/// The most commands that wait for one shard. Discord takes 120 a minute, and a new process may have to end the calls of
/// an earlier one in each of a shard's 2,500 guilds. They have at most 16 MiB.
const WAITING_MAX: usize = 4_096;

/// The most requests for members that wait for an answer. Further ones go to Discord.
const MEMBER_REQUESTS_MAX: usize = 1_024;

/// A queue for each shard, so that a shard without a connection delays no other. Commands that are queued are still sent
/// after this is dropped.
#[derive(Clone, Debug)]
pub(super) struct CommandQueues {
    relay: Relay,
    /// Divides the guilds among the queues. It stays the same through a resharding, which keeps a guild's commands in order.
    shards: ShardTotal,
    queues: Arc<Mutex<BTreeMap<ShardId, CommandQueue>>>,
    has_asked: Arc<AtomicBool>,
}

/// Voice and presence have a queue of their own, so that they wait behind no request for members.
#[derive(Debug)]
struct CommandQueue {
    prompt: mpsc::Sender<(CommandTarget, String)>,
    requests: mpsc::Sender<(CommandTarget, String)>,
}

/// Answers a process's requests for members from the owners' guild copies, one after the other.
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
    /// By the shards' keys.
    shown: BTreeMap<ShardId, SessionId>,
}

impl CommandQueues {
    pub(super) fn new(relay: Relay, shards: ShardTotal) -> Self {
        Self { relay, shards, queues: Arc::default(), has_asked: Arc::default() }
    }

    /// Sends a command whose answer the process may wait for.
    pub(super) fn ask(&self, target: CommandTarget, frame: String) {
        self.has_asked.store(true, Relaxed);
        self.send(target, frame);
    }

    pub(super) fn has_asked(&self) -> bool {
        self.has_asked.load(Relaxed)
    }

    pub(super) fn send(&self, target: CommandTarget, frame: String) {
        let shard = match target {
            CommandTarget::Guild(guild) | CommandTarget::Call(guild) => {
                shard_for_guild(guild, self.shards)
            }
            CommandTarget::Shard(key) => key.number(),
        };
        if frame.len() > COMMAND_BYTES_MAX {
            return count_dropped_command(shard, "it has more than 4,096 bytes");
        }
        let mut queues = self.queues.lock().unpoisoned();
        let both = queues.entry(shard).or_insert_with(|| CommandQueue::spawn(&self.relay));
        let is_request = matches!(target, CommandTarget::Guild(_));
        let queue = if is_request { &both.requests } else { &both.prompt };
        if queue.try_send((target, frame)).is_err() {
            count_dropped_command(shard, "4,096 commands are already waiting");
        }
    }
}

impl CommandQueue {
    fn spawn(relay: &Relay) -> Self {
        let (prompt, mut frames) = mpsc::channel::<(CommandTarget, String)>(WAITING_MAX);
        let (requests, mut requested) = mpsc::channel::<(CommandTarget, String)>(WAITING_MAX);
        let own = relay.clone();
        relay.spawn(async move {
            // The stream keeps a request that waits for the rate limit, while other commands pass it.
            let relay = own.clone();
            let requested = stream::poll_fn(move |cx| requested.poll_recv(cx));
            let mut sent = pin!(requested.then(move |(target, frame)| {
                let relay = relay.clone();
                async move { relay.command(target, &frame).await }
            }));
            loop {
                tokio::select! {
                    biased;
                    Some((target, frame)) = frames.recv() => own.command(target, &frame).await,
                    Some(()) = sent.next() => {}
                    else => break,
                }
            }
        });
        Self { prompt, requests }
    }
}

impl MemberAnswers {
    pub(super) fn new(commands: CommandQueues) -> Self {
        let (requests, mut asked) = mpsc::channel::<(GuildId, String)>(MEMBER_REQUESTS_MAX);
        let (answers, chunks) = mpsc::channel(1);
        let task = tokio::spawn(async move {
            while let Some((guild, frame)) = asked.recv().await {
                if !commands.relay.members(guild, &frame, &answers).await {
                    commands.ask(CommandTarget::Guild(guild), frame);
                }
            }
        });
        Self { requests, chunks, _task: AbortOnDropHandle::new(task) }
    }

    /// Takes a command that a guild copy may be able to answer. Returns any other.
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
        let presence = own.and_then(of_identify).or_else(|| default.cloned());
        let mut new = Self::of(presence.unwrap_or_else(|| json!({})));
        if matches!(
            claim.origin,
            ClaimOrigin::Resumed | ClaimOrigin::SameProcess { has_same_presence: true }
        ) {
            let sessions = sessions_of(claim.process.bot_shard, state);
            new.shown = sessions
                .map(|(shard, _, session)| (state.key_of(shard), session.clone()))
                .collect();
        }
        new
    }

    pub(super) fn of(presence: Value) -> Self {
        Self { frame: presence_command(presence), shown: BTreeMap::new() }
    }

    /// Sends the presence to each session that lacks it. If several bot shards share a shard, the lowest connected one
    /// sets its presence.
    pub(super) fn show(&mut self, own: BotShard, state: &State, commands: &CommandQueues) {
        let is_connected =
            |other| state.claims().of(other).is_some_and(|it| it.status == ClaimStatus::Connected);
        for (shard, shards, session) in sessions_of(own, state) {
            let key = state.key_of(shard);
            let mut lower =
                BotShard::of_shard(own.total, (shard.number(), shards)).take_while(|it| *it < own);
            if self.shown.get(&key) != Some(session) && !lower.any(is_connected) {
                self.shown.insert(key, session.clone());
                commands.send(CommandTarget::Shard(key), self.frame.clone());
            }
        }
    }
}

/// The sessions that have guilds of a bot shard, each with its shard and total. Those of a side set are included, because
/// Discord shows their presence too.
fn sessions_of(
    own: BotShard,
    state: &State,
) -> impl Iterator<Item = (ShardId, ShardTotal, &SessionId)> {
    let of_set = move |first: ShardId| {
        let total = state.config_of(first)?.total;
        let ids = own.shards(total).map(move |id| ShardId(first.0 + id.0));
        Some(ids.filter_map(move |id| Some((id, total, &state.shard(id)?.session()?.id))))
    };
    [ShardId(0), ShardId(0).side()].into_iter().filter_map(of_set).flatten()
}
