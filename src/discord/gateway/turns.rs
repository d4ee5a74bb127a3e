//! Lets the shards of a node find the end of an outage together, and keeps thousands of them from connecting at once.
//!
//! Each shard backs off by itself, for up to half a minute. Meanwhile the waiting shards take turns to try earlier, so
//! the node's extra attempts do not grow with its shards. When one gets a HELLO, all others follow.

use std::{future::pending, sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, Semaphore, watch},
    task::yield_now,
    time::{Instant, sleep, sleep_until},
};

use apolo_base::model::ShardTotal;

/// The time between two turns. It is also the least time between two calls to all waiting shards, in case Discord
/// accepts only some connections.
const TURN_EVERY: Duration = Duration::from_millis(3_500);

/// The shards that follow are spread over this time. So all are back within 5 s, handshakes included.
const FOLLOW_WITHIN: Duration = Duration::from_millis(750);

/// How many shards begin to connect before the runtime's other tasks have had their turn.
const OPENINGS_AT_ONCE: usize = 4;

/// The handshakes of a bot with this many shards delay nothing, even if all come at once.
const UNPACED_SHARDS_MAX: u32 = 64;

/// The turns of one node. Its shards have clones.
#[derive(Clone, Debug)]
pub struct ReconnectTurns {
    /// Has [`OPENINGS_AT_ONCE`] permits.
    openings: Arc<Semaphore>,
    /// Held by the shard whose turn is next. The lock is fair.
    next: Arc<Mutex<()>>,
    /// When the waiting shards were last called.
    called: watch::Sender<Option<Instant>>,
}

impl Default for ReconnectTurns {
    fn default() -> Self {
        let openings = Arc::new(Semaphore::new(OPENINGS_AT_ONCE));
        Self { openings, next: Arc::default(), called: watch::Sender::default() }
    }
}

/// One shard's part in the turns.
#[derive(Debug, Default)]
pub(super) struct OwnTurn {
    turns: Option<ReconnectTurns>,
    /// The attempts since the last HELLO, including the current one.
    attempts: u32,
    /// Whether the last HELLO ended a series of failures.
    follows_outage: bool,
}

impl OwnTurn {
    pub(super) const fn new(turns: Option<ReconnectTurns>) -> Self {
        Self { turns, attempts: 0, follows_outage: false }
    }

    /// Completes when the shard may open a connection.
    ///
    /// The runtime runs its tasks in order. With thousands of handshakes in its queue, every step of an event or of an
    /// HTTP request would wait for all of them, and the handshakes would time out. This waits only for the processor, never
    /// for the network, so a slow or silent Discord holds no other shard back.
    pub(super) async fn may_open(&self, total: ShardTotal) {
        if let Some(turns) = &self.turns
            && total.get() > UNPACED_SHARDS_MAX
        {
            let _place = turns.openings.acquire().await;
            yield_now().await;
        }
    }

    pub(super) const fn count_attempt(&mut self) {
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Whether the last attempt got a HELLO.
    pub(super) const fn was_greeted(&self) -> bool {
        self.attempts == 0
    }

    /// Notes a HELLO. If it ends a series of failures, the waiting shards are called.
    pub(super) fn greeted(&mut self) {
        self.follows_outage = std::mem::take(&mut self.attempts) > 1;
        if self.follows_outage
            && let Some(turns) = &self.turns
        {
            turns.called.send_if_modified(|called| {
                let is_due = called.is_none_or(|at| at.elapsed() >= TURN_EVERY);
                if is_due {
                    *called = Some(Instant::now());
                }
                is_due
            });
        }
    }

    /// Completes when the shard may end its wait early. After a connection that got a HELLO, it keeps its back-off. If
    /// outages have used up its attempts for the minute, it takes turns from the back-off's end, which is `delayed_from`.
    pub(super) async fn comes(&self, delayed_from: Option<Instant>) {
        let Some(turns) = &self.turns else { return pending().await };
        match delayed_from {
            _ if self.attempts > 0 => {}
            Some(at) if self.follows_outage => sleep_until(at).await,
            _ => return pending().await,
        }
        let mut called = turns.called.subscribe();
        let turn = async {
            let _next = turns.next.lock().await;
            sleep(TURN_EVERY).await;
        };
        tokio::select! {
            biased;
            _ = called.changed() => sleep(FOLLOW_WITHIN.mul_f64(rand::random())).await,
            () = turn => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hundred_shards_try_as_rarely_as_one_and_return_together() {
        let turns = ReconnectTurns::default();
        let back = Instant::now() + Duration::from_secs(61);
        let shard = async |_| {
            let mut own = OwnTurn::new(Some(turns.clone()));
            let mut refused = 0;
            own.count_attempt();
            loop {
                own.comes(None).await;
                own.count_attempt();
                if Instant::now() >= back {
                    own.greeted();
                    return refused;
                }
                refused += 1;
            }
        };

        let refused: u32 = join_all((0..100).map(shard)).await.into_iter().sum();

        assert_eq!(refused, 17);
        assert!(back.elapsed() <= TURN_EVERY + FOLLOW_WITHIN);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_that_has_reached_discord_keeps_its_back_off() {
        let mut own = OwnTurn::new(Some(ReconnectTurns::default()));
        own.count_attempt();
        own.greeted();

        assert!(timeout(Duration::from_secs(600), own.comes(Some(Instant::now()))).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_whose_attempts_were_used_up_by_outages_takes_a_turn_after_its_back_off() {
        let mut own = OwnTurn::new(Some(ReconnectTurns::default()));
        own.count_attempt();
        own.count_attempt();
        own.greeted();
        assert!(timeout(Duration::from_secs(600), own.comes(None)).await.is_err());
        let ends = Instant::now() + Duration::from_secs(1);

        timeout(Duration::from_secs(600), own.comes(Some(ends))).await.unwrap();

        assert_eq!(Instant::now(), ends + TURN_EVERY);
    }
}
