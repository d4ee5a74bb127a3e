//! Implements `apolo recover`, which works offline on the data directory of a cluster that has lost its quorum for
//! good.

use std::{path::Path, sync::Arc};

use thiserror::Error;
use tokio::task::spawn_blocking;

use apolo_base::model::NodeId;
use apolo_consensus::raft::{RecoverError, Recovery};
use apolo_consensus::store::{self, Backend, OpenError, OpenStore};

/// What a recovery keeps and what it forgets.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RecoveryReport {
    /// This member's id, and its name if it is known.
    pub node: (NodeId, Option<String>),
    /// The term of the last log entry.
    pub term: u64,
    /// The index of the last log entry.
    pub index: u64,
    /// Up to which index this node knows that the log is committed.
    pub committed: Option<u64>,
    /// The generation that starts with the recovery.
    pub generation: u32,
    /// The nodes that are removed, and their names if they are known.
    pub forgotten: Vec<(NodeId, Option<String>)>,
    /// Number of shards.
    pub shards: usize,
    /// How many of them have a known session that can be resumed.
    pub sessions: usize,
}

/// Why nothing was recovered.
#[derive(Debug, Error)]
pub enum RecoverFailure {
    /// The directory does not belong to a member.
    #[error("{path} is not the data directory of a node; pass the right one with --data-dir")]
    NoDirectory {
        /// The directory.
        path: String,
    },
    /// The directory can't be opened. Most often, its node is still running.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The data is not suitable for a recovery.
    #[error(transparent)]
    Recover(#[from] RecoverError),
}

/// Returns what a recovery of this directory would do. If `go` is true, also does it.
///
/// # Errors
///
/// [`RecoverFailure`].
pub async fn recover(data_dir: &Path, go: bool) -> Result<RecoveryReport, RecoverFailure> {
    recover_with_warning(data_dir, go).await.map(|(report, _)| report)
}

/// The same, with a warning if the bot's home is a node that the recovery forgets.
pub(crate) async fn recover_with_warning(
    data_dir: &Path,
    go: bool,
) -> Result<(RecoveryReport, Option<String>), RecoverFailure> {
    if !store::is_begun(data_dir) {
        return Err(RecoverFailure::NoDirectory { path: data_dir.display().to_string() });
    }
    let directory = data_dir.to_owned();
    let opened =
        spawn_blocking(move || store::open(&directory, &store::StoreOptions::default())).await;
    let OpenStore { store, identity, recovered, .. } =
        opened.expect("opening a store does not panic")?;
    let store: Arc<dyn Backend> = Arc::new(store);
    let recovery = Recovery::of(identity.node, &recovered)?;
    if go {
        recovery.carry_out(store.as_ref()).await?;
    }
    Ok((report(&recovery), super::admin::homes::after_recovery(&recovery.state, recovery.node)))
}

fn report(recovery: &Recovery) -> RecoveryReport {
    let state = &recovery.state;
    let named = |id: &NodeId| (*id, state.nodes().get(id).map(|node| node.name.clone()));
    RecoveryReport {
        node: named(&recovery.node),
        term: recovery.last.term,
        index: recovery.last.index,
        committed: recovery.committed.map(|at| at.index),
        generation: state.generation() + 1,
        forgotten: recovery.others.iter().map(named).collect(),
        shards: state.shards().len(),
        sessions: state.shards().values().filter(|shard| shard.session().is_some()).count(),
    }
}
