//! Copies of a shard's guilds on other nodes, so that they are available when the shard moves.
//!
//! ```text
//!  owner:     Guilds ── StandbyFeed ──▶ GuildCopySender (one for each standby) ──▶ stream ──┐
//!  standby:   Guilds ◀── GuildCopy ◀── GuildCopyServer ◀────────────────────────────────────┘
//!  new owner: Guilds ◀── GuildFiller ◀── GuildCopyFetcher ── asks all nodes, fetches from the best
//! ```
//!
//! Each shard has one standby, which its owner chooses. The checkpoint waits for a standby that keeps up, so its copy
//! contains everything that is committed.
//!
//! A new owner resumes at once and fetches the copy in the meantime: from the old owner after a handoff, from the
//! standby after a loss. A node that keeps no copies refuses the stream, and the owner chooses another one.
//! If no node has a usable copy, a **survey** gets the guilds from Discord, in a second, short session (`agent/survey`).
//!
//! Order of calls: `GuildCopies::new` starts to serve other nodes. `GuildCopies::arrange` is called with every report, and
//! chooses the standbys. `GuildCopies::fetch` is called when a shard has come here and its copy is incomplete.
//! [`GuildCopyHandover::wait`] is called before the node stops or leaves.
//!
//! A new owner resumes at once, but its checkpoint waits up to 2 s for its standby. After that it passes every other
//! copy. If the owner then stopped before it had the guilds, no copy would fit any more, and the shard would need a survey.
//!
//! The checkpoint waits at most half a second for a standby that follows. A new owner's first wait also ends after
//! 1,024 events, or half of Discord's buffer. Changes that arrive during a fetch are applied on top of the fetched
//! guilds.
//!
//! Lists of members follow the same changes, but the lists themselves are fetched on other streams (`lists`).

mod choose;
mod fetch;
mod give;
mod handover;
mod intake;
mod keep;
mod lists;
mod message;
mod sending;

