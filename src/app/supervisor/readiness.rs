//! Reads from the claims how far a process of the bot has come.

use std::{future::pending, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::life::{LOOK_EVERY, ProcessObservation};
use crate::app::node::{BotStart, ClaimBar, OwnBotLink, StoppedEvents};
use apolo_base::model::{BotShard, NodeId, SessionId};
use apolo_consensus::state::claims::{BotProcess, Claim, ClaimRequest, ClaimStatus, Claims};

pub(super) type ShardSession = (BotShard, SessionId);

/// The claims of a process: those at its node that count for its start.
#[derive(Debug)]
pub(super) struct ProcessClaims {
    node: OwnBotLink,
    pub(super) start: Arc<BotStart>,
}

impl ProcessClaims {
    /// For a process that is about to start.
    pub(super) fn from_now(node: OwnBotLink, shard: Option<BotShard>) -> Self {
        let start = BotStart::new(shard);
        node.connections.add_start(&start, &node.claims());
        Self { node, start }
    }

    pub(super) fn observation(&self) -> ProcessObservation {
        let node = &self.node;
        let claims = self.all();
        let waiting = claims
            .waiting()
            .iter()
            .filter(|waiter| self.is_own(waiter.node, &waiter.process))
            .count();
        let connections = self.connections() + waiting;
        ProcessObservation {
            lacks_connection: self.needed(&claims).is_none_or(|needed| connections < needed)
                && !self.start.has_successor(),
            lacks_all_connections: connections == 0,
            is_alone: node.is_alone(),
            has_crashed_on_repeats: self.start.has_crashed_on_repeats(),
            has_repeated_event: self.start.has_repeated_event(Instant::now()),
            has_waiting_command: node.connections.has_waiting_command(&self.start, Instant::now()),
            has_lease: node.lease.holds(),
            has_guilds: self.is_ready() || !self.uses_gateway(),
            is_kept_waiting: self.is_spare()
                || self.waits_for(ClaimRequest::Guilds)
                || self.lacks_discord(),
            unanswered_since: node.connections.unanswered_since(&self.start),
        }
    }

    /// Whether it has its bot shards, with all their guilds.
    pub(super) fn is_ready(&self) -> bool {
        let claims = self.all();
        let is_loaded =
            |claim: &&Arc<Claim>| claim.status == ClaimStatus::Connected && claim.is_resumable;
        Some(self.own_granted(&claims).filter(is_loaded).count()) == self.needed(&claims)
    }

    /// How many bot shards it should have. `None` unless the bot uses the cluster's gateway.
    fn needed(&self, claims: &Claims) -> Option<usize> {
        claims
            .total()
            .map(|total| if self.start.shard.is_some() { 1 } else { total.get() as usize })
    }

    /// How many of its claims have a connection.
    pub(super) fn connections(&self) -> usize {
        self.own_granted(&self.all()).filter(|claim| claim.status == ClaimStatus::Connected).count()
    }

    /// The sessions of those claims.
    pub(super) fn connected(&self) -> Vec<ShardSession> {
        let claims = self.all();
        let connected =
            self.own_granted(&claims).filter(|claim| claim.status == ClaimStatus::Connected);
        connected.map(|claim| (claim.process.bot_shard, claim.process.session.clone())).collect()
    }

    /// Whether it has lost some of these sessions, and other connections of its own go on.
    pub(super) fn has_replaced(&self, earlier: &[ShardSession]) -> bool {
        let claims = self.all();
        let own =
            claims.waiting().iter().filter(|waiter| self.is_own(waiter.node, &waiter.process));
        let taking = own.filter(|waiter| waiter.request == ClaimRequest::Takeover);
        let mut present = self.connected();
        present.extend(
            taking.map(|waiter| (waiter.process.bot_shard, waiter.process.session.clone())),
        );
        let lost = || {
            earlier.iter().filter(|session| !present.contains(session)).map(|(_, session)| session)
        };
        lost().next().is_some() && lost().all(|session| self.start.can_do_without(session))
            || are_replaced(earlier, &present)
                && !lost().any(|session| self.start.has_lost_better_client(session))
    }

    /// Whether it has lost some of these sessions, and has ended each of them itself.
    pub(super) fn has_logged_out(&self, earlier: &[ShardSession]) -> bool {
        let present = self.connected();
        let mut lost = earlier.iter().filter(|session| !present.contains(session)).peekable();
        lost.peek().is_some() && lost.all(|(_, session)| self.start.has_logged_out(session))
    }

    /// Lets its next client take over, although the old process has returned meanwhile.
    pub(super) async fn allow_takeovers(&self) {
        self.node.allow_takeovers().await;
    }

    /// Says whether the process has identified, even if it is barred.
    pub(super) fn watch_login(&self) -> impl Fn() -> bool + use<> {
        let node = self.node.clone();
        let start = Arc::clone(&self.start);
        move || node.connections.has_identified(&start)
    }

    /// Whether another process is connected for one of its bot shards, or waits to get that back.
    pub(super) fn has_rival(&self) -> bool {
        let claims = self.all();
        let connected = claims.granted().filter(|claim| claim.status == ClaimStatus::Connected);
        let displaced =
            claims.waiting().iter().filter(|waiter| waiter.request == ClaimRequest::Fallback);
        let displaced = displaced.map(|waiter| (waiter.node, &waiter.process));
        connected.map(|claim| (claim.node, &claim.process)).chain(displaced).any(
            |(node, process)| {
                !self.is_own(node, process)
                    && self.start.shard.is_none_or(|own| own == process.bot_shard)
            },
        )
    }

    /// Whether it has handed all its claims over, and gets them back if its successor ends.
    pub(super) fn is_only_displaced(&self) -> bool {
        let claims = self.all();
        let mut waiters = claims.waiting().iter();
        self.own_granted(&claims).next().is_none()
            && waiters.any(|waiter| {
                waiter.request == ClaimRequest::Fallback
                    && self.is_own(waiter.node, &waiter.process)
            })
    }

    /// Whether it waits for the end of another process.
    pub(super) fn is_spare(&self) -> bool {
        self.waits_for(ClaimRequest::Spare)
    }

    /// Whether it is a spare because of `--spares`, and not because takeovers are paused.
    pub(super) fn is_spare_by_setting(&self) -> bool {
        let claims = self.all();
        claims.waiting().iter().any(|waiter| {
            waiter.request == ClaimRequest::Spare && self.is_own(waiter.node, &waiter.process)
        })
    }

    /// Whether it may get no READY, because no node reaches Discord.
    pub(super) fn lacks_discord(&self) -> bool {
        !self.is_ready() && self.node.connections.withholds_ready(Instant::now())
    }

    /// Completes after this much time in which the node withholds no READY.
    pub(super) fn time_limit(&self, span: Duration) -> impl Future<Output = ()> + use<> {
        let node = self.node.clone();
        let mut late = Instant::now() + span;
        async move {
            while Instant::now() < late {
                let looked_at = Instant::now();
                sleep_until(late.min(looked_at + LOOK_EVERY)).await;
                if node.connections.withholds_ready(Instant::now()) {
                    late += looked_at.elapsed();
                }
            }
        }
    }

    fn waits_for(&self, request: ClaimRequest) -> bool {
        let claims = self.all();
        let mut own =
            claims.waiting().iter().filter(|waiter| self.is_own(waiter.node, &waiter.process));
        own.any(|waiter| claims.request_of(waiter) == request)
    }

    /// Whether any process of the bot has used the cluster's gateway.
    pub(super) fn uses_gateway(&self) -> bool {
        self.all().total().is_some()
    }

    pub(super) fn sessions(&self) -> Vec<SessionId> {
        self.own_granted(&self.all()).map(|claim| claim.process.session.clone()).collect()
    }

    /// Has the process pinged. The result says whether it has answered on all its connections.
    pub(super) fn ask_for_pongs(&self) -> impl Fn() -> bool + use<> {
        self.node.connections.ask_for_pongs(&self.sessions())
    }

    /// Waits until the condition holds.
    pub(super) async fn until(&self, holds: impl Fn(&Self) -> bool) {
        if holds(self) {
            return;
        }
        let mut states = self.node.states();
        while !holds(self) {
            if states.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    /// The process was killed from outside, so no command has crashed it.
    pub(super) fn note_kill(&self) {
        self.node.connections.note_signal(self.start.shard, Instant::now());
    }

    /// The process is about to get its signal, so no job has crashed it.
    pub(super) fn expect_end(&self, started_at: Instant, stop_timeout: Duration) {
        self.node.expect_end(self.start.id, started_at, stop_timeout);
    }

    /// Tells the status whether the process has outlasted `--stop-timeout`.
    pub(super) fn show_late_end(&self, is_late: bool) {
        self.node.signs.show_late_end(is_late);
    }

    /// Gives the process no further claim.
    pub(super) fn bar(&self) -> Arc<ClaimBar> {
        self.node.connections.bar(self.start.shard, Some(self.start.id))
    }

    /// Gives the process no more events, and waits until it has handled those that it has.
    pub(super) async fn stop_events(&self) -> StoppedEvents {
        let claims = self.all();
        // A lost claim is connected again as soon as this node counts as back.
        let may_get_events = |status| matches!(status, ClaimStatus::Connected | ClaimStatus::Lost);
        let served = self.own_granted(&claims).filter(|claim| may_get_events(claim.status));
        let sessions = served.map(|claim| claim.process.session.clone()).collect();
        self.node.ending.stop_events(sessions).await
    }

    /// Lends the process no more events. `None` if no other process has displaced it.
    pub(super) fn stop_lent_events(&self) -> Option<StoppedEvents> {
        let claims = self.all();
        let own =
            claims.waiting().iter().filter(|waiter| self.is_own(waiter.node, &waiter.process));
        let displaced = own.filter(|waiter| waiter.request == ClaimRequest::Fallback);
        let sessions: Vec<_> = displaced.map(|waiter| waiter.process.session.clone()).collect();
        if sessions.is_empty() {
            return None;
        }
        Some(self.node.ending.stop_events_at_once(sessions))
    }

    fn all(&self) -> Arc<Claims> {
        self.node.claims()
    }

    fn own_granted<'a>(&'a self, claims: &'a Claims) -> impl Iterator<Item = &'a Arc<Claim>> {
        claims.granted().filter(|claim| self.is_own(claim.node, &claim.process))
    }

    fn is_own(&self, node: NodeId, process: &BotProcess) -> bool {
        self.node.id == node && self.start.has(process)
    }
}

fn are_replaced(earlier: &[ShardSession], present: &[ShardSession]) -> bool {
    let mut lost = earlier.iter().filter(|session| !present.contains(session)).peekable();
    let has_successor =
        |lost: &ShardSession| present.iter().any(|session| session.0.excludes(lost.0));
    lost.peek().is_some() && lost.all(has_successor)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(index: u64, total: u64, id: &str) -> ShardSession {
        (BotShard::new(index, total).unwrap(), SessionId(id.to_owned()))
    }

    #[test]
    fn sessions_are_replaced_if_each_lost_one_has_a_successor() {
        let earlier = [session(0, 3, "a"), session(1, 3, "b")];
        let with = |other| are_replaced(&earlier, &[session(0, 3, "a"), other]);

        assert!(with(session(1, 3, "new")));
        assert!(with(session(0, 1, "of another total")));
        assert!(!with(session(2, 3, "of the next child")));
        assert!(!are_replaced(&earlier, &earlier));
    }
}
