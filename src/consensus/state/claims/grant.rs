//! Gives free bot shards to the processes that wait for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Claim, ClaimOrigin, ClaimRequest, ClaimStatus, Claims, TakeoverPause, Ticket, Waiter};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{BotShard, Epoch};

impl Claims {
    /// Grants every claim that can be granted: first to processes that resume, then to those that take over, then to
    /// fallbacks and spares.
    ///
    /// A spare with several bot shards should get all of them or none, because discord.js holds back all events until
    /// each of its shards is ready. So a spare gets nothing while its address waits for a lower bot shard, unless it is
    /// `admitted`.
    pub(super) fn grant(&mut self, epoch: Epoch, admitted: Option<Ticket>) {
        let mut queue: Vec<_> = self
            .waiting
            .iter()
            .map(|waiter| (self.request_of(waiter), Arc::clone(waiter)))
            .collect();
        queue.sort_by_key(|(request, waiter)| (rank(*request), waiter.process.bot_shard.index));
        let mut taking_over = None;
        let mut lowest_waits = BTreeMap::new();
        for (request, waiter) in &queue {
            let wanted = waiter.process.bot_shard;
            let may_have = match request {
                ClaimRequest::Guilds => false,
                ClaimRequest::Resume(_) => self.may_resume(waiter),
                // The bot shards that are free now are meant for another total.
                _ if taking_over.is_some_and(|total| total != wanted.total) => false,
                ClaimRequest::Takeover if is_planted(PlantedFault::EarlyClaim) => true,
                ClaimRequest::Takeover => self.rivals(wanted).all(|claim| !claim.is_at_its_node()),
                ClaimRequest::Fallback | ClaimRequest::Spare => {
                    let lowest = lowest_waits.get(&waiter.process.address);
                    let waits_for_lower = lowest.is_some_and(|lowest| *lowest < wanted.index);
                    let is_own =
                        |claim: &Claim| !claim.is_at_its_node() && claim.is_of(&waiter.process);
                    (!waits_for_lower || admitted == Some(waiter.ticket))
                        && self.rivals(wanted).all(is_own)
                }
            };
            if may_have {
                self.give(waiter, epoch);
            } else if *request == ClaimRequest::Takeover {
                taking_over.get_or_insert(wanted.total);
            } else if *request == ClaimRequest::Spare {
                lowest_waits.entry(&waiter.process.address).or_insert(wanted.index);
            }
        }
    }

    /// The claims that must be gone before this bot shard can be claimed.
    pub fn rivals(&self, wanted: BotShard) -> impl Iterator<Item = &Claim> {
        let same = wanted.index..=wanted.index;
        let indexes = if self.total == Some(wanted.total) { same } else { 0..=u32::MAX };
        self.granted.range(indexes).map(|(_, claim)| &**claim)
    }

    /// Whether a RESUME can succeed now. If it never can, its wait ends.
    fn may_resume(&mut self, waiter: &Waiter) -> bool {
        let claim = self.of(waiter.process.bot_shard);
        match claim.filter(|claim| claim.process.session == waiter.process.session) {
            Some(claim) if claim.is_at_its_node() => false,
            Some(claim) if claim.is_resumable => true,
            Some(_) | None => {
                self.end(waiter.ticket);
                false
            }
        }
    }

    fn give(&mut self, waiter: &Waiter, epoch: Epoch) {
        let Waiter { ticket, node, process, request } = waiter.clone();
        let bot_shard = process.bot_shard;
        self.waiting.retain(|other| other.ticket != ticket);
        let follows_loss = self.rivals(bot_shard).any(|claim| claim.status == ClaimStatus::Lost);
        if let Some(former) =
            self.total.replace(bot_shard.total).filter(|former| *former != bot_shard.total)
        {
            self.granted.clear();
            let is_displaced = |waiter: &Arc<Waiter>| {
                waiter.request == ClaimRequest::Fallback && waiter.process.bot_shard.total == former
            };
            if self.waiting.iter().any(is_displaced) {
                self.pauses.insert(TakeoverPause::FormerTotal(former));
            }
        }
        let before = self.granted.remove(&bot_shard.index);
        let own = before
            .filter(|claim| matches!(request, ClaimRequest::Resume(_)) || claim.is_of(&process));
        let origin = match (request, &own) {
            (ClaimRequest::Resume(_), _) => ClaimOrigin::Resumed,
            (ClaimRequest::Fallback, _) => {
                self.pauses.insert(TakeoverPause::Fallback(bot_shard));
                ClaimOrigin::Fallback
            }
            (_, Some(own)) => {
                let has_same_presence = own.process.presence == process.presence;
                // A fallback has only been told to identify again. The presence is still that of its successor.
                let has_same_presence = has_same_presence && own.origin != ClaimOrigin::Fallback;
                ClaimOrigin::SameProcess { has_same_presence }
            }
            (_, None) => ClaimOrigin::NewProcess,
        };
        let claim = Claim {
            ticket,
            node,
            epoch,
            process,
            origin,
            follows_loss,
            status: ClaimStatus::Connected,
            is_resumable: origin == ClaimOrigin::Resumed,
            shares_address: own.as_ref().is_some_and(|own| own.shares_address),
            calls: own.map_or_else(BTreeSet::new, |own| own.calls.clone()),
        };
        self.granted.insert(bot_shard.index, Arc::new(claim));
    }
}

/// Lower ranks are served first.
const fn rank(request: ClaimRequest) -> u8 {
    match request {
        ClaimRequest::Resume(_) => 0,
        ClaimRequest::Takeover => 1,
        ClaimRequest::Fallback => 2,
        ClaimRequest::Spare => 3,
        ClaimRequest::Guilds => 4,
    }
}
