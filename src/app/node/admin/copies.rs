//! Shows the copies of the bot, and begins their deploy.

use std::collections::BTreeSet;

use metrics::gauge;

use super::changes::no_outcome;
use crate::base::model::ShardTotal;
use crate::consensus::raft::RaftHandle;
use crate::consensus::state::copies::{BotCopy, CopyCommand};
use crate::consensus::state::{Command, Outcome, State};
use crate::ports::api::{ChangeResult, CopiesView, CopyRow, CopyStatus};

/// `None` unless a node has been started with the bot's command.
pub(super) fn view(state: &State) -> Option<CopiesView> {
    state.nodes().keys().find_map(|id| state.offer_of(*id))?;
    let copies = state.copies();
    let row = |copy: &BotCopy| CopyRow {
        bot_shard: copy.bot_shard.map(|it| it.index),
        node: state
            .nodes()
            .get(&copy.node)
            .map_or_else(|| copy.node.to_string(), |it| it.name.clone()),
        status: status(state, copy),
        restarts: copy.report.restarts,
        last_end: copy.report.last_end.clone(),
        outdated: copies.is_outdated(copy),
    };
    let mut rows: Vec<_> = copies.placed.values().map(row).collect();
    rows.sort_by_key(|row| row.bot_shard);
    let ready = copies.placed.values().filter(|copy| status(state, copy) == CopyStatus::Ready);
    let ready: BTreeSet<_> = ready.map(|copy| copy.bot_shard).collect();
    let mut hosts: Vec<_> = state.staying_hosts().map(|(id, it)| (it.name.clone(), id)).collect();
    hosts.sort_unstable();
    let differs = |id| state.offer_of(id).is_some_and(|it| it.bot_shards != copies.bot_shards);
    Some(CopiesView {
        wanted: copies.bot_shards.map_or(1, ShardTotal::get),
        ready: copies.wanted().map(|it| u32::from(ready.contains(&it))).sum(),
        differing: hosts
            .iter()
            .filter(|(_, id)| differs(*id))
            .map(|(name, _)| name.clone())
            .collect(),
        hosts: hosts.into_iter().map(|(name, _)| name).collect(),
        rows,
        deploy: copies.deploy,
        deploy_failure: copies.deploy_failure.clone(),
        warnings: super::findings::warnings(state),
    })
}

fn status(state: &State, copy: &BotCopy) -> CopyStatus {
    if !state.is_host(copy.node) {
        CopyStatus::Lost
    } else if copy.is_stopping {
        CopyStatus::Stopping
    } else if copy.report.is_ready {
        CopyStatus::Ready
    } else if copy.report.ends_since_ready > 0 {
        CopyStatus::Crashed
    } else {
        CopyStatus::Starting
    }
}

pub(super) fn publish(copies: &CopiesView) {
    gauge!("apolo_bot_copies_missing").set(copies.wanted - copies.ready);
    gauge!("apolo_bot_warnings").set(copies.warnings.len() as f64);
    for status in CopyStatus::ALL {
        let count = copies.rows.iter().filter(|row| row.status == status).count();
        gauge!("apolo_bot_copies", "status" => status.as_str()).set(count as f64);
    }
}

/// Begins a deploy, in place of one that is under way. The hosts then take their turns, even if this node is lost.
pub(in crate::app::node) async fn deploy(raft: &RaftHandle) -> Result<ChangeResult, String> {
    let state = raft.states().borrow().without_user();
    if state.staying_hosts().next().is_none() {
        return Err(
            "no node runs the bot: start the nodes with the bot's command after --".to_owned()
        );
    }
    let last = state.copies().deploy;
    if let Some(copy) = state.copies().deploying() {
        let failure = Some("a newer deploy has replaced it".to_owned());
        let end = Command::Copies(CopyCommand::Deployed { copy, number: last, failure });
        raft.propose(end).await.map_err(|error| no_outcome(&error))?;
    }
    let number = last + 1;
    match raft.propose(Command::Copies(CopyCommand::Deploy(number))).await {
        Ok(Outcome::Applied) => Ok(ChangeResult { done: format!("deploy {number} has begun") }),
        Ok(_) => {
            Err("another deploy is under way; `apolo status` shows how far it has come".to_owned())
        }
        Err(error) => Err(no_outcome(&error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::state::copies::{CopyReport, tests::Hosts};

    #[test]
    fn the_copy_of_a_lost_node_is_not_ready_whatever_it_has_reported() {
        let mut hosts = Hosts::new(0, false);
        let id = hosts.start_on(1)[0];
        hosts.change(CopyCommand::Report(
            id,
            CopyReport { is_ready: true, ..CopyReport::default() },
        ));
        assert_eq!(view(&hosts.0).unwrap().ready, 1);

        hosts.lose(1);

        let view = view(&hosts.0).unwrap();
        assert_eq!((view.ready, view.rows[0].status), (0, CopyStatus::Lost));
        assert_eq!(view.hosts, ["node-2", "node-3"]);
    }
}
