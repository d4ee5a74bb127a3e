//! Keeps this node's lease valid by asking all voters for promises.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{MissedTickBehavior, interval};

use super::{
    voter::{Exchange, Voter},
    wire::{Renewal, VoterAnswer, VoterRequest},
};
use crate::lease::Moment;
use crate::raft::Electorate;
use crate::state::NodeLoss;
use apolo_base::hooks::{PausePoint, PlantedFault, is_planted, pause};
use apolo_base::log::warn;
use apolo_base::model::NodeId;

/// A node without a lease renews at the usual pace while this many requests have no answer.
const HURRIED_MAX: usize = 8;

/// How often a node without a lease tries to get one.
const LOOK_EVERY: Duration = Duration::from_millis(25);

impl Voter {
    /// Renews until the future is dropped.
    pub async fn renew(&self) {
        let mut ticks = interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut present = None;
        let mut ended = None;
        loop {
            ticks.tick().await;
            let life = self.own_life();
            if std::mem::replace(&mut present, life).is_some_and(|before| Some(before) != life) {
                self.revoke();
            }
            if let (Some(life), Some(electorate)) = (life, self.raft.electorate())
                && Some(life) != ended
                && self.renew_with(life, &electorate).await == RenewalEnd::LifeEnded
            {
                self.revoke();
                ended = Some(life);
            }
        }
    }

    fn own_life(&self) -> Option<NodeLoss> {
        self.state().life(self.raft.id()).filter(|life| life.boot == self.boot)
    }

    /// By this node's clock the lease may still be valid: a hypervisor can pause a machine together with its clock.
    fn revoke(&self) {
        if self.lease.revoke() {
            warn!("the lease has ended: the leader has declared this node lost");
        }
    }

    /// A round does not wait for the previous one, so a slow voter or a lost packet delays no other answer.
    async fn renew_with(&self, life: NodeLoss, electorate: &Electorate) -> RenewalEnd {
        let timing = self.lease.timing();
        if !electorate.is_alone {
            self.lease.make_finite();
        }
        let mut rounds = interval(timing.renew_every);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut asked = FuturesUnordered::new();
        let mut promises = BTreeMap::new();
        loop {
            let exchange: Option<Exchange> = tokio::select! {
                biased;
                Some(exchange) = asked.next() => Some(exchange),
                _ = rounds.tick() => None,
            };
            if self.own_life() != Some(life)
                || self.raft.electorate().is_none_or(|current| current.id != electorate.id)
            {
                return RenewalEnd::Outdated;
            }
            let Some(Exchange { voter, sent, answer }) = exchange else {
                if !self.lease.holds() && asked.len() < HURRIED_MAX {
                    rounds.reset_after(LOOK_EVERY);
                } else {
                    rounds.reset_at(self.raft.beat().next(timing.renew_every));
                }
                // Otherwise a leader that still hears this node would leave its shards here, where they can't run.
                if !self.raft.reaches_quorum() {
                    continue;
                }
                let renewal =
                    Renewal { life, membership: electorate.id, applied: self.state().applied() };
                pause(PausePoint::RenewerAfterState).await;
                let ask = |voter| self.ask(voter, VoterRequest::Renew(renewal), timing.ttl);
                asked.extend(electorate.voters().into_iter().map(ask));
                continue;
            };
            match answer {
                Some(VoterAnswer::Promised) if electorate.is_alone => self.lease.make_endless(),
                Some(VoterAnswer::Promised) => {
                    let latest = promises.entry(voter).or_insert(sent);
                    *latest = sent.max(*latest);
                    // A node that was lost has its claims again only when it has applied its return.
                    if let Some(sent) = promised_by_quorum(&promises, electorate)
                        && self.state().may_have_lease(life.node)
                    {
                        self.lease.grant(sent);
                    }
                }
                Some(VoterAnswer::Ended) => return RenewalEnd::LifeEnded,
                _ => {}
            }
        }
    }
}

#[derive(Eq, PartialEq)]
enum RenewalEnd {
    /// This node knows a later life or membership.
    Outdated,
    /// A voter knows that this node is lost.
    LifeEnded,
}

/// The latest moment since which a quorum has promised. `promises` has the sending time of each voter's last one.
pub(super) fn promised_by_quorum(
    promises: &BTreeMap<NodeId, Moment>,
    electorate: &Electorate,
) -> Option<Moment> {
    let has_quorum = |since: &&Moment| {
        electorate.has_quorum(|voter| promises.get(&voter) >= Some(*since))
            || is_planted(PlantedFault::MinorityLease)
    };
    promises.values().filter(has_quorum).max().copied()
}
