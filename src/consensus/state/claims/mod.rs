//! Which process of the bot has which bot shard, and which processes wait. A claim has an epoch, like a shard.
//!
//! Promises:
//!
//! - A bot shard has at most one claim, and all claims have the same total.
//! - A claim moves only after its entry node has released or ended it, or is lost.
//!
//! Entry nodes report what their processes do. After each command, `grant` gives free bot shards to waiting processes.
//! Nothing here reads a clock: the leader ends claims and pauses when their time is over (`relay/timers.rs`).
//!
//! The entry that commits a node's loss also marks its claims as lost. If the process does not reconnect in time, the leader
//! ends its claim and its voice calls. If the node returns first, its claims and sessions continue.

mod claim;
mod command;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), expect(dead_code, reason = "other crates use only a part of it"))]
pub mod fixtures;
mod grant;
mod mailbox;
#[cfg(test)]
mod tests;

pub use claim::{BotProcess, Claim, ClaimOrigin, ClaimRequest, ClaimStatus, Ticket, Waiter};
pub use command::{ClaimChange, ClaimCommand};
pub use mailbox::Mailbox;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{CommandRefusal, NodePresence, Outcome, State};
use crate::state::earlier;
use apolo_base::model::{
    BOT_SHARDS_MAX, BootEpoch, BotShard, Checkpoint, Epoch, IdentifyFields, LogIndex, NodeId,
    SessionId, ShardId, ShardTotal,
};

/// How many processes may wait: a successor and a spare for each bot shard.
const WAITING_MAX: usize = 2 * BOT_SHARDS_MAX as usize;

/// How many displaced processes are remembered after their connections have ended. They resume within seconds, or never.
const DISPLACED_MAX: usize = 512;

/// How many voice calls a claim lists. Further ones work too, but end only when the next process starts.
const CALLS_MAX: usize = 16_384;

/// All claims, and the processes that wait for one.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Claims {
    /// The number of bot shards. `None` unless the bot uses the cluster's gateway.
    total: Option<ShardTotal>,
    granted: BTreeMap<u32, Arc<Claim>>,
    /// In the order of their arrival.
    waiting: Vec<Arc<Waiter>>,
    /// Displaced processes without a connection, the latest last. If one resumes, it waits as a fallback again.
    displaced: VecDeque<Arc<BotProcess>>,
    pauses: BTreeSet<TakeoverPause>,
}

/// Keeps new processes from taking over for a while. They wait like spares instead.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub enum TakeoverPause {
    /// A process had to take this bot shard back from its successor. A new version that crashes again and again must not
    /// disturb it each time.
    Fallback(BotShard),
    /// Processes with this total have been displaced by another total. They must not displace it in turn.
    FormerTotal(ShardTotal),
}

/// What another process wants of a claim's entry node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Demand {
    /// The claim's own process has connected again. It has the payloads up to this sequence number.
    Resume(u64),
    /// A new process takes over.
    Takeover,
    /// Processes wait for the end of this one.
    Spares {
        /// Whether one of them has the address of the claim.
        has_same_address: bool,
    },
}

/// Says which bot shards would miss events if their shard were resumed at its checkpoint.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct BacklogNote {
    /// The events are counted up to this one.
    pub counted: Checkpoint,
    /// The bot shards, each with the number of its events that no process has got.
    pub behind: Vec<(BotShard, u32)>,
}

impl Claims {
    /// The number of bot shards. `None` unless the bot uses the cluster's gateway.
    #[must_use]
    pub const fn total(&self) -> Option<ShardTotal> {
        self.total
    }

    /// All claims, in the order of their bot shards.
    pub fn granted(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.granted.values()
    }

    /// The claim on a bot shard.
    #[must_use]
    pub fn of(&self, bot_shard: BotShard) -> Option<&Arc<Claim>> {
        if self.total != Some(bot_shard.total) {
            return None;
        }
        self.granted.get(&bot_shard.index)
    }

    /// The claim with this ticket.
    #[must_use]
    pub fn with_ticket(&self, ticket: Ticket) -> Option<&Arc<Claim>> {
        self.granted.values().find(|claim| claim.ticket == ticket)
    }

    /// The waiting processes, in the order of their arrival.
    #[must_use]
    pub fn waiting(&self) -> &[Arc<Waiter>] {
        &self.waiting
    }

    /// The waiting process with this ticket.
    #[must_use]
    pub fn waiter(&self, ticket: Ticket) -> Option<&Arc<Waiter>> {
        self.waiting.iter().find(|waiter| waiter.ticket == ticket)
    }

