//! Which node runs which copy of the bot's command, and how far a deploy has come.
//!
//! A node with a command is a **host**. The leader starts and stops copies on hosts (`placement/copies`), and each host
//! reports on its own. A copy stays on its home (`homes.rs`), unless the owner lets it move. To move a copy, the leader
//! starts a successor elsewhere.
//!
//! Nothing here decides who gets events: a copy's process identifies like any other, and gets a claim.
//!
//! Memory use, waits for Discord's REST API and the time of the last start are not in the state. They travel outside
//! the log (`node/monitors/health`).

mod command;
mod copy;
mod data;
mod findings;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
mod homes;
mod releases;
mod stop;
#[cfg(test)]
mod tests;

pub use command::{ControlCommand, CopyCommand, CopyStep, DataCommand, HomeCommand};
pub use copy::{BotCopy, CopyId, CopyReport, EndKind, HostOffer, StartReason};
pub(super) use data::BotData;
pub use data::{DataFile, DataKind, DeployNote, HostData, StopFirstCause};
pub use findings::{CodeVersion, HostFindings};
pub(super) use homes::Homes;
pub use homes::{Home, HomeWait};
pub use releases::HostCode;
pub(super) use releases::Releases;
pub use stop::BotStop;

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::claims::{Claim, ClaimRequest, ClaimStatus};
use super::{NodePresence, NodeRecord, Outcome, Stale, State};
use crate::state::earlier;
use apolo_base::model::{BotShard, Format, NodeId, ShardTotal};

/// The copies of the bot that the cluster runs.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Copies {
    offers: BTreeMap<NodeId, HostOffer>,
    /// The `--bot-shards` in effect.
    pub bot_shards: Option<ShardTotal>,
    /// The copies, the oldest first.
    pub placed: BTreeMap<CopyId, BotCopy>,
    /// Counts the offers, the steps of all plans, and the other changes that make a plan stale.
    pub revision: u64,
    /// The number of the last deploy.
    pub deploy: u32,
    /// Why that deploy has stopped.
    pub deploy_failure: Option<String>,
}

impl Copies {
    /// What needs one copy each: the bot shards, or the whole bot.
    pub fn wanted(&self) -> impl Iterator<Item = Option<BotShard>> + use<> {
        let total = self.bot_shards;
        let indexes = 0..total.map_or(1, ShardTotal::get);
        indexes.map(move |index| total.map(|total| BotShard { total, index }))
    }

    /// The other copies that may have the same guilds as this one.
    pub fn rivals(&self, id: CopyId) -> impl Iterator<Item = (CopyId, &BotCopy)> {
        let own = self.placed.get(&id);
        let all = self.placed.iter().map(|(id, copy)| (*id, copy));
        all.filter(move |(other, copy)| {
            *other != id && own.is_some_and(|own| own.overlaps(copy.bot_shard))
        })
    }

    /// The older copy that this one is to replace, unless that has been told to stop.
    #[must_use]
    pub fn predecessor(&self, id: CopyId) -> Option<CopyId> {
        let own = self.placed.get(&id)?;
        let mut older = self.placed.range(..id).filter(|(_, copy)| !copy.is_stopping);
        older.find(|(_, copy)| copy.bot_shard == own.bot_shard).map(|(id, _)| *id)
    }

    /// Whether the last deploy has yet to replace this copy's process.
    #[must_use]
    pub const fn is_outdated(&self, copy: &BotCopy) -> bool {
        copy.deployed < self.deploy && !copy.is_stopping
    }

    /// The copy that the deploy has come to. `None` unless a deploy is under way.
    #[must_use]
    pub fn deploying(&self) -> Option<CopyId> {
        if self.deploy_failure.is_some() {
            return None;
        }
        let outdated = self.placed.iter().filter(|(_, copy)| self.is_outdated(copy));
        let next = outdated.min_by_key(|(_, copy)| copy.bot_shard);
        next.map(|(id, _)| *id)
    }

    /// A node that has restarted starts its copies again, unless others have taken their place. None can take the place
    /// of a copy that `stays`.
    fn offer(&mut self, node: NodeId, offer: HostOffer, stays: bool) {
        if self.offers.insert(node, offer) == Some(offer) {
            return;
        }
        self.revision += 1;
        let own = self.placed.iter().filter(|(_, copy)| copy.node == node);
        for (id, copy) in own.map(|(id, copy)| (*id, copy.clone())).collect::<Vec<_>>() {
            let is_replaced = self.rivals(id).next().is_some() || copy.total() != offer.bot_shards;
            if copy.is_stopping || is_replaced && !stays {
                self.placed.remove(&id);
            } else {
                let report = CopyReport::default();
                self.placed.insert(id, BotCopy { deployed: self.deploy, report, ..copy });
            }
        }
        if self.placed.is_empty() {
            self.bot_shards = offer.bot_shards;
        }
    }