pub use handover::GuildCopyHandover;
#[cfg(any(test, feature = "testing"))]
pub use message::fuzz;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use metrics::gauge;
use tokio::{
    runtime,
    sync::{Semaphore, watch},
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;

use apolo_base::model::{NodeId, SessionId, ShardId};
use apolo_base::vital::vital;
use apolo_consensus::state::{Drain, NodePresence, State};
use apolo_consensus::transport::Transport;
use apolo_discord::guilds::{GuildReader, Guilds};
use choose::standby;
use fetch::GuildCopyFetcher;
use give::GuildCopySender;
use lists::ListFetcher;

/// How many copies are fetched at the same time. Two are enough, because a copy takes a fraction of a second, and there
/// are only a few streams between two nodes.
const FETCHES_MAX: usize = 2;

/// Exchanges copies of guilds with other nodes.
#[derive(Debug)]
pub(crate) struct GuildCopies {
    me: NodeId,
    guilds: Guilds,
    transport: Transport,
    states: watch::Receiver<Arc<State>>,
    bots: runtime::Handle,
    standbys: BTreeMap<NodeId, Standby>,
    fetches: Arc<Semaphore>,
    lists: ListFetcher,
}

/// Another node that keeps copies for this one.
#[derive(Debug)]
struct Standby {
    wanted: watch::Sender<BTreeSet<ShardId>>,
    unserved_until: watch::Receiver<Option<Instant>>,
    complete: watch::Receiver<usize>,
    _sending: AbortOnDropHandle<()>,
}

impl GuildCopies {
    /// Also starts to serve the requests of other nodes.
    pub(crate) fn new(
        me: NodeId,
        guilds: Guilds,
        transport: Transport,
        states: watch::Receiver<Arc<State>>,
        bots: runtime::Handle,
    ) -> Self {
        keep::serve(&transport, me, guilds.clone(), states.clone());
        let fetches = Arc::new(Semaphore::new(FETCHES_MAX));
        let lists = ListFetcher::new(transport.clone());
        Self { me, guilds, transport, states, bots, standbys: BTreeMap::new(), fetches, lists }
    }

    /// Chooses a standby for each shard that runs here.
    pub(crate) fn arrange(&mut self, state: &State, running: impl Iterator<Item = ShardId>) {
        let others = others(state, self.me);
        self.standbys.retain(|node, _| others.contains(node));
        let serves = |node: &NodeId| {
            let until =
                self.standbys.get(node).and_then(|standby| *standby.unserved_until.borrow());
            until.is_none_or(|until| Instant::now() >= until)
        };
        let stays =
            |node: &NodeId| state.nodes().get(node).is_some_and(|node| node.drain == Drain::No);
        let serving: Vec<_> = others.into_iter().filter(serves).filter(stays).collect();
        let mut wanted: BTreeMap<NodeId, BTreeSet<ShardId>> = BTreeMap::new();
        let mut alone = 0_usize;
        for shard in running {
            alone += 1;
            if let Some(node) = standby(shard, serving.iter().copied()) {
                wanted.entry(node).or_default().insert(shard);
            }
        }
        let complete: usize =
            self.standbys.values().map(|standby| *standby.complete.borrow()).sum();
        gauge!("apolo_guild_copies_alone").set(alone.saturating_sub(complete) as f64);
        for node in wanted.keys() {
            if !self.standbys.contains_key(node) {
                let standby = self.send_to(*node);
                self.standbys.insert(*node, standby);
            }
        }
        for (node, standby) in &self.standbys {
            let wanted = wanted.remove(node).unwrap_or_default();
            standby.wanted.send_if_modified(|before| {
                let is_new = *before != wanted;
                *before = wanted;
                is_new
            });
        }
    }

    fn send_to(&self, to: NodeId) -> Standby {
        let (wanted, shards) = watch::channel(BTreeSet::new());
        let (unserved, unserved_until) = watch::channel(None);
        let guilds = self.guilds.clone();
        let transport = self.transport.clone();
        let (complete, is_complete) = watch::channel(0);
        let copy_sender =
            GuildCopySender { guilds, transport, to, wanted: shards, unserved, complete };
        let sending = AbortOnDropHandle::new(
            self.bots.spawn(vital("the task that sends copies of guilds", copy_sender.run())),
        );
        Standby { wanted, unserved_until, complete: is_complete, _sending: sending }
    }

    /// Fetches the guilds of a shard that has moved here. The task returns whether the copy is complete.
    pub(crate) fn fetch(
        &self,
        shard: ShardId,
        session: SessionId,
        guilds: GuildReader,
    ) -> AbortOnDropHandle<bool> {
        let me = self.me;
        let transport = self.transport.clone();
        let states = self.states.clone();
        let turns = Arc::clone(&self.fetches);
        let fetcher = GuildCopyFetcher { me, transport, states, shard, session, guilds, turns };
        AbortOnDropHandle::new(self.bots.spawn(fetcher.fetch()))
    }

    /// Fetches the lists of members of a shard that has started here, if it has come from another node.
    pub(crate) fn fetch_lists(&self, shard: ShardId, guilds: GuildReader) -> AbortOnDropHandle<()> {
        let me = self.me;
        let states = self.states.clone();
        let nodes = move || others(&states.borrow(), me);
        AbortOnDropHandle::new(self.bots.spawn(self.lists.clone().after_move(shard, guilds, nodes)))
    }

    /// For the end of this node.
    pub(crate) fn handover(&self) -> GuildCopyHandover {
        let guilds = self.guilds.clone();
        let transport = self.transport.clone();
        GuildCopyHandover { me: self.me, guilds, transport }
    }
}

/// The other nodes that are running. This includes nodes that are draining, because they may still have the copy.
fn others(state: &State, me: NodeId) -> Vec<NodeId> {
    let present = state.nodes().iter().filter(|(_, node)| node.presence == NodePresence::Present);
    present.map(|(id, _)| *id).filter(|id| *id != me).collect()
}
