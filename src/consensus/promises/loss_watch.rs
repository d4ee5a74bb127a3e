//! On the leader, asks the voters about suspicious nodes. It runs beside the leader's loop, which may wait for a commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, timeout_at},
};

use super::{
    suspicion::{Suspicion, Verdict},
    voter::{Exchange, Voter},
    wire::{VoterAnswer, VoterRequest},
};
use crate::lease::Moment;
use crate::raft::{Electorate, MembershipId};
use crate::state::{NodeLoss, NodePresence, State};

/// How often the leader looks and asks while a node is late: a fifth of the margin that is added to a lease.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What is due now, for each life that needs something.
pub type Verdicts = BTreeMap<NodeLoss, Verdict>;

struct LossWatch<'a> {
    voter: &'a Voter,
    /// The committed membership under which the voters grant leases.
    membership: Option<MembershipId>,
    /// When all leases from before that membership have ended, also those that the leader of an old format has granted.
    older_leases_end: Moment,
    suspicions: BTreeMap<NodeLoss, Suspicion>,
}

impl Voter {
    /// Publishes the verdicts whenever this node leads, until Raft stops.
    pub async fn watch_losses(&self, verdicts: &watch::Sender<Verdicts>) {
        let suspicions = BTreeMap::new();
        let mut watch = LossWatch {
            voter: self,
            membership: None,
            older_leases_end: Moment::FOREVER,
            suspicions,
        };
        let mut leadership = self.raft.leadership();
        loop {
            // A follower keeps track too, so that it need not wait after an election.
            watch.follow_membership();
            if self.raft.is_leader() {
                watch.lead(verdicts).await;
                verdicts.send_replace(Verdicts::new());
            }
            let next = self.raft.beat().next(self.lease.timing().renew_every);
            if let Ok(Err(_)) = timeout_at(next, leadership.changed()).await {
                return;
            }
        }
    }
}

impl LossWatch<'_> {
    async fn lead(&mut self, verdicts: &watch::Sender<Verdicts>) {
        let own = self.voter;
        self.suspicions.clear();
        if let Some(life) = self.predecessor() {
            self.suspicions.entry(life).or_default().is_predecessor = true;
        }
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut inquiries = FuturesUnordered::new();
        let mut asked = BTreeSet::new();
        let mut members = own.raft.members();
        let mut leadership = own.raft.leadership();
        while own.raft.is_leader() {
            let exchange: Option<Exchange> = tokio::select! {
                biased;
                Some(exchange) = inquiries.next() => Some(exchange),
                _ = looks.tick() => None,
                Ok(()) = members.changed() => { looks.reset_immediately(); continue }
                Ok(()) = leadership.changed() => continue,
            };
            if let Some(exchange) = &exchange {
                asked.remove(&exchange.voter);
                self.note(exchange);
            }
            let state = own.state();
            let Some(electorate) = self.follow_membership() else { continue };
            let due = self.judge(&state, &electorate);
            verdicts.send_if_modified(|known| std::mem::replace(known, due) != *known);
            if exchange.is_none() && !self.suspicions.is_empty() {
                let request = VoterRequest::Inquire(self.suspicions.keys().copied().collect());
                let idle = electorate.voters().into_iter().filter(|voter| asked.insert(*voter));
                inquiries.extend(
                    idle.map(|voter| own.ask(voter, request.clone(), own.lease.timing().ttl / 2)),
                );
            } else if self.is_calm(&state) {
                looks.reset_at(own.raft.beat().next(own.lease.timing().renew_every));
            }
        }
    }

    /// Whether no node can become suspicious before its next renewal is due.
    fn is_calm(&self, state: &State) -> bool {
        let Voter { lease, .. } = self.voter;
        let lives = state.nodes().keys().filter_map(|node| state.life(*node));
        self.suspicions.is_empty()
            && lease.clock().now() >= self.older_leases_end
            && self.voter.hearings(lives).iter().all(|hearing| hearing.stays_sound(lease.timing()))
    }

    fn predecessor(&self) -> Option<NodeLoss> {
        let state = self.voter.state();
        let lead = state.lead()?;
        state.life(if lead.node == self.voter.raft.id() { lead.before? } else { lead.node })
    }

    /// Returns the voters.
    fn follow_membership(&mut self) -> Option<Electorate> {
        let Voter { raft, lease, .. } = self.voter;
        let electorate = raft.electorate()?;
        let committed = Some(electorate.id).filter(|id| id.index <= electorate.committed);
        if std::mem::replace(&mut self.membership, committed) != committed {
            let ends = lease.clock().now() + lease.timing().ttl + lease.timing().margin;
            self.older_leases_end = committed.map_or(Moment::FOREVER, |_| ends);
        }
        Some(electorate)
    }

    fn note(&mut self, Exchange { voter, sent, answer }: &Exchange) {
        let Some(VoterAnswer::Heard(hearings)) = answer else { return };
        for hearing in hearings {
            if let Some(suspicion) = self.suspicions.get_mut(&hearing.life) {
                suspicion.note(*voter, *sent, self.voter.lease.clock().now(), hearing);
            }
        }
    }

    fn judge(&mut self, state: &State, electorate: &Electorate) -> Verdicts {
        let Voter { raft, lease, .. } = self.voter;
        let mut verdicts = Verdicts::new();
        let mut before = std::mem::take(&mut self.suspicions);
        for mut own in
            self.voter.hearings(state.nodes().keys().filter_map(|node| state.life(*node)))
        {
            let life = own.life;
            let timing = lease.timing();
            // The hearing may be from a later state, and the electorate must be read after the loss began.
            if !state.is_losing(life.node) {
                own.last_promise_left = None;
            }
            // The leader itself renews only once it has heard from Discord.
            let is_sound = if life.node == raft.id() {
                !state.is_losing(life.node)
            } else {
                !own.is_suspicious(timing)
            };
            let verdict = if state.nodes()[&life.node].presence == NodePresence::Lost {
                is_sound.then_some(Verdict::Back)
            } else if is_sound {
                None
            } else {
                let suspicion = self
                    .suspicions
                    .entry(life)
                    .or_insert_with(|| before.remove(&life).unwrap_or_default());
                suspicion.judge(
                    lease.clock().now(),
                    timing,
                    &own,
                    electorate,
                    self.older_leases_end,
                )
            };
            verdicts.extend(verdict.map(|verdict| (life, verdict)));
        }
        verdicts
    }
}
