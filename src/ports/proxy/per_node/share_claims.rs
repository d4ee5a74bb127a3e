//! Ensures that only one process of the bot has a share of the node's events at a time.
//!
//! A new process takes over from the one that has them. So a new version of a bot can be started before the old one is
//! stopped, and each event reaches one of them. `succession` handles the time in which both are running.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use super::{session::PerNodeSession, succession::Predecessor};
use apolo_base::model::{ShardShare, Unpoisoned as _};
use apolo_shards::bot::Suspects;

/// How long a session can be resumed after its connection has ended. Libraries try this within seconds.
pub(super) const RESUMABLE_FOR: Duration = Duration::from_secs(60);

/// The minimum time between two requests to identify again, because the bot rebuilds its whole cache each time.
const RENEW_EVERY: Duration = Duration::from_secs(20);

/// If a new process has taken over and then ended, the next one has to wait this long before it can take over.
/// Otherwise, a new version that crashes repeatedly would disturb the old one each time.
const FAILED_FOR: Duration = Duration::from_secs(300);

/// How long a successor may take to begin after the old process has handed over. It is already waiting, so only a busy
/// machine takes long.
const BEGINS_WITHIN: Duration = Duration::from_secs(5);

/// How often to check whether a process may take over.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The processes that currently have a share of the shards, and records about earlier ones.
#[derive(Debug, Default)]
pub(super) struct ShareClaims {
    claims: Mutex<Vec<ShareClaim>>,
    changed: Notify,
    records: Mutex<BTreeMap<ShardShare, ShareRecord>>,
}

#[derive(Debug)]
struct ShareClaim {
    share: ShardShare,
    state: ClaimState,
}

#[derive(Debug)]
enum ClaimState {
    /// A process is connected. `is_wanted` means that another one waits for it to hand over.
    Connected { is_wanted: bool },
    /// A process has lost its connection. It can resume its session until this time.
    Parked(Box<PerNodeSession>, Instant),
    /// A process has handed over, and its successor has not begun yet. It must begin before this time.
    HandedOver(Predecessor, Instant),
}

/// What is remembered about the processes with the same share.
#[derive(Debug, Default)]
pub(super) struct ShareRecord {
    pub(super) suspects: Suspects,
    /// When a process last got its guilds, since the node started.
    pub(super) began: Option<Instant>,
    /// Whether Discord shows a presence that a process has set.
    pub(super) has_presence: bool,
    /// The intents that the last process has asked for.
    pub(super) intents: u64,
    /// When a process was last asked to identify again.
    renewed: Option<Instant>,
    /// When a process last ended after it had taken over from one that is still running.
    failed: Option<Instant>,
}

/// A process's claim to the events of its share. It ends when this is dropped, parked or handed over.
#[derive(Debug)]
pub(super) struct ShareGuard {
    claims: Arc<ShareClaims>,
    share: ShardShare,
    is_over: bool,
    /// The previous process, if it is still running.
    pub(super) predecessor: Option<Predecessor>,
}