    /// Whether no process has a claim or waits for one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.granted.is_empty() && self.waiting.is_empty()
    }

    /// The reasons why new processes can't take over.
    pub fn pauses(&self) -> impl Iterator<Item = TakeoverPause> {
        self.pauses.iter().copied()
    }

    /// What other processes want of this claim. If they want several things, the most urgent one.
    #[must_use]
    pub fn demand(&self, claim: &Claim) -> Option<Demand> {
        let mut demand = None;
        let rivals = self.waiting.iter();
        for waiter in
            rivals.filter(|waiter| waiter.process.bot_shard.excludes(claim.process.bot_shard))
        {
            demand = match (self.request_of(waiter), demand) {
                (ClaimRequest::Resume(sequence), _) => return Some(Demand::Resume(sequence)),
                (ClaimRequest::Takeover, _) => Some(Demand::Takeover),
                (ClaimRequest::Guilds, _)
                | (_, Some(Demand::Takeover | Demand::Spares { has_same_address: true })) => demand,
                (ClaimRequest::Fallback | ClaimRequest::Spare, _) => {
                    Some(Demand::Spares { has_same_address: claim.is_of(&waiter.process) })
                }
            };
        }
        demand
    }

    /// The request of a waiting process. A takeover counts as a spare while takeovers are paused.
    #[must_use]
    pub fn request_of(&self, waiter: &Waiter) -> ClaimRequest {
        let wanted = waiter.process.bot_shard;
        let forbids = |pause: &TakeoverPause| match *pause {
            TakeoverPause::Fallback(bot_shard) => bot_shard.excludes(wanted),
            TakeoverPause::FormerTotal(total) => total == wanted.total,
        };
        let is_paused = waiter.request == ClaimRequest::Takeover && self.pauses.iter().any(forbids);
        if is_paused { ClaimRequest::Spare } else { waiter.request }
    }

    fn wait(&mut self, waiter: Waiter) -> Outcome {
        self.total.get_or_insert(waiter.process.bot_shard.total);
        if let Some(known) = self.waiting.iter_mut().find(|known| known.ticket == waiter.ticket) {
            *known = Arc::new(waiter);
        } else if self.waiting.len() >= WAITING_MAX {
            return Outcome::Refused(CommandRefusal::WaitingMany(WAITING_MAX));
        } else if self.with_ticket(waiter.ticket).is_none() {
            self.waiting.push(Arc::new(waiter));
        }
        Outcome::Applied
    }

    fn resume(
        &mut self,
        ticket: Ticket,
        node: NodeId,
        session: &SessionId,
        sequence: u64,
    ) -> Outcome {
        if self.waiter(ticket).is_some() {
            return Outcome::Applied;
        }
        let is_it = |process: &BotProcess| process.session == *session;
        // An earlier connection of the process may still seem to wait.
        if let Some(earlier) = self.waiting.iter().find(|waiter| is_it(&waiter.process)) {
            self.end(earlier.ticket);
        }
        let (process, request) =
            if let Some(claim) = self.granted().find(|claim| is_it(&claim.process)) {
                (claim.process.clone(), ClaimRequest::Resume(sequence))
            } else if let Some(at) = self.displaced.iter().position(|process| is_it(process))
                && let Some(process) = self.displaced.remove(at)
            {
                (Arc::unwrap_or_clone(process), ClaimRequest::Fallback)
            } else {
                return Outcome::Stale;
            };
        self.wait(Waiter { ticket, node, process, request })
    }

    fn change(&mut self, ticket: Ticket, change: ClaimChange) -> Outcome {
        let claim = self
            .granted
            .values_mut()
            .find(|claim| claim.ticket == ticket && claim.is_at_its_node());
        let Some(claim) = claim.map(Arc::make_mut) else { return Outcome::Stale };
        match change {
            ClaimChange::Resumable => claim.is_resumable = true,
            ClaimChange::Broken => claim.status = ClaimStatus::Broken,
            ClaimChange::SharesAddress => claim.shares_address = true,
            ClaimChange::Calls { joined, left } => {
                left.iter().for_each(|guild| _ = claim.calls.remove(guild));
                let room = CALLS_MAX.saturating_sub(claim.calls.len());
                claim.calls.extend(joined.into_iter().take(room));
            }
            ClaimChange::Release { is_resumable } => {
                claim.status = ClaimStatus::Released;
                claim.is_resumable = is_resumable;
            }
            ClaimChange::HandOver => {
                let node = claim.node;
                let process = claim.process.clone();
                self.granted.remove(&process.bot_shard.index);
                // Without room to wait, the process is told to identify again.
                self.wait(Waiter { ticket, node, process, request: ClaimRequest::Fallback });
            }
        }
        Outcome::Applied
    }

    fn end(&mut self, ticket: Ticket) -> Outcome {
        let before = self.granted.len() + self.waiting.len();
        self.granted.retain(|_, claim| claim.ticket != ticket);
        self.end_waits(|waiter| waiter.ticket == ticket);
        if self.granted.len() + self.waiting.len() < before {
            Outcome::Applied
        } else {
            Outcome::Stale
        }
    }

    fn end_waits(&mut self, ends: impl Fn(&Waiter) -> bool) {
        for waiter in self.waiting.extract_if(.., |waiter| ends(waiter)) {
            if waiter.request == ClaimRequest::Fallback {
                self.displaced
                    .push_back(Arc::new(BotProcess { presence: None, ..waiter.process.clone() }));
            }
        }
        self.displaced.drain(..self.displaced.len().saturating_sub(DISPLACED_MAX));
    }
}

