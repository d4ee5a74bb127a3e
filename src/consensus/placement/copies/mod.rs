//! Decides which hosts run the copies of the bot.
//!
//! Promises:
//!
//! - A copy with a home starts only there, and nothing moves it.
//! - A new cluster starts a single copy only if just one node has the bot's command. It spreads several copies once.
//! - A copy whose home was removed waits for `apolo start --on`.
//! - No copy starts or moves after `apolo stop`.
//!
//! Under `--bot-moves always`:
//!
//! - Each bot shard, or the whole bot, has a copy as long as there is a host. It has a second one only during a move.
//! - A copy that gets events is stopped only when its successor is ready, unless its host stops first. The successor's
//!   host says so after a trial, and ends a copy that fails it. The other hosts then try.
//! - A lost node that returns before the successor asks for the claim keeps its copy, once that is connected.
//! - A bot that does not work on one host is tried on the others in turn, without end.
//! - A copy that is only late goes on while another host tries, unless its host stops first.
//! - A new release gets one copy, beside the old one. After a failure there, a copy that works does not move to it.
//! - Once a fix of the code works, earlier failures keep no copy from a host, so the copies spread evenly again.
//!
//! `progress.rs` judges each copy, `recovery.rs` notices a fix, `memory.rs` keeps the times, and this file decides.

#[cfg(test)]
mod home_tests;
mod memory;
mod progress;
mod recovery;
#[cfg(test)]
mod recovery_tests;
#[cfg(test)]
mod tests;

pub use memory::{HostMemory, HostNews};

use std::collections::BTreeMap;

use super::MOVES_MAX;
use crate::state::claims::{ClaimRequest, ClaimStatus};
use crate::state::copies::{BotCopy, CopyId, CopyStep, Home, StartReason};
use crate::state::{NodeRecord, State};
use apolo_base::model::{BotShard, NodeId};
use progress::Verdict;

type Placed<'a> = (CopyId, &'a BotCopy);

/// The next steps. Further ones may follow from the state that these lead to.
#[must_use]
pub fn plan_copies(state: &State, memory: &HostMemory) -> Vec<CopyStep> {
    let mut plan = CopyPlan::new(state, memory);
    if state.bot_stop().is_stopped() {
        return plan.forget().into_iter().take(MOVES_MAX).collect();
    }
    let stages = [
        CopyPlan::forget,
        CopyPlan::resize,
        CopyPlan::keep_running,
        CopyPlan::try_release,
        CopyPlan::balance,
    ];
    let mut steps = stages.into_iter().map(|stage| stage(&mut plan));
    let mut steps = steps.find(|steps| !steps.is_empty()).unwrap_or_default();
    steps.truncate(MOVES_MAX);
    steps
}

struct CopyPlan<'a> {
    state: &'a State,
    memory: &'a HostMemory,
    /// The copies of each wanted bot shard that are not stopping, the oldest first.
    running: BTreeMap<Option<BotShard>, Vec<Placed<'a>>>,
    /// How many of these each staying host has, with those that this plan starts.
    load: BTreeMap<NodeId, usize>,
    homes: BTreeMap<Option<BotShard>, Home>,
}

impl<'a> CopyPlan<'a> {
    fn new(state: &'a State, memory: &'a HostMemory) -> Self {
        let running = state.copies().wanted().map(|bot_shard| (bot_shard, Vec::new())).collect();
        let load = state.staying_hosts().map(|(id, _)| (id, 0)).collect();
        let homes = state.copies().wanted().zip(state.homes().into_owned()).collect();
        let mut plan = Self { state, memory, running, load, homes };
        for (id, copy) in plan.all().filter(|(_, copy)| !copy.is_stopping) {
            if let Some(copies) = plan.running.get_mut(&copy.bot_shard) {
                copies.push((id, copy));
                plan.load.entry(copy.node).and_modify(|load| *load += 1);
            }
        }
        plan
    }