impl ShareClaims {
    /// Waits until no other process has any of these shards. A process with the same share is asked to hand over. A
    /// session that waits to be resumed is ended.
    pub(super) async fn take(self: &Arc<Self>, share: ShardShare) -> ShareGuard {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let (guard, ended) = self.try_take(share, Instant::now());
            ended.into_iter().for_each(|session| self.bury(session));
            if let Some(guard) = guard {
                return guard;
            }
            let _ = timeout(CHECK_EVERY, changed).await;
        }
    }

    fn try_take(
        self: &Arc<Self>,
        share: ShardShare,
        now: Instant,
    ) -> (Option<ShareGuard>, Vec<PerNodeSession>) {
        let may_ask = self.with_record(share, |record| {
            record.failed.is_none_or(|failed| now >= failed + FAILED_FOR)
        });
        let (mut predecessor, mut ended, mut is_taken) = (None, Vec::new(), false);
        let mut claims = self.claims();
        for mut claim in std::mem::take(&mut *claims) {
            if !claim.share.overlaps(share) {
                claims.push(claim);
                continue;
            }
            match claim.state {
                ClaimState::Parked(session, _) => ended.push(*session),
                ClaimState::HandedOver(process, _) if claim.share == share => {
                    predecessor = Some(process);
                }
                ClaimState::HandedOver(..) => {}
                ClaimState::Connected { is_wanted } => {
                    let is_wanted = is_wanted || may_ask && claim.share == share;
                    claim.state = ClaimState::Connected { is_wanted };
                    claims.push(claim);
                    is_taken = true;
                }
            }
        }
        if is_taken {
            return (None, ended);
        }
        claims.push(ShareClaim { share, state: ClaimState::Connected { is_wanted: false } });
        (Some(self.guard(share, predecessor)), ended)
    }

    /// Returns the session with this id, so that its process can continue.
    pub(super) fn resume(self: &Arc<Self>, id: &str) -> Option<(ShareGuard, PerNodeSession)> {
        let mut claims = self.claims();
        let is_it = |claim: &ShareClaim| matches!(&claim.state, ClaimState::Parked(parked, _) if parked.id() == id);
        let claim = claims.iter_mut().find(|claim| is_it(claim))?;
        match std::mem::replace(&mut claim.state, ClaimState::Connected { is_wanted: false }) {
            ClaimState::Parked(session, _) => Some((self.guard(claim.share, None), *session)),
            ClaimState::Connected { .. } | ClaimState::HandedOver(..) => None,
        }
    }

    /// Ends the sessions whose time to be resumed is over.
    pub(super) fn expire(&self, now: Instant) {
        let is_late = |claim: &mut ShareClaim| matches!(claim.state, ClaimState::Parked(_, until) if now >= until);
        let expired: Vec<_> = self.claims().extract_if(.., is_late).collect();
        for claim in expired {
            if let ClaimState::Parked(session, _) = claim.state {
                self.bury(*session);
            }
        }
        self.changed.notify_waiters();
    }

    pub(super) fn shares(&self) -> Vec<ShardShare> {
        self.claims().iter().map(|claim| claim.share).collect()
    }

    /// Whether another process wants to take over this share.
    pub(super) fn is_wanted(&self, share: ShardShare) -> bool {
        let claims = self.claims();
        let own = claims.iter().find(|claim| claim.share == share);
        own.is_some_and(|claim| matches!(claim.state, ClaimState::Connected { is_wanted: true }))
    }

    /// Whether no process has any of these shards, or is about to get them.
    pub(super) fn is_free(&self, share: ShardShare, now: Instant) -> bool {
        let is_taken = |claim: &ShareClaim| match &claim.state {
            ClaimState::Connected { .. } => claim.share.overlaps(share),
            ClaimState::HandedOver(_, until) => claim.share.overlaps(share) && now < *until,
            ClaimState::Parked(..) => false,
        };
        !self.claims().iter().any(is_taken)
    }

    /// Records that a process has ended after it had taken over from one that is still running.
    pub(super) fn successor_failed(&self, share: ShardShare, now: Instant) {
        self.with_record(share, |record| record.failed = Some(now));
    }

    /// Ends the session of a process that has crashed or vanished.
    fn bury(&self, session: PerNodeSession) {
        self.with_record(session.share(), |record| {
            record.suspects.died(session.unhandled(), session.is_careful());
        });
        drop(session);
    }

    fn guard(self: &Arc<Self>, share: ShardShare, predecessor: Option<Predecessor>) -> ShareGuard {
        ShareGuard { claims: Arc::clone(self), share, is_over: false, predecessor }
    }

    /// Whether this process may be asked to identify again now. If so, the next time is [`RENEW_EVERY`] later.
    pub(super) fn renew(&self, share: ShardShare, now: Instant) -> bool {
        self.with_record(share, |record| {
            let may_renew = record.renewed.is_none_or(|last| now >= last + RENEW_EVERY);
            if may_renew {
                record.renewed = Some(now);
            }
            may_renew
        })
    }

    /// Reads or changes the record of a share.
    pub(super) fn with_record<T>(
        &self,
        share: ShardShare,
        look: impl FnOnce(&mut ShareRecord) -> T,
    ) -> T {
        let mut records = self.records.lock().unpoisoned();
        look(records.entry(share).or_default())
    }

    fn claims(&self) -> MutexGuard<'_, Vec<ShareClaim>> {
        self.claims.lock().unpoisoned()
    }
}

impl ShareGuard {
    pub(super) const fn share(&self) -> ShardShare {
        self.share
    }

    /// Keeps the session, so that its process can resume it until another process takes over.
    pub(super) fn park(mut self, session: PerNodeSession, now: Instant) {
        self.end(Some(ClaimState::Parked(Box::new(session), now + RESUMABLE_FOR)));
    }

    /// Lets another process take over. This process continues as its predecessor.
    pub(super) fn hand_over(mut self, process: Predecessor, now: Instant) {
        self.end(Some(ClaimState::HandedOver(process, now + BEGINS_WITHIN)));
    }

    fn end(&mut self, state: Option<ClaimState>) {
        if std::mem::replace(&mut self.is_over, true) {
            return;
        }
        let mut claims = self.claims.claims();
        claims.retain(|claim| claim.share != self.share);
        claims.extend(state.map(|state| ShareClaim { share: self.share, state }));
        drop(claims);
        self.claims.changed.notify_waiters();
    }
}

impl Drop for ShareGuard {
    fn drop(&mut self) {
        self.end(None);
    }
}
