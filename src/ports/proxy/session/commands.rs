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

use super::{
    old_lists::OldLists,
    presence::{of_identify, presence_command},
};
use crate::proxy::{connection::bot_payload::split_guilds, supervised::Counted};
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

/// The most commands that wait in each of a shard's two queues. Discord takes only 120 a minute, and a new process may
/// have to end an earlier process's calls in each of a shard's 2,500 guilds. A full queue takes at most 16 MiB.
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
    /// Whether the process has asked Discord for members, and for anything else.
    has_asked_for_members: Arc<AtomicBool>,
    has_asked_for_more: Arc<AtomicBool>,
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
    /// A request for a guild with waiting changes carries the result of `OldLists::ask`, which makes the events wait.
    requests: mpsc::Sender<(GuildId, String, Option<Counted>)>,
    pub(super) chunks: mpsc::Receiver<MemberChunk>,
    pub(super) old_lists: OldLists,
    commands: CommandQueues,
    _task: AbortOnDropHandle<()>,
}

/// A GUILD_MEMBERS_CHUNK. Drop it only when it is written.
#[derive(Debug)]
pub(super) struct MemberChunk {
    pub(super) data: String,
    /// Delays the events, if the chunk is part of an old list.
    _old_list: Option<Arc<Counted>>,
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
        let (queues, has_asked_for_members, has_asked_for_more) = Default::default();
        Self { relay, shards, queues, has_asked_for_members, has_asked_for_more }
    }

    /// Sends a command whose answer the process may wait for.
    pub(super) fn ask(&self, target: CommandTarget, frame: String) {
        let is_for_members =
            serde_json::from_str(&frame).is_ok_and(|frame: Value| frame["op"] == 8);
        let has_asked =
            if is_for_members { &self.has_asked_for_members } else { &self.has_asked_for_more };
        has_asked.store(true, Relaxed);
        self.send(target, frame);
    }

    /// Like `ask`, for a command with a list of guilds. Splits the command into frames for the guilds' shards.
    pub(super) fn ask_for_guilds(&self, op: u64, guilds: Vec<GuildId>) {
        // A frame must fit one shard, even if a resharding switches before it is sent.
        let state = self.relay.state();
        let configs = [state.cluster_config(), state.config_of(ShardId(0).side())];
        let shards_of = |guild| configs.map(|config| Some(shard_for_guild(guild, config?.total)));
        for (guild, frame) in split_guilds(op, guilds, shards_of) {
            self.ask(CommandTarget::Guild(guild), frame);
        }
    }

    pub(super) fn has_asked_for_members(&self) -> bool {
        self.has_asked_for_members.load(Relaxed)
    }

    pub(super) fn has_asked_for_more(&self) -> bool {
        self.has_asked_for_more.load(Relaxed)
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
            // A request may wait long for the rate limit, and `select!` would cancel it for each voice command or
            // presence. So a stream owns the request's future, which survives while those commands pass.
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
    pub(super) fn new(commands: CommandQueues, old_lists: OldLists) -> Self {
        let (requests, mut asked) =
            mpsc::channel::<(GuildId, String, Option<Counted>)>(MEMBER_REQUESTS_MAX);
        let (answers, chunks) = mpsc::channel(1);
        let own = commands.clone();
        let lists = old_lists.clone();
        let task = tokio::spawn(async move {
            while let Some((guild, frame, _awaited)) = asked.recv().await {
                let current = |data| MemberChunk { data, _old_list: None };
                let is_answered =
                    match Self::send_old_list(&own.relay, &lists, guild, &frame, &answers).await {
                        Some(is_answered) => is_answered,
                        None => own.relay.members(guild, &frame, &answers, current).await,
                    };
                if !is_answered {
                    own.ask(CommandTarget::Guild(guild), frame);
                }
            }
        });
        Self { requests, chunks, old_lists, commands, _task: AbortOnDropHandle::new(task) }
    }

    /// Returns whether the owner knows the members. `None` if the process has to get the current ones.
    async fn send_old_list(
        relay: &Relay,
        lists: &OldLists,
        guild: GuildId,
        frame: &str,
        answers: &mpsc::Sender<MemberChunk>,
    ) -> Option<bool> {
        let point = lists.point(guild)?;
        // The list begins only with its first chunk, so that an owner that is slow to answer delays no event.
        let mut begun = None;
        let wrap = move |data| {
            begun = begun.take().or_else(|| lists.begin(guild, point));
            Some(MemberChunk { data, _old_list: Some(Arc::clone(begun.as_ref()?)) })
        };
        relay.old_members((point.key, point.before), guild, frame, answers, wrap).await
    }

    /// Answers a command from a guild copy if that is possible, and otherwise sends it to Discord.
    pub(super) fn request(&self, guild: GuildId, frame: String) {
        match self.requests.try_reserve() {
            Ok(place) if MemberRequest::read(guild, &frame).is_some() => {
                place.send((guild, frame, self.old_lists.ask(guild)))
            }
            _ => self.commands.ask(CommandTarget::Guild(guild), frame),
        }
    }
}

impl ShownPresence {
    /// The presence in the claim's IDENTIFY, or `default` if the IDENTIFY has none. A process that was connected before
    /// may have set another presence since, so this one then counts as shown already.
    pub(super) fn new(claim: &Claim, default: Option<&Value>, state: &State) -> Self {
        let own =
            claim.process.presence.as_deref().and_then(|text| serde_json::from_str(text).ok());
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

    /// Marks the presence as not shown, because another process has set its own meanwhile.
    pub(super) fn unshown(self) -> Self {
        Self { shown: BTreeMap::new(), ..self }
    }

    /// Sends the presence to each session that lacks it. If several bot shards share a shard, the lowest connected one
    /// sets its presence.
    pub(super) fn show(&mut self, own: BotShard, state: &State, commands: &CommandQueues) {
        let is_connected = |other| {
            state.claims().of(other).is_some_and(|claim| claim.status == ClaimStatus::Connected)
        };
        for (shard, shards, session) in sessions_of(own, state) {
            let key = state.key_of(shard);
            let mut lower = BotShard::of_shard(own.total, (shard.number(), shards))
                .take_while(|other| *other < own);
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