    /// Forgets the copies whose end no node will report.
    fn forget(&mut self) -> Vec<CopyStep> {
        let is_over = |copy: &BotCopy| match self.state.offer_of(copy.node) {
            Some(_) => copy.is_stopping && !self.state.is_host(copy.node),
            None if self.state.keeps_copies(copy.node) => copy.is_stopping,
            None => !self.memory.is_awaited(copy.node),
        };
        self.all().filter(|(_, copy)| is_over(copy)).map(|(id, _)| CopyStep::Forget(id)).collect()
    }

    /// Follows `--bot-shards` once all hosts agree, and then stops the copies of the former number.
    fn resize(&mut self) -> Vec<CopyStep> {
        let total = self.state.copies().bot_shards;
        let mut offers = self.load.keys().filter_map(|id| self.state.offer_of(*id));
        if let Some(first) = offers.next().filter(|first| first.bot_shards != total)
            && offers.all(|offer| offer.bot_shards == first.bot_shards)
        {
            return vec![CopyStep::Resize(first.bot_shards)];
        }
        let are_ready = self.are_ready();
        let former = self.all().filter(|(_, copy)| copy.total() != total && !copy.is_stopping);
        let done = former.filter(|(_, copy)| are_ready || self.stops_first(copy));
        done.map(|(id, _)| CopyStep::Stop(id)).collect()
    }

    fn keep_running(&mut self) -> Vec<CopyStep> {
        // Otherwise the first host to start would get all copies.
        if self.running.len() > 1 && self.all().next().is_none() && self.memory.awaits_any() {
            return Vec::new();
        }
        let running = self.running.clone().into_iter();
        let steps = running.filter_map(|(bot_shard, copies)| match copies[..] {
            [] => self.start_missing(bot_shard),
            [only] => self.move_away(only),
            [old, .., new] => self.end_move(old, new).map(|copy| self.stop(copy)),
        });
        steps.collect()
    }

    fn start_missing(&mut self, bot_shard: Option<BotShard>) -> Option<CopyStep> {
        let must_wait =
            self.all().any(|(_, copy)| copy.overlaps(bot_shard) && self.stops_first(copy));
        if must_wait {
            return None;
        }
        let to = match self.homes.get(&bot_shard)? {
            // A node that leaves is drained, and has ended its copies.
            Home::On(node) if self.state.nodes()[node].stays_drained() => return None,
            Home::On(node) => *node,
            home if self.may_choose(home) => self.best_host(bot_shard, |_, _| true)?,
            _ => return None,
        };
        Some(self.start(to, bot_shard, StartReason::Missing))
    }

    /// Whether the plan may choose the host of a copy that is not bound to a member.
    fn may_choose(&self, home: &Home) -> bool {
        let state = self.state;
        let is_obvious = || {
            self.memory.have_all_reported(state)
                && (self.running.len() > 1 || state.nodes_with_command().count() == 1)
        };
        *home == Home::Anywhere || state.may_start_anywhere() || *home == Home::New && is_obvious()
    }

    /// Begins to move a copy that can't stay where it is.
    fn move_away(&mut self, (id, copy): Placed<'_>) -> Option<CopyStep> {
        // A node that has just restarted is about to start the copy again.
        self.state.offer_of(copy.node)?;
        if self.state.keeps_copies(copy.node) {
            return None;
        }
        if !self.state.is_host(copy.node) {
            let to = self.best_host(copy.bot_shard, |_, _| true)?;
            return Some(self.start(to, copy.bot_shard, StartReason::Loss));
        }
        let from = &self.state.nodes()[&copy.node];
        let works = self.memory.verdict(id) == Verdict::Keep;
        if from.takes_shards() && works {
            return None;
        }
        let to = self.best_host(copy.bot_shard, |to, node| {
            let is_better = if works {
                self.is_untried(to, copy) && !self.state.awaits_trial(to)
            } else {
                to != copy.node
            };
            is_better && (node.takes_shards() || !from.takes_orphans())
        })?;
        // A shard that moves after the bot has stopped would lose the commands that it holds.
        let has_shards = self.state.all_owned_by(copy.node).next().is_some();
        if works && has_shards && self.stops_first(copy) && self.state.nodes()[&to].takes_shards() {
            return None;
        }
        let reason = if works { StartReason::Drain } else { StartReason::Missing };
        Some(self.replace((id, copy), to, reason))
    }

