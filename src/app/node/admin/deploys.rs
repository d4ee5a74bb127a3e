//! Passes a request about a deploy on to the nodes with the copies: to replace one process, to hurry, or to wait longer.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::{changes::name_of, copies, view::NodeView};
use crate::app::node::own_deploys::{CopyRequest, Replacement};
use apolo_base::model::NodeId;
use apolo_consensus::state::State;
use apolo_consensus::state::copies::{BotCopy, CopyId, DeployNote, StopFirstCause};
use apolo_ports::api::{ChangeResult, DeployOptions, ReplacementRequest, ReplacementView};

/// Begins a deploy of the whole bot.
pub(super) async fn deploy(
    view: &NodeView,
    options: DeployOptions,
) -> Result<ChangeResult, String> {
    let number = view.raft.states().borrow().copies().deploy + 1;
    if options.is_urgent {
        tell_hosts(view, CopyRequest::Hurry(number)).await;
    }
    if let Some(timeout_ms) = options.timeout_ms {
        tell_hosts(view, CopyRequest::AllowDeploy(number, timeout_ms)).await;
    }
    copies::deploy(&view.raft).await
}

/// Starts a bot that `apolo stop` has stopped.
pub(super) async fn start(
    view: &NodeView,
    timeout_ms: Option<u64>,
) -> Result<ChangeResult, String> {
    if let Some(timeout_ms) = timeout_ms {
        let switch = view.raft.states().borrow().bot_stop().switches.wrapping_add(1);
        tell_hosts(view, CopyRequest::AllowStart(switch, timeout_ms)).await;
    }
    copies::switch(&view.raft, false).await
}

/// A node that does not answer keeps to the defaults.
async fn tell_hosts(view: &NodeView, request: CopyRequest) {
    let state = view.raft.states().borrow().without_user();
    let hosts: BTreeSet<_> = state.copies().placed.values().map(|copy| copy.node).collect();
    join_all(hosts.into_iter().map(|node| ask(view, node, request))).await;
}

/// Begins to replace the process of one bot shard, or says how far that has come.
pub(super) async fn replacement(
    view: &NodeView,
    bot_shard: u32,
    request: ReplacementRequest,
) -> Result<ReplacementView, String> {
    let state = view.raft.states().borrow().without_user();
    let (id, copy) = find(&state, bot_shard)?;
    let node = name_of(&state, copy.node);
    let own_request = match request {
        ReplacementRequest::Begin(options) => {
            if let Some((old_id, old)) = state.copies().rivals(id).find(|(_, old)| old.is_stopping)
            {
                ask(view, old.node, CopyRequest::MakeWay(old_id)).await;
            }
            check_replaceable(&state, id, bot_shard)?;
            copies::make_way_for_deploy(&view.raft, &state).await?;
            CopyRequest::Replace { copy: id, options }
        }
        ReplacementRequest::Show => CopyRequest::Show(id),
    };
    let Some(last) = ask(view, copy.node, own_request).await else {
        return Err(format!(
            "{node} does not answer for bot shard {bot_shard}; `apolo status` shows whether it runs there"
        ));
    };
    Ok(ReplacementView {
        bot_shard: copy.bot_shard.map(|own| own.index),
        notes: last.notes.iter().map(|note| in_words(note, &node)).collect(),
        node,
        copy: id.0,
        number: last.number,
        is_over: last.is_over,
        failure: last.failure,
        failed_pid: last.failed_pid,
    })
}

/// A note of a deploy on this node. Only a node of version 0.7.0 has notes about files.
pub(super) fn in_words(note: &DeployNote, node: &str) -> String {
    match note {
        DeployNote::StopsFirst(cause) => {
            let cause = match cause {
                StopFirstCause::Setting => "of --deploy stop-first".to_owned(),
                StopFirstCause::File(_) => "it holds a file in memory".to_owned(),
                StopFirstCause::Port(port) => format!("it holds port {port}"),
                StopFirstCause::Unconnected => {
                    "it has never connected to the node's gateway".to_owned()
                }
                StopFirstCause::Hang => "it hangs".to_owned(),
            };
            format!("the old process on {node} is stopped first, because {cause}")
        }
        DeployNote::AwaitsCommands { delay_ms } => format!(
            "each old process on {node} has {} s to finish its commands, because of --stop-delay",
            delay_ms / 1_000
        ),
        DeployNote::MayLoseChanges(_) => {
            format!("both processes on {node} have used a file, so changes may be lost")
        }
    }
}

/// During a move, this is the older copy.
fn find(state: &State, bot_shard: u32) -> Result<(CopyId, &BotCopy), String> {
    let copies = state.copies();
    let Some(wanted) = copies.wanted().nth(bot_shard as usize) else {
        let last = copies.wanted().count() - 1;
        return Err(format!(
            "there is no bot shard {bot_shard}: they are numbered from 0 to {last}"
        ));
    };
    let mut placed = copies.placed.iter();
    match placed.find(|(_, copy)| copy.bot_shard == wanted && !copy.is_stopping) {
        Some((id, copy)) => Ok((*id, copy)),
        None => Err(format!("no node runs bot shard {bot_shard}; `apolo status` says why")),
    }
}

fn check_replaceable(state: &State, id: CopyId, bot_shard: u32) -> Result<(), String> {
    // A third process would compete for the claim with the two of the move.
    if state.copies().rivals(id).next().is_some() {
        return Err(format!(
            "bot shard {bot_shard} is moving to another node; try again after that"
        ));
    }
    Ok(())
}

async fn ask(view: &NodeView, node: NodeId, request: CopyRequest) -> Option<Replacement> {
    if node == view.me {
        return view.health.own_deploys().answer(request);
    }
    view.peer_status.about_copy(node, request).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::state::copies::fixtures::Hosts;

    #[test]
    fn only_a_bot_shard_that_exists_and_does_not_move_is_replaced_and_only_by_new_nodes() {
        let refusal = |hosts: &Hosts, bot_shard| {
            let found = find(&hosts.0, bot_shard);
            found.and_then(|(id, _)| check_replaceable(&hosts.0, id, bot_shard)).err()
        };
        let mut hosts = Hosts::new(2, false);
        assert!(refusal(&hosts, 1).unwrap().contains("no node runs"));

        hosts.start_on(1);
        assert_eq!(refusal(&hosts, 1), None);
        assert!(refusal(&hosts, 2).unwrap().contains("from 0 to 1"));

        hosts.start_on(2);
        assert!(refusal(&hosts, 1).unwrap().contains("is moving"));
    }
}
