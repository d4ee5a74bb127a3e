//! Sends the messages of this node's processes to bot shards.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::FutureExt as _;
use serde_json::value::RawValue;
use tokio::time::timeout;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::{
    frames::{OutgoingMessage, Problem, Receivers, json},
    mailboxes::Mailboxes,
};
use apolo_base::model::{BOT_SHARDS_MAX, BotShard, ShardId, ShardTotal, shard_for_guild};
use apolo_consensus::lease::OwnLease;
use apolo_consensus::state::{State, claims::ClaimStatus};
use apolo_services::ipc::{self, Answers, Everyone, Ipc, IpcError, Plane, Receiver, Target};

/// The names under which messages travel, by whether they may run twice. The bot's own name is in their data.
const ONCE: &str = "bot-message";
const IDEMPOTENT: &str = "idempotent-bot-message";

/// One connection for each bot shard, and one for its successor.
const CONNECTIONS_MAX: usize = 2 * BOT_SHARDS_MAX as usize;

/// How long the messages in progress may delay the node's stop.
const FINISH_WITHIN: Duration = Duration::from_secs(1);

/// A node's messages between bot shards. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BotMessages {
    ipc: Ipc,
    pub(super) mailboxes: Arc<Mailboxes>,
    /// Cancelled when the node begins to stop.
    pub(super) leaving: CancellationToken,
    connections: TaskTracker,
}

impl BotMessages {
    /// Starts to take the messages of other nodes. The residents of `options` are replaced by this node's processes.
    pub fn new(options: ipc::Options, lease: OwnLease) -> Self {
        let me = options.me;
        let states = options.states.clone();
        let mailboxes = Arc::new(Mailboxes { me, lease, states, by_session: Mutex::default() });
        for (name, is_idempotent) in [(ONCE, false), (IDEMPOTENT, true)] {
            let mailboxes = Arc::clone(&mailboxes);
            options.handlers.route(name.to_owned(), is_idempotent, move |call, message| {
                Arc::clone(&mailboxes).deliver(call, message, is_idempotent).boxed()
            });
        }
        let ipc =
            Ipc::on(Plane::BotShards, ipc::Options { residents: mailboxes.clone(), ..options });
        Self { ipc, mailboxes, leaving: CancellationToken::new(), connections: TaskTracker::new() }
    }

    /// Lets the processes finish their messages, and connect to other nodes.
    pub async fn send_processes_away(&self) {
        self.leaving.cancel();
        self.connections.close();
        let _ = timeout(FINISH_WITHIN, self.connections.wait()).await;
    }

    /// Ends all messages in progress.
    pub async fn close(&self) {
        self.ipc.close().await;
    }

    /// The place of a new connection, or why it gets none.
    pub(in crate::proxy) fn admit(&self) -> Result<TaskTrackerToken, &'static str> {
        if self.leaving.is_cancelled() {
            Err("this node is stopping")
        } else if !self.mailboxes.lease.holds() {
            Err("this node has no contact with a majority of its cluster")
        } else if self.connections.len() >= CONNECTIONS_MAX {
            Err("this node has 8,192 connections for messages, which is the maximum")
        } else {
            Ok(self.connections.token())
        }
    }

    /// Sends a message, and returns the data of the response.
    pub(super) async fn send(
        &self,
        to: Receivers,
        message: OutgoingMessage,
    ) -> Result<String, Problem> {
        let name = if message.is_idempotent { IDEMPOTENT } else { ONCE };
        let options = message.options;
        let explain = |target, error: IpcError| problem(&self.state(), target, &message, &error);
        match to {
            Receivers::One(target) => {
                let answer = self.ipc.request_with(options, target, name, &message).await;
                let answer: Box<RawValue> = answer.map_err(|error| explain(Some(target), error))?;
                Ok(Box::<str>::from(answer).into())
            }
            Receivers::All => {
                let asked =
                    self.ipc.broadcast_request_to(Everyone::Shards, options, name, &message);
                let all: Answers<Box<RawValue>> =
                    Box::pin(asked).await.map_err(|error| explain(None, error))?;
                let answers: BTreeMap<_, _> = by_shard(all.answers).collect();
                let failed = by_shard(all.failed)
                    .map(|(shard, error)| (shard, explain(Some(Target::Shard(shard)), error)));
                let failed: BTreeMap<_, _> = failed.collect();
                Ok(format!(r#"{{"answers":{},"failed":{}}}"#, json(&answers), json(&failed)))
            }
            Receivers::Broadcast => {
                self.ipc.broadcast(name, &message).map_err(|error| explain(None, error))?;
                let state = self.state();
                let all = |total: ShardTotal| {
                    (0..total.get()).map(move |index| BotShard { total, index })
                };
                let shards = state.claims().total().into_iter().flat_map(all);
                let missing: Vec<_> = shards
                    .filter(|bot_shard| absence(&state, *bot_shard).is_some())
                    .map(|bot_shard| bot_shard.index)
                    .collect();
                Ok(format!(r#"{{"missing":{}}}"#, json(&missing)))
            }
        }
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.mailboxes.states.borrow())
    }
}

fn by_shard<T>(all: BTreeMap<Receiver, T>) -> impl Iterator<Item = (ShardId, T)> {
    all.into_iter().filter_map(|(receiver, value)| match receiver {
        Receiver::Shard(shard) => Some((shard, value)),
        Receiver::Node(_) => None,
    })
}

/// An error in the words of bot shards.
fn problem(
    state: &State,
    target: Option<Target>,
    message: &OutgoingMessage,
    error: &IpcError,
) -> Problem {
    let bot_shard = state.claims().total().and_then(|total| match target? {
        Target::Shard(shard) => Some(BotShard { total, index: shard.0 }),
        Target::Guild(guild) => Some(BotShard { total, index: shard_for_guild(guild, total).0 }),
        Target::Node(_) => None,
    });
    let absence = bot_shard.and_then(|bot_shard| absence(state, bot_shard));
    let (code, why) = match (error, absence) {
        (IpcError::TimedOut { .. }, Some(why)) => ("missing", why.to_owned()),
        (IpcError::Unsharded, _) => {
            ("missing", "no process of the bot has connected yet".to_owned())
        }
        (IpcError::NoHandler { .. }, _) => {
            (error.code(), format!("its process has no handler for {:?}", message.event))
        }
        (IpcError::OwnerLost { .. }, _) => {
            (error.code(), "its process or that one's node went away before the answer".to_owned())
        }
        _ => (error.code(), error.to_string()),
    };
    let whose = bot_shard.map(|bot_shard| format!("bot shard {bot_shard}: ")).unwrap_or_default();
    let mut problem = Problem::new(code, whose + &why);
    problem.may_have_run = error.may_have_run();
    problem
}

/// Why a bot shard takes no messages, if it does not.
fn absence(state: &State, bot_shard: BotShard) -> Option<&'static str> {
    match state.claims().of(bot_shard).filter(|claim| claim.status == ClaimStatus::Connected) {
        Some(_) if state.mailbox(bot_shard.index).is_some() => None,
        Some(claim) if claim.is_resumable => {
            Some("its process takes no messages; it must connect apolo's package with its `client`")
        }
        Some(_) => Some("its process is still loading its guilds"),
        None => Some("it has no process"),
    }
}
