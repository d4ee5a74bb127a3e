//! Predicts whether a node would refuse its data directory, without changing the directory.

use super::cluster_config::{self, WantedConfig};
use crate::app::node::NodeError;
use apolo_base::config::Config;
use apolo_base::model::ApplicationId;
use apolo_consensus::{raft, store};

/// Returns the error with which a start would end, given the application of the token if it is known. Blocks, because
/// it opens a copy of the store. No node may run on the directory.
pub(crate) fn refusal(config: &Config, application: Option<ApplicationId>) -> Option<NodeError> {
    let (node, recovered) = match store::preview(&config.data_dir) {
        Ok(found) => found?,
        Err(error) => return Some(error.into()),
    };
    let state = match raft::stored_state(&recovered) {
        Ok(state) => state,
        Err(error) => return Some(raft::RaftStartError::Unreadable(error).into()),
    };
    let fixed = state.cluster_config()?;
    let wanted = WantedConfig::of(config, cluster_config::is_free(&state, node));
    let wanted = cluster_config::without_outdated(wanted, &state);
    let checked = application
        .map_or(Ok(()), |seen| cluster_config::check_bot(fixed, seen))
        .and_then(|()| cluster_config::change(fixed, &wanted, state.ledger().limits()));
    checked.err().map(NodeError::Facts)
}
