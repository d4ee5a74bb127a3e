//! Connects a bot's process at any node with the shards that have its guilds, wherever they run.
//!
//! The **entry node** has the process's connection. It gets a claim on the bot shard (`tickets`), and opens a channel to
//! the **owner** of each shard. A channel to this node needs no stream. Those to another node share two: one for events
//! and commands, and one of lower priority for guilds and members. While two nodes have no connection, these streams take
//! a detour through a third one.
//!
//! Promises: the messages of a channel arrive in order, or the channel ends. Streams are always read, so a process that
//! hangs delays no other. Nothing is repeated here: the session subscribes again, and says what it has.
//!
//! ```text
//!  entry node:  proxy ── open, requests ──▶ Relay ──▶ Link ══ QUIC ══╗
//!                                             │ (same node)          ║
//!  owner:       backlog, guilds, commands ◀── Owner ◀── link::serve ═╝
//! ```
//!
//! Call [`Relay::new`], then spawn [`Relay::run`], whose loops follow the claims and keep their time (`upkeep`).

mod channel;
mod last_served;
mod link;
mod message;
mod owner;
mod predecessor;
mod requests;
mod tickets;
mod timers;
mod upkeep;

#[cfg(any(test, feature = "testing"))]
pub use link::fuzz;

pub(crate) use {
    channel::{Inbox, Outlet, Tagged},
    message::{Listing, Request, ToEntry, ToOwner},
    requests::{CommandTarget, count_dropped_command, leave_call},
    tickets::OwnTicket,
};

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use tokio::{runtime, sync::watch};
use tokio_util::sync::CancellationToken;

use crate::groups::Groups;
use crate::paths::Paths;
use apolo_base::model::{BootEpoch, NodeId, ShardId, Unpoisoned as _};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{State, claims::Ticket};
use apolo_consensus::transport::{Protocol, Transport};
use apolo_shards::agent::ShardRegistry;
use apolo_shards::backlog::{Backlogs, ConsumerHistory};
use link::Link;
use owner::Owner;
use predecessor::MovingSubscriptions;

/// What the relay needs.
#[derive(Debug)]
pub struct RelayOptions {
    pub boot: BootEpoch,
    pub raft: RaftHandle,
    pub transport: Transport,
    pub paths: Paths,
    pub registry: ShardRegistry,
    pub groups: Groups,
    /// The most bytes in a shard's backlog.
    pub backlog_size: usize,
    /// Ends the relay's tasks.
    pub stop: CancellationToken,
}

/// A node's part of the relay. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Relay(Arc<RelayState>);

#[derive(Debug)]
struct RelayState {
    me: NodeId,
    boot: BootEpoch,
    raft: RaftHandle,
    states: watch::Receiver<Arc<State>>,
    transport: Transport,
    paths: Paths,
    groups: Groups,
    owner: Arc<Owner>,
    links: Mutex<BTreeMap<(NodeId, Protocol), Link>>,
    tickets: Mutex<BTreeSet<Ticket>>,
    claim_changes: watch::Sender<()>,
    stop: CancellationToken,
}

impl Relay {
    /// Starts to serve other nodes, on the runtime of the caller.
    pub fn new(options: RelayOptions) -> Self {
        let RelayOptions { boot, raft, transport, paths, registry, groups, backlog_size, stop } =
            options;
        let backlogs = Backlogs::new(backlog_size, raft.states());
        let consumers = groups.clone();
        backlogs.follow_consumers(ConsumerHistory(Box::new(move || consumers.had_consumers())));
        let moving = MovingSubscriptions::default();
        let owner = Arc::new(Owner { backlogs, registry, states: raft.states(), moving });
        for protocol in [Protocol::Relay, Protocol::RelayGuilds] {
            // The transport's own threads also renew the lease, so events must not pass through them.
            let owner = Arc::clone(&owner);
            let bots = runtime::Handle::current();
            transport.register(protocol, move |_, _, stream| {
                bots.spawn(link::serve(Arc::clone(&owner), stream));
                async {}
            });
        }
        let served = Arc::clone(&owner);
        paths.serve_relay(move |stream| {
            drop(tokio::spawn(link::serve(Arc::clone(&served), stream)))
        });
        Self(Arc::new(RelayState {
            me: raft.id(),
            boot,
            states: raft.states(),
            raft,
            transport,
            paths,
            groups,
            owner,
            links: Mutex::default(),
            tickets: Mutex::default(),
            claim_changes: watch::Sender::new(()),
            stop,
        }))
    }

    /// This node.
    pub(crate) fn me(&self) -> NodeId {
        self.0.me
    }

    /// The replicated state, as this node knows it now.
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.0.states.borrow())
    }

    /// The backlogs of this node's shards.
    pub fn backlogs(&self) -> &Backlogs {
        &self.0.owner.backlogs
    }

    pub(crate) fn paths(&self) -> &Paths {
        &self.0.paths
    }

    /// Runs a task until it ends, or until the relay is stopped.
    pub(crate) fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) {
        tokio::spawn(self.0.stop.clone().run_until_cancelled_owned(task));
    }

    /// Opens a channel to the shard with this key, at its owner. If that fails, `replies` ends.
    pub(crate) fn open(
        &self,
        owner: NodeId,
        shard: ShardId,
        request: Request,
        replies: Outlet<ToEntry>,
    ) -> Outlet<ToOwner> {
        if owner == self.0.me {
            return self.0.owner.serve(shard, request, replies, CancellationToken::new());
        }
        let protocol = match request {
            Request::Subscribe(_)
            | Request::Command(_)
            | Request::VoiceServers(_)
            | Request::Continue(..) => Protocol::Relay,
            Request::Guilds { .. } | Request::Members { .. } | Request::OldMembers { .. } => {
                Protocol::RelayGuilds
            }
        };
        let mut links = self.0.links.lock().unpoisoned();
        links.retain(|_, link| !link.has_ended());
        let open = || Link::open(self.0.transport.clone(), self.0.paths.clone(), owner, protocol);
        let outlet = links.entry((owner, protocol)).or_insert_with(open).channel(replies);
        outlet.send(ToOwner::Open(shard, request));
        outlet
    }
}
