//! Gives a new cluster the intents of its bot's first IDENTIFY.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{cluster_config::is_free, commit::commit};
use crate::config::{Config, Intents};
use crate::log::{info, warn};
use crate::proxy::FirstIntents;
use crate::raft::RaftHandle;
use crate::state::{ClusterConfig, Command};
use crate::vital::vital;

/// The intent `GUILDS`. The node's copy of the guilds needs it, even if the bot does not.
const GUILDS: u64 = 1;

/// The pause after a failed commit.
const RETRY: Duration = Duration::from_secs(1);

/// Begins to wait for the bot's intents, if the node takes them and no shard has had a session. Shards must not start
/// before they are committed.
pub(super) fn begin(
    config: &Config,
    raft: &RaftHandle,
    stop: &CancellationToken,
) -> Option<FirstIntents> {
    let state = raft.states().borrow().clone();
    let fixed = state.cluster_config().filter(|_| config.takes_bots_intents)?;
    is_free(&state, raft.id()).then(|| {
        info!("the shards start when the bot has identified, and get its intents");
        let first = FirstIntents::default();
        let taking = take(first.clone(), fixed, raft.clone());
        let taking = stop.clone().run_until_cancelled_owned(taking);
        tokio::spawn(vital("the task that takes the bot's intents", taking));
        first
    })
}

async fn take(first: FirstIntents, fixed: ClusterConfig, raft: RaftHandle) {
    let intents = first.offered().await & Intents::ALL.bits() | GUILDS;
    let cluster_config = ClusterConfig { intents, ..fixed };
    let change = Command::Reshard { from: fixed.total, cluster_config };
    while let Err(error) = commit(&raft, change.clone()).await {
        warn!(%error, "could not commit the bot's intents yet");
        sleep(RETRY).await;
    }
    info!(%cluster_config, "the cluster has the intents of the bot");
    first.committed.cancel();
}