impl State {
    /// Which process of the bot has which bot shard.
    #[must_use]
    pub fn claims(&self) -> &Arc<Claims> {
        &self.claims
    }

    /// The shards whose backlogs reach further back than their checkpoints.
    #[must_use]
    pub fn backlog_notes(&self) -> &BTreeMap<ShardId, BacklogNote> {
        &self.backlog_notes
    }

    /// The fields of the bot's last IDENTIFY. `None` unless the cluster has learned its intents from the bot.
    pub fn identify_fields(&self) -> Option<&IdentifyFields> {
        self.identify_fields.as_deref()
    }

    pub(super) fn apply_claims(&mut self, index: LogIndex, command: ClaimCommand) -> Outcome {
        let mut admitted = None;
        let outcome = match command {
            ClaimCommand::NoteBacklogs(notes) => return self.note_backlogs(notes),
            ClaimCommand::OpenMailboxes(opened) => return self.open_mailboxes(opened),
            ClaimCommand::CloseMailboxes(node) => return self.close_mailboxes(node),
            ClaimCommand::NoteIdentify(_) if earlier::lacks_identify_fields(self.format) => {
                return Outcome::Stale;
            }
            ClaimCommand::NoteIdentify(fields) => {
                self.identify_fields = Some(Arc::new(fields));
                return Outcome::Applied;
            }
            ClaimCommand::Wait { waiter: Waiter { node, .. }, boot }
            | ClaimCommand::Resume { node, boot, .. }
                if !self.is_running(node, boot) =>
            {
                return Outcome::Refused(CommandRefusal::Unknown);
            }
            ClaimCommand::Wait { waiter, .. } => self.claims_mut().wait(waiter),
            ClaimCommand::Resume { ticket, node, session, sequence, .. } => {
                self.claims_mut().resume(ticket, node, &session, sequence)
            }
            ClaimCommand::Change(ticket, change) => self.claims_mut().change(ticket, change),
            ClaimCommand::End(ticket) => self.claims_mut().end(ticket),
            ClaimCommand::Admit(ticket) => {
                admitted = Some(ticket);
                Outcome::Applied
            }
            ClaimCommand::Unpause(pause) => {
                self.claims_mut().pauses.remove(&pause);
                Outcome::Applied
            }
            ClaimCommand::Withdraw if self.claims.is_empty() => {
                self.claims = Arc::default();
                Outcome::Applied
            }
            ClaimCommand::Withdraw => Outcome::Stale,
        };
        let epoch = Epoch { generation: self.generation, index };
        self.claims_mut().grant(epoch, admitted);
        outcome
    }

    /// The processes at this node have lost their connections, because the node is lost, has restarted or is removed.
    pub(super) fn lose_connections(&mut self, node: NodeId) {
        if self.claims.is_empty() {
            return;
        }
        let epoch = Epoch { generation: self.generation, index: self.applied };
        let claims = self.claims_mut();
        claims.end_waits(|waiter| waiter.node == node);
        for claim in
            claims.granted.values_mut().filter(|claim| claim.node == node && claim.is_at_its_node())
        {
            Arc::make_mut(claim).status = ClaimStatus::Lost;
        }
        claims.grant(epoch, None);
    }

    /// A lost node is back, and has the claims again that no process has taken since. It knows exactly what it has
    /// written to their processes, and ends the claims whose connections it no longer has.
    pub(super) fn return_connections(&mut self, node: NodeId) {
        let returns = |claim: &Claim| claim.node == node && claim.status == ClaimStatus::Lost;
        if !earlier::keeps_claims_lost(self.format)
            && self.claims.granted().any(|claim| returns(claim))
        {
            for claim in self.claims_mut().granted.values_mut().filter(|claim| returns(claim)) {
                Arc::make_mut(claim).status = ClaimStatus::Connected;
            }
        }
    }

    /// Ends all pauses of takeovers.
    pub(super) fn allow_takeovers(&mut self) {
        if !self.claims.pauses.is_empty() {
            let epoch = Epoch { generation: self.generation, index: self.applied };
            self.claims_mut().pauses.clear();
            self.claims_mut().grant(epoch, None);
        }
    }

    fn claims_mut(&mut self) -> &mut Claims {
        Arc::make_mut(&mut self.claims)
    }

    fn is_running(&self, node: NodeId, boot: BootEpoch) -> bool {
        let known = self.nodes.get(&node);
        known.is_some_and(|node| (node.boot, node.presence) == (boot, NodePresence::Present))
    }

    fn note_backlogs(&mut self, notes: Vec<(ShardId, Epoch, Option<BacklogNote>)>) -> Outcome {
        let mut outcome = Outcome::Applied;
        for (shard, epoch, note) in notes {
            if self.shards.get(&shard).and_then(|shard| shard.epoch()) != Some(epoch) {
                outcome = Outcome::Stale;
            } else if let Some(note) = note {
                self.backlog_notes.insert(shard, note);
            } else {
                self.backlog_notes.remove(&shard);
            }
        }
        outcome
    }
}
