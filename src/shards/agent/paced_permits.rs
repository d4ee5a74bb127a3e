//! Holds a node's identifies back while its copies of the guilds can't keep up.
//!
//! A new session brings all guilds of its shard at once, some 35 MB. If they came faster than they are written, the
//! guild copy would lose some, and a survey would cost a second identify. A shard without a session misses nothing that
//! Discord keeps, so this is the place to wait.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use apolo_base::model::ShardId;
use apolo_discord::gateway::{Permit, PermitError, Permits};

/// If the guild copies are behind for this long, the disk probably hangs, and shards identify all the same.
const BEHIND_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(super) struct PacedPermits {
    pub(super) permits: Arc<dyn Permits>,
    /// See [`Guilds::behind_since`](crate::guilds::Guilds::behind_since).
    pub(super) behind_since: watch::Receiver<Option<Instant>>,
}

impl Permits for PacedPermits {
    fn acquire(&self, shard: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>> {
        let Self { permits, mut behind_since } = self.clone();
        async move {
            loop {
                let since = *behind_since.borrow_and_update();
                if let Some(since) = since
                    && let Ok(Ok(())) = timeout_at(since + BEHIND_MAX, behind_since.changed()).await
                {
                    continue;
                }
                // A request that waits at the leader is withdrawn when the guild copies fall behind.
                tokio::select! {
                    biased;
                    permit = permits.acquire(shard) => return permit,
                    Ok(()) = behind_since.changed() => {}
                }
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Grants a permit after 5 s.
    #[derive(Debug)]
    struct SlowLeader;

    impl Permits for SlowLeader {
        fn acquire(&self, _: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>> {
            let grant = |()| Ok(Permit { expires: Instant::now(), sent: None, answered: None });
            sleep(Duration::from_secs(5)).map(grant).boxed()
        }
    }

    /// The second in which a permit comes, if the guild copies are behind between these two.
    async fn granted_at(from: u64, to: u64) -> u64 {
        let (behind, behind_since) = watch::channel(None);
        let began = Instant::now();
        tokio::spawn(async move {
            sleep(Duration::from_secs(from)).await;
            behind.send_replace(Some(Instant::now()));
            sleep(Duration::from_secs(to - from)).await;
            behind.send_replace(None);
        });
        let paced = PacedPermits { permits: Arc::new(SlowLeader), behind_since };
        paced.acquire(ShardId(0)).await.unwrap();
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_identifies_only_while_the_copies_keep_up() {
        assert_eq!(granted_at(10, 20).await, 5);
        assert_eq!(granted_at(1, 20).await, 25);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_hangs_keeps_no_shard_down() {
        assert_eq!(granted_at(1, 3_600).await, 1 + BEHIND_MAX.as_secs() + 5);
    }
}
