//! The leader's side: commits the grants that the limiter allows, and gives out their permits.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::{join, join_all};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{Instant, sleep_until},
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

/// Each piece of news costs the leader's loop a round over all shards. So from this many waiting shards on, further
/// requests are taken together, after a pause.
const GATHERED_FROM_WAITING: usize = 64;
const GATHERED_FOR: Duration = Duration::from_millis(100);

/// Grants identify permits to waiting shards, as far as the limits allow.
#[derive(Debug)]
pub(crate) struct PermitIssuer {
    asks: mpsc::Receiver<QueuedPermit>,
    spawn_delay: Duration,
    limiter: IdentifyRateLimiter,
    /// The shards that wait for a permit, each with the channel for it.
    waiting: BTreeMap<ShardId, oneshot::Sender<Permit>>,
    /// Until when new requests are gathered.
    gathers_until: Option<Instant>,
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
    Asked(Vec<QueuedPermit>),
    Used(Option<PermitUse>),
    /// The node is stopping.
    Over,
}

impl PermitIssuer {
    pub(crate) fn new(asks: mpsc::Receiver<QueuedPermit>, spawn_delay: Duration) -> Self {
        let limiter = IdentifyRateLimiter::new(spawn_delay);
        Self {
            asks,
            spawn_delay,
            limiter,
            waiting: BTreeMap::new(),
            gathers_until: None,
            used: JoinSet::new(),
        }
    }

    /// Begins a term. Forgets this node's measurements from an earlier term, because another leader may have granted
    /// permits since.
    pub(crate) fn begin_term(&mut self) {
        self.limiter = self.limiter.restarted(self.spawn_delay);
    }

    /// The next event for the leader's loop. Cancel safe.
    pub(crate) async fn news(&mut self) -> PermitNews {
        let asked = async {
            if let Some(until) = self.gathers_until {
                sleep_until(until).await;
            }
            let mut asks = Vec::new();
            if self.asks.recv_many(&mut asks, self.asks.max_capacity()).await == 0 {
                return PermitNews::Over;
            }
            let are_many = self.waiting.len() + asks.len() >= GATHERED_FROM_WAITING;
            self.gathers_until = are_many.then(|| Instant::now() + GATHERED_FOR);
            PermitNews::Asked(asks)
        };
        tokio::select! {
            news = asked => news,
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
                    self.waiting.remove(shard);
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
        if let Some(reply) = self.waiting.remove(&shard)
            && reply.send(permit).is_err()
        {
            debug!(shard = shard.number().0, "an identify permit arrived too late to be used");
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
        self.waiting.insert(shard, reply);
        self.limiter.ask(WaitingShard { shard, epoch, purpose });
    }

    /// Removes the requests of connections that have ended while they waited.
    fn forget_the_gone(&mut self) {
        let limiter = &mut self.limiter;
        self.waiting.retain(|shard, reply| {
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
        let mut issuer = PermitIssuer::new(mpsc::channel(1).1, Duration::ZERO);
        let shard = ShardId(0);
        let (reply, mut permit) = oneshot::channel();
        issuer.waiting.insert(shard, reply);
        let request =
            WaitingShard { shard, epoch: Epoch::default(), purpose: IdentifyPurpose::Start };

        issuer.grant(&Proposer::new(raft, term), &State::default(), &[request]).await.unwrap();

        assert_eq!(permit.try_recv().unwrap_err(), oneshot::error::TryRecvError::Closed);
    }

    #[tokio::test(start_paused = true)]
    async fn ten_thousand_requests_cost_the_leader_few_rounds() {
        let (queue, asks) = mpsc::channel(1_024);
        let mut issuer = PermitIssuer::new(asks, Duration::ZERO);
        tokio::spawn(async move {
            for shard in (0..10_000).map(ShardId) {
                queue.send(QueuedPermit { shard, reply: oneshot::channel().0 }).await.unwrap();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });

        let mut rounds = 0;
        while let PermitNews::Asked(asks) = issuer.news().await {
            issuer.waiting.extend(asks.into_iter().map(|ask| (ask.shard, ask.reply)));
            rounds += 1;
        }

        assert_eq!(issuer.waiting.len(), 10_000);
        assert!(rounds < 200, "{rounds}");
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
        let mut issuer = PermitIssuer::new(mpsc::channel(1).1, Duration::ZERO);
        let (reply, permit) = oneshot::channel();
        issuer.waiting.insert(ShardId(0), reply);

        issuer.hand_over(Instant::now(), 0, ShardId(0));
        tokio::time::advance(Duration::from_secs(2)).await;

        assert!(permit.await.unwrap().expires > Instant::now());
    }

    #[tokio::test(start_paused = true)]
    async fn a_permit_outlasts_a_slow_commit_but_never_the_wait_of_the_next_leader() {
        for (commit_ms, is_usable) in [(2_200, true), (4_000, false)] {
            let mut issuer = PermitIssuer::new(mpsc::channel(1).1, Duration::ZERO);
            let asked = Instant::now();
            let (reply, permit) = oneshot::channel();
            issuer.waiting.insert(ShardId(0), reply);
            tokio::time::advance(Duration::from_millis(commit_ms)).await;

            issuer.hand_over(asked, 0, ShardId(0));

            let expires = permit.await.unwrap().expires;
            assert_eq!(expires > Instant::now(), is_usable);
            assert!(expires + BUCKET_PERIOD <= asked + TAKEOVER_WAIT);
        }
    }
}
