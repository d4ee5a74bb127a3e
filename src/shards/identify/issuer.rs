//! The leader's side: commits the grants that the limiter allows, and gives out their permits.

use futures_util::future::{join, join_all};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::Instant,
};

use apolo_base::log::debug;
use apolo_base::model::ShardId;
use apolo_consensus::raft::Proposer;
use apolo_consensus::state::{Command, CommandRefusal, IdentifyPurpose, Outcome, State};
use apolo_discord::gateway::Permit;

use super::{
    limiter::{IdentifyRateLimiter, IdentifySteps, PERMIT_LIFETIME, WaitingShard},
    local::QueuedPermit,
};

/// How many grants are proposed at the same time. Raft accepts many more.
const GRANTS_AT_ONCE: usize = 64;

/// Grants identify permits to waiting shards, as far as the limits allow.
#[derive(Debug)]
pub(crate) struct PermitIssuer {
    asks: mpsc::Receiver<QueuedPermit>,
    spawn_delay: std::time::Duration,
    limiter: IdentifyRateLimiter,
    /// The shards that wait for a permit, each with the channel for it.
    waiting: Vec<(ShardId, oneshot::Sender<Permit>)>,
    /// Tasks that wait for reports about permits that were given out.
    used: JoinSet<Option<PermitUse>>,
}

/// How a permit was used.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PermitUse {
    Sent(SpentIdentify),
    Answered(SpentIdentify),
}

/// An IDENTIFY that was sent, and when the leader learnt of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpentIdentify {
    shard: ShardId,
    bucket: u32,
    at: Instant,
}

/// Something that the leader's loop has to handle.
#[derive(Debug)]
pub(crate) enum PermitNews {
    Asked(QueuedPermit),
    Used(Option<PermitUse>),
    /// The node is stopping.
    Over,
}

impl PermitIssuer {
    pub(crate) fn new(
        asks: mpsc::Receiver<QueuedPermit>,
        spawn_delay: std::time::Duration,
    ) -> Self {
        let limiter = IdentifyRateLimiter::new(spawn_delay);
        Self { asks, spawn_delay, limiter, waiting: Vec::new(), used: JoinSet::new() }
    }

    /// Begins a term. Forgets this node's measurements from an earlier term, because another leader may have granted
    /// permits since.
    pub(crate) fn begin_term(&mut self) {
        self.limiter = self.limiter.restarted(self.spawn_delay);
    }

    /// The next event for the leader's loop. Cancel safe.
    pub(crate) async fn news(&mut self) -> PermitNews {
        tokio::select! {
            ask = self.asks.recv() => ask.map_or(PermitNews::Over, PermitNews::Asked),
            Some(used) = self.used.join_next() => PermitNews::Used(used.ok().flatten()),
        }
    }

    pub(crate) fn note(&mut self, used: Option<PermitUse>) {
        match used {
            Some(PermitUse::Sent(it)) => self.limiter.sent(it.at, it.bucket, it.shard),
            Some(PermitUse::Answered(it)) => self.limiter.answered(it.at, it.bucket, it.shard),
            None => {}
        }
    }

    pub(crate) fn wakes_at(&self, now: Instant) -> Option<Instant> {
        self.limiter.wakes_at(now)
    }

    /// Reopens buckets, and grants all permits that the limits allow.
    pub(crate) async fn act(&mut self, proposer: &Proposer, state: &State) -> Result<(), ()> {
        self.forget_the_gone();
        let IdentifySteps { reopen, grant } = self.limiter.steps(Instant::now(), state.ledger());
        let mut waves = grant.chunks(GRANTS_AT_ONCE);
        let reopened = async {
            if reopen.is_empty() {
                return Ok(());
            }
            proposer.propose(Command::ReopenBuckets(reopen)).await.map(drop)
        };
        // Both are proposed in this order without waiting in between, so that they share one write to the disk.
        let first = self.grant(proposer, state, waves.next().unwrap_or_default());
        let (reopened, granted) = join(reopened, first).await;
        reopened.and(granted)?;
        for wave in waves {
            self.grant(proposer, state, wave).await?;
        }
        Ok(())
    }

    async fn grant(
        &mut self,
        proposer: &Proposer,
        state: &State,
        requests: &[WaitingShard],
    ) -> Result<(), ()> {
        let asked = Instant::now();
        let proposals = requests.iter().map(|request| {
            let WaitingShard { shard, epoch, purpose } = *request;
            proposer.propose(Command::Grant { shard, epoch, purpose })
        });
        let outcomes = join_all(proposals).await;
        let mut done = Ok(());
        for (WaitingShard { shard, .. }, outcome) in requests.iter().zip(outcomes) {
            match (outcome, state.ledger().bucket(*shard)) {
                (Ok(Outcome::Applied), Some(bucket)) => self.hand_over(asked, bucket, *shard),
                (Ok(outcome), _) if is_over(&outcome) => {
                    self.limiter.withdraw(*shard);
                    // The shard may be back on the same node under a later epoch. Without its channel, it asks again.
                    self.waiting.retain(|(waiting, _)| waiting != shard);
                }
                // The ledger has changed in the meantime. The shard continues to wait.
                (Ok(_), _) => {}
                (Err(()), _) => done = Err(()),
            }
        }
        done
    }