    /// Which of two copies of a bot shard has to stop, as soon as that is clear.
    fn end_move(&self, (old_id, old): Placed<'_>, (new_id, new): Placed<'_>) -> Option<CopyId> {
        let is_at_home = self.homes.get(&old.bot_shard) == Some(&Home::On(old.node));
        if !self.load.contains_key(&new.node) || is_at_home {
            Some(new_id)
        } else if new.report.is_ready {
            Some(old_id)
        } else if new.reason == StartReason::Trial {
            // Untried code must not delay a failover.
            let is_in_the_way = !self.state.is_host(old.node) && !self.has_claim(new);
            (is_in_the_way || self.memory.verdict(new_id) != Verdict::Keep).then_some(new_id)
        } else if !self.state.is_host(old.node) {
            (self.has_claim(new) || self.memory.verdict(new_id) != Verdict::Keep).then_some(old_id)
        } else if self.memory.verdict(old_id) == Verdict::Fails {
            Some(old_id)
        } else if self.makes_way((new_id, new), old) {
            Some(new_id)
        } else if self.has_claim(new) {
            None
        } else if new.reason == StartReason::Missing {
            // The old copy was late, and the first to get ready stays. A deploy would wait for that.
            let delays_deploy = self.state.copies().deploying() == Some(old_id);
            if old.report.is_ready { Some(new_id) } else { delays_deploy.then_some(old_id) }
        } else if self.has_claim(old) || self.state.is_displaced(old) {
            // The old copy may have ended or hung while its node was lost.
            let is_back = old.report.is_ready && !self.memory.has_just_returned(old.node);
            let is_connected = self.claims_of(old).any(|status| status == ClaimStatus::Connected);
            let is_needless = new.reason == StartReason::Loss && !self.asks_for_claim(new);
            (is_needless && is_back && is_connected).then_some(new_id)
        } else {
            Some(old_id)
        }
    }

    /// Whether a successor that does not work has to stop, so that a third host can try.
    fn makes_way(&self, (id, new): Placed<'_>, old: &BotCopy) -> bool {
        let can_try = |to, node: &NodeRecord| {
            let is_third = to != old.node && to != new.node && node.takes_shards();
            is_third && (!old.report.is_ready || self.is_untried(to, new))
        };
        match self.memory.verdict(id) {
            Verdict::Keep => false,
            // The old copy is about to end, and the late one may be only slow.
            Verdict::Late if !self.load.contains_key(&old.node) => false,
            Verdict::Fails if old.report.is_ready => true,
            Verdict::Late | Verdict::Fails => self.best_host(new.bot_shard, can_try).is_some(),
        }
    }

    /// Lets a host with a new release take over one copy. It waits for the end of a copy that stops first.
    fn try_release(&mut self) -> Vec<CopyStep> {
        let state = self.state;
        let to = self.best_host(None, |id, node| {
            node.takes_shards() && state.awaits_trial(id) && state.failure_of(id).is_none()
        });
        let Some(to) = to else { return Vec::new() };
        if !self.is_quiet() || !self.all().all(|(_, copy)| state.has_passed(copy.node)) {
            return Vec::new();
        }
        let fullest = self.all().max_by_key(|(_, copy)| self.load.get(&copy.node));
        let Some((id, copy)) = fullest else { return Vec::new() };
        let mut steps = Vec::new();
        if self.stops_first(copy) {
            steps.push(CopyStep::Stop(id));
        }
        steps.push(self.start(to, copy.bot_shard, StartReason::Trial));
        steps
    }