    fn take(&mut self, step: CopyStep) {
        self.revision += 1;
        match step {
            CopyStep::Start(node, bot_shard, reason) => {
                let deployed = self.deploy;
                let report = CopyReport::default();
                let copy =
                    BotCopy { node, bot_shard, reason, is_stopping: false, deployed, report };
                self.placed.insert(CopyId(self.revision), copy);
            }
            CopyStep::Stop(id) | CopyStep::Fail(id) => {
                _ = self.placed.entry(id).and_modify(|copy| copy.is_stopping = true)
            }
            CopyStep::Forget(id) => drop(self.placed.remove(&id)),
            CopyStep::Resize(total) => self.bot_shards = total,
        }
    }

    fn apply(&mut self, command: CopyCommand) -> Result<(), Stale> {
        match command {
            CopyCommand::Plan(revision, steps) => {
                if revision != self.revision {
                    return Err(Stale);
                }
                steps.into_iter().for_each(|step| self.take(step));
            }
            CopyCommand::Report(id, report) => {
                self.placed.get_mut(&id).ok_or(Stale)?.report = report
            }
            CopyCommand::Ended(id) => drop(self.placed.remove(&id)),
            CopyCommand::Deploy(number) if number == self.deploy => {}
            CopyCommand::Deploy(number) => {
                if number <= self.deploy || self.deploying().is_some() {
                    return Err(Stale);
                }
                self.deploy = number;
                self.deploy_failure = None;
            }
            CopyCommand::Deployed { copy, number, failure } => {
                if number != self.deploy || self.deploying() != Some(copy) {
                    return Err(Stale);
                }
                if failure.is_none() {
                    let copy = self.placed.get_mut(&copy).ok_or(Stale)?;
                    copy.deployed = number;
                    copy.report.ends_since_ready = 0;
                }
                self.deploy_failure = failure;
            }
            CopyCommand::Offer(..)
            | CopyCommand::Describe(..)
            | CopyCommand::Control(_)
            | CopyCommand::Data(_)
            | CopyCommand::Home(_) => return Err(Stale),
        }
        Ok(())
    }
}

impl State {
    /// The copies of the bot that the cluster runs.
    #[must_use]
    pub fn copies(&self) -> &Arc<Copies> {
        &self.copies
    }

    /// The offer of the node's latest process. The node may be lost.
    #[must_use]
    pub fn offer_of(&self, node: NodeId) -> Option<HostOffer> {
        let boot = self.nodes.get(&node)?.boot;
        self.copies.offers.get(&node).copied().filter(|offer| offer.boot == boot)
    }

    /// Whether the node is present, and has the bot's command.
    #[must_use]
    pub fn is_host(&self, node: NodeId) -> bool {
        self.offer_of(node).is_some() && self.nodes[&node].presence == NodePresence::Present
    }