    /// Gives out a permit whose grant is committed. If the shard no longer waits, the grant is spent anyway.
    fn hand_over(&mut self, asked: Instant, bucket: u32, shard: ShardId) {
        self.limiter.granted(Instant::now(), bucket, shard);
        let (sent, was_sent) = oneshot::channel();
        let (answered, was_answered) = oneshot::channel();
        let expires = asked + PERMIT_LIFETIME;
        let permit = Permit { expires, sent: Some(sent), answered: Some(answered) };
        if let Some(at) = self.waiting.iter().position(|(waiting, _)| *waiting == shard) {
            let (_, reply) = self.waiting.swap_remove(at);
            if reply.send(permit).is_err() {
                debug!(shard = shard.number().0, "an identify permit arrived too late to be used");
            }
        }
        let spent = move || SpentIdentify { shard, bucket, at: Instant::now() };
        self.used.spawn(async move { was_sent.await.ok().map(|()| PermitUse::Sent(spent())) });
        self.used
            .spawn(async move { was_answered.await.ok().map(|()| PermitUse::Answered(spent())) });
    }

    pub(crate) fn ask(&mut self, ask: QueuedPermit, state: &State) {
        let QueuedPermit { shard, reply } = ask;
        let Some((epoch, record)) =
            state.shard(shard).and_then(|record| Some((record.epoch()?, record)))
        else {
            // The shard has moved to another node, and the connection that asked is about to be stopped.
            return;
        };
        // No bot waits for a side shard, so it never uses the reserve.
        let started = record.checkpoint().session.0 > 0 && !shard.is_side();
        let purpose = if started { IdentifyPurpose::Recover } else { IdentifyPurpose::Start };
        self.waiting.retain(|(waiting, _)| *waiting != shard);
        self.waiting.push((shard, reply));
        self.limiter.ask(WaitingShard { shard, epoch, purpose });
    }

    /// Removes the requests of connections that have ended while they waited.
    fn forget_the_gone(&mut self) {
        let limiter = &mut self.limiter;
        self.waiting.retain(|(shard, reply)| {
            let gone = reply.is_closed();
            if gone {
                limiter.withdraw(*shard);
            }
            !gone
        });
    }
}

/// Whether a refused request can be dropped. This is so only if the shard has moved. In all other cases, the shard
/// waits: for its bucket, the first READY, the daily limit, or the end of a halt.
const fn is_over(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Stale | Outcome::Refused(CommandRefusal::Unknown))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identify::limiter::{BUCKET_PERIOD, TAKEOVER_WAIT};
    use apolo_base::model::{Epoch, UnixMillis};
    use apolo_consensus::raft::{Leadership, fixtures::Cluster};

    #[tokio::test(start_paused = true)]
    async fn a_request_under_an_old_epoch_is_ended_so_that_its_shard_asks_again() {
        let cluster = Cluster::formed(1, 1).await;
        let raft = cluster.leader().await;
        let Leadership::Leading { term } = *raft.leadership().borrow() else { panic!("it leads") };
        let mut issuer = PermitIssuer::new(mpsc::channel(1).1, std::time::Duration::ZERO);
        let shard = ShardId(0);
        let (reply, mut permit) = oneshot::channel();
        issuer.waiting.push((shard, reply));
        let request =
            WaitingShard { shard, epoch: Epoch::default(), purpose: IdentifyPurpose::Start };

        issuer.grant(&Proposer::new(raft, term), &State::default(), &[request]).await.unwrap();

        assert_eq!(permit.try_recv().unwrap_err(), oneshot::error::TryRecvError::Closed);
    }

    #[test]
    fn a_shard_keeps_waiting_after_any_refusal_of_the_ledger() {
        let spent = CommandRefusal::BudgetSpent {
            remaining: 0,
            reserve: 100,
            resets_at: UnixMillis(86_400_000),
        };
        let refusals = [
            CommandRefusal::BucketTaken(0),
            CommandRefusal::Unproven,
            CommandRefusal::LimitsUnknown,
            CommandRefusal::Halted(4004),
            spent,
        ];
        for refusal in refusals {
            assert!(!is_over(&Outcome::Refused(refusal.clone())), "{refusal}");
        }
        assert!(is_over(&Outcome::Stale) && is_over(&Outcome::Refused(CommandRefusal::Unknown)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_node_can_use_its_permit_two_seconds_after_a_quick_commit() {
        let mut issuer = PermitIssuer::new(mpsc::channel(1).1, std::time::Duration::ZERO);
        let (reply, permit) = oneshot::channel();
        issuer.waiting.push((ShardId(0), reply));

        issuer.hand_over(Instant::now(), 0, ShardId(0));
        tokio::time::advance(std::time::Duration::from_secs(2)).await;

        assert!(permit.await.unwrap().expires > Instant::now());
    }

    #[tokio::test(start_paused = true)]
    async fn a_permit_outlasts_a_slow_commit_but_never_the_wait_of_the_next_leader() {
        for (commit_ms, is_usable) in [(2_200, true), (4_000, false)] {
            let mut issuer = PermitIssuer::new(mpsc::channel(1).1, std::time::Duration::ZERO);
            let asked = Instant::now();
            let (reply, permit) = oneshot::channel();
            issuer.waiting.push((ShardId(0), reply));
            tokio::time::advance(std::time::Duration::from_millis(commit_ms)).await;

            issuer.hand_over(asked, 0, ShardId(0));

            let expires = permit.await.unwrap().expires;
            assert_eq!(expires > Instant::now(), is_usable);
            assert!(expires + BUCKET_PERIOD <= asked + TAKEOVER_WAIT);
        }
    }
}