    /// Moves one copy from the fullest host to the emptiest, while nothing else happens.
    fn balance(&mut self) -> Vec<CopyStep> {
        let is_quiet = self.is_quiet();
        let to = self.best_host(None, |id, node| {
            is_quiet
                && node.takes_shards()
                && self.memory.is_steady(id)
                && !self.state.awaits_trial(id)
        });
        let load = |node| self.load.get(&node).copied().unwrap_or_default();
        let movable = self.all().filter(|(_, copy)| !self.state.keeps_copies(copy.node));
        let fullest = movable.max_by_key(|(_, copy)| load(copy.node));
        let uneven = fullest.zip(to).filter(|((_, copy), to)| load(copy.node) > load(*to) + 1);
        Vec::from_iter(uneven.map(|(copy, to)| self.replace(copy, to, StartReason::Balance)))
    }

    fn replace(&mut self, (id, copy): Placed<'_>, to: NodeId, reason: StartReason) -> CopyStep {
        if self.stops_first(copy) || self.memory.verdict(id) == Verdict::Fails {
            return self.stop(id);
        }
        self.start(to, copy.bot_shard, reason)
    }

    fn stop(&self, id: CopyId) -> CopyStep {
        let has_failed = self.memory.verdict(id) != Verdict::Keep;
        if has_failed { CopyStep::Fail(id) } else { CopyStep::Stop(id) }
    }

    fn start(&mut self, to: NodeId, bot_shard: Option<BotShard>, reason: StartReason) -> CopyStep {
        *self.load.entry(to).or_default() += 1;
        CopyStep::Start(to, bot_shard, reason)
    }

    /// Among hosts where the bot shard has failed, this is the one whose trouble began first.
    fn best_host(
        &self,
        bot_shard: Option<BotShard>,
        suits: impl Fn(NodeId, &NodeRecord) -> bool,
    ) -> Option<NodeId> {
        let hosts = self.state.staying_hosts().filter(|(id, node)| suits(*id, node));
        let best = hosts.min_by_key(|&(id, node)| {
            let failed_at = self.memory.failed_at(id, bot_shard);
            let is_new = self.state.awaits_trial(id);
            let is_doubtful = failed_at.is_some()
                || self.state.is_losing(id)
                || is_new && self.state.failure_of(id).is_some();
            (
                is_doubtful,
                is_new,
                !node.takes_shards(),
                failed_at,
                self.memory.has_failed(id),
                self.load[&id],
                &node.name,
            )
        });
        best.map(|(id, _)| id)
    }

    fn is_untried(&self, host: NodeId, copy: &BotCopy) -> bool {
        self.memory.failed_at(host, copy.bot_shard).is_none()
    }

    fn all(&self) -> impl Iterator<Item = Placed<'a>> + use<'a> {
        self.state.copies().placed.iter().map(|(id, copy)| (*id, copy))
    }

    fn is_quiet(&self) -> bool {
        self.are_ready()
            && self.all().count() == self.running.len()
            && self.state.copies().deploying().is_none()
            && !self.memory.is_any_replaced()
    }

    fn are_ready(&self) -> bool {
        self.running.values().all(|copies| copies.iter().any(|(_, copy)| copy.report.is_ready))
    }

    fn stops_first(&self, copy: &BotCopy) -> bool {
        self.state.stops_first(copy.node)
    }

    fn has_claim(&self, copy: &BotCopy) -> bool {
        self.claims_of(copy).any(|status| status != ClaimStatus::Lost)
    }

    /// The old process then hands over. If its successor were stopped, it would have to load its guilds again.
    fn asks_for_claim(&self, copy: &BotCopy) -> bool {
        let claims = self.state.claims();
        let there = claims.waiting().iter().filter(|waiter| waiter.node == copy.node);
        let mut own = there.filter(|waiter| copy.overlaps(Some(waiter.process.bot_shard)));
        own.any(|waiter| claims.request_of(waiter) == ClaimRequest::Takeover)
    }

    fn claims_of(&self, copy: &BotCopy) -> impl Iterator<Item = ClaimStatus> {
        let there = self.state.claims().granted().filter(|claim| claim.node == copy.node);
        there.filter(|claim| copy.overlaps(Some(claim.process.bot_shard))).map(|claim| claim.status)
    }
}