    /// The hosts that are not about to stop.
    pub fn staying_hosts(&self) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        let nodes = self.nodes.iter().map(|(id, node)| (*id, node));
        nodes.filter(|(id, node)| node.takes_orphans() && self.is_host(*id))
    }

    /// Whether the copy's process has handed a claim over, and gets it back if the other process fails.
    #[must_use]
    pub fn is_displaced(&self, copy: &BotCopy) -> bool {
        let mut there = self.claims().waiting().iter().filter(|waiter| waiter.node == copy.node);
        there.any(|waiter| {
            waiter.request == ClaimRequest::Fallback
                && copy.overlaps(Some(waiter.process.bot_shard))
        })
    }

    /// Whether a successor may keep this claim, because only processes of the copy before it want to take over.
    ///
    /// It may not while one of its bot shards has no connection. A library logs in one bot shard after the other, so a
    /// process that waits for this one would never come to the other.
    #[must_use]
    pub fn may_successor_keep(&self, claim: &Claim) -> bool {
        let bot_shard = claim.process.bot_shard;
        let newest_copy_at = |node| {
            let mut all = self.copies.placed.iter();
            all.rfind(|(_, copy)| copy.node == node && copy.overlaps(Some(bot_shard)))
        };
        let Some((own_id, own)) = newest_copy_at(claim.node) else { return false };
        let is_predecessor_at = |node| {
            newest_copy_at(node)
                .is_some_and(|(id, copy)| id < own_id && copy.bot_shard == own.bot_shard)
        };
        let claims = self.claims();
        let mut takeovers = claims.waiting().iter().filter(|waiter| {
            claims.request_of(waiter) == ClaimRequest::Takeover
                && waiter.process.bot_shard.excludes(bot_shard)
        });
        let is_connected = |index| {
            let claim = claims.of(BotShard { index, ..bot_shard });
            claim.is_some_and(|claim| claim.status == ClaimStatus::Connected)
        };
        let are_all_connected = match own.bot_shard {
            Some(_) => is_connected(bot_shard.index),
            None => (0..bot_shard.total.get()).all(is_connected),
        };
        !own.is_stopping
            && are_all_connected
            && takeovers.all(|waiter| is_predecessor_at(waiter.node))
    }

    /// Whether the copy has its guilds, and gets the events. A successor reports that only after its trial.
    #[must_use]
    pub fn is_serving(&self, copy: &BotCopy) -> bool {
        let is_predecessor =
            |other: &BotCopy| other.bot_shard == copy.bot_shard && self.is_displaced(other);
        let is_loaded = |bot_shard| {
            let claim = self.claims().of(bot_shard).filter(|claim| claim.node == copy.node);
            claim.is_some_and(|claim| claim.status == ClaimStatus::Connected && claim.is_resumable)
        };
        let has_all = |total: ShardTotal| {
            let all = (0..total.get()).map(|index| BotShard { total, index });
            all.filter(|bot_shard| copy.overlaps(Some(*bot_shard))).all(is_loaded)
        };
        copy.report.is_ready
            || self.copies.placed.values().any(is_predecessor)
                && self.claims().total().is_some_and(has_all)
    }

    fn take_offer(&mut self, node: NodeId, offer: HostOffer) -> Outcome {
        if self.nodes.get(&node).is_none_or(|record| record.boot != offer.boot) {
            return Outcome::Stale;
        }
        // A single node has no other hosts to agree with about `--bot-shards`.
        let stays = if self.format < Format::HOMES {
            self.stays_with_data(node)
        } else {
            self.is_home(node) && self.nodes.len() > 1
        };
        let copies = Arc::make_mut(&mut self.copies);
        copies.offers.retain(|id, _| self.nodes.contains_key(id));
        copies.offer(node, offer, stays);
        Outcome::Applied
    }

    fn control_bot(&mut self, command: ControlCommand) -> Result<(), Stale> {
        match command {
            _ if earlier::lacks_bot_control(self.format) => Err(Stale),
            ControlCommand::Code(node, boot, code) => self.note_code(node, boot, code),
            ControlCommand::Judge(id, boot, failure) => self.judge_copy(id, boot, failure),
            ControlCommand::Switch(switches) => self.switch_bot(switches),
            ControlCommand::Stopped(id, switches) => self.note_stopped(id, switches),
            ControlCommand::Keep(number) => self.keep_processes(number),
        }
    }

    fn keep_processes(&mut self, number: u32) -> Result<(), Stale> {
        if self.format < Format::HOMES || number <= self.copies.deploy {
            return Err(Stale);
        }
        let copies = Arc::make_mut(&mut self.copies);
        copies.apply(CopyCommand::Deploy(number))?;
        copies.placed.values_mut().for_each(|copy| copy.deployed = number);
        self.releases.failures.clear();
        Ok(())
    }

    fn change_data(&mut self, command: DataCommand) -> Result<(), Stale> {
        match command {
            _ if earlier::lacks_bot_data(self.format) => Err(Stale),
            DataCommand::Note(number, node, note) => self.note_deploy(number, node, note),
            _ if self.format >= Format::HOMES => Err(Stale),
            DataCommand::List(node, boot, data) => self.note_data(node, boot, data),
            DataCommand::StartOn(node, handover) => self.hand_over(node, handover),
        }
    }

    pub(super) fn apply_copies(&mut self, command: CopyCommand) -> Outcome {
        let outcome = self.change_copies(command);
        self.settle_homes();
        outcome
    }

    fn change_copies(&mut self, command: CopyCommand) -> Outcome {
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others change only the copies")]
        match command {
            CopyCommand::Offer(node, offer) => return self.take_offer(node, offer),
            CopyCommand::Describe(node, boot, findings) => {
                return self.describe_host(node, boot, findings);
            }
            CopyCommand::Control(command) => return self.control_bot(command).into(),
            CopyCommand::Data(command) => return self.change_data(command).into(),
            CopyCommand::Home(command) => return self.change_homes(&command).into(),
            CopyCommand::Deploy(_) if self.bot_stop.is_stopped() => return Outcome::Stale,
            CopyCommand::Deploy(number) if number > self.copies.deploy => {
                self.releases.failures.clear()
            }
            CopyCommand::Plan(revision, ref steps) if revision == self.copies.revision => {
                for step in steps {
                    if let CopyStep::Fail(id) = step {
                        // A copy that is gone can't be blamed, and the other steps still count.
                        _ = self.blame_copy(*id);
                    }
                }
            }
            _ => {}
        }
        let is_start = |step: &CopyStep| matches!(step, CopyStep::Start(..));
        let starts_process =
            matches!(&command, CopyCommand::Plan(_, steps) if steps.iter().any(is_start));
        let deploy = self.copies.deploy;
        if Arc::make_mut(&mut self.copies).apply(command).is_err() {
            return Outcome::Stale;
        }
        if self.copies.deploy != deploy {
            self.bot_data.deploy_notes.clear();
        }
        // The new process must not wait as a spare because an earlier deploy has failed.
        if starts_process {
            self.allow_takeovers();
        }
        Outcome::Applied
    }
}
