//! Carries out what operators ask of the cluster, as commands or through the leader.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;

use super::{peer_status::PeerStatus, reshard::identifies_left};
use apolo_base::model::{NodeId, ShardId};
use apolo_consensus::raft::{ProposeError, RaftHandle};
use apolo_consensus::state::{Command, NodePresence, NodeRecord, Outcome, ShardMove, State};
use apolo_ports::api::{ChangeRequest, ChangeResult};
use apolo_shards::agent::ShardRegistry;
use apolo_shards::control::{AdminError, AdminRefusal, AdminRequest, AdminResponse, AdminServer};

/// Makes a change. Returns what was done, or why it was not.
pub(in crate::app::node) async fn change(
    raft: &RaftHandle,
    admin: &AdminServer,
    change: ChangeRequest,
) -> Result<ChangeResult, String> {
    let state = raft.states().borrow().as_ref().clone();
    let (command, done) = match change {
        ChangeRequest::Drain { node, wanted } => drain(&state, &node, wanted)?,
        ChangeRequest::Move { shard, to } => hand_off(&state, shard, &to)?,
        ChangeRequest::Remove { node } => return remove(raft, &state, admin, &node).await,
        ChangeRequest::Stop => return super::copies::switch(raft, true).await,
        ChangeRequest::KeepProcesses => return super::copies::keep_processes(raft).await,
        ChangeRequest::StartOn { node, bot_shard } => {
            return super::homes::start_on(raft, &node, bot_shard).await;
        }
        ChangeRequest::Deploy(_)
        | ChangeRequest::Start { .. }
        | ChangeRequest::Leave
        | ChangeRequest::Respawn { .. }
        | ChangeRequest::NewSession { .. } => {
            return Err("this is not for the log".to_owned());
        }
        ChangeRequest::TransferLeader { to } => return transfer_leader(&state, admin, to).await,
    };
    match raft.propose(command).await {
        Ok(Outcome::Applied | Outcome::User(_) | Outcome::Restored(_) | Outcome::Jobs(_)) => {
            Ok(ChangeResult { done })
        }
        Ok(Outcome::Stale) => Err("the shard has moved in the meantime; try again".to_owned()),
        Ok(Outcome::Refused(refusal)) => Err(refusal.to_string()),
        Err(error) => Err(no_outcome(&error)),
    }
}

/// The message for an operator if the result of a command is unknown.
pub(super) fn no_outcome(error: &ProposeError) -> String {
    match error {
        ProposeError::NotLeader { .. } => AdminError::NoLeader.to_string(),
        ProposeError::Unknown { .. } | ProposeError::Stopped(_) => {
            format!("{error}; `apolo status` shows whether it was done")
        }
        ProposeError::Overloaded => format!("{error}; try again"),
        ProposeError::TooLong { .. } => error.to_string(),
    }
}

fn drain(state: &State, node: &str, wanted: bool) -> Result<(Command, String), String> {
    let (id, known) = find(state, node)?;
    let shards = state.owned_by(id).count();
    let done = match wanted {
        true if shards == 0 => format!("{} is drained; it had no shards", known.name),
        true if !state.nodes().iter().any(|(other, node)| *other != id && node.takes_shards()) => {
            format!(
                "{} is drained, but keeps its {shards} shards for now, because no other node accepts any; they move \
                 to the next node that is started or undrained",
                known.name
            )
        }
        true => format!("{}'s {shards} shards are being moved to the other nodes", known.name),
        false => format!("{} accepts shards again", known.name),
    };
    let of_the_bot = if wanted { super::homes::after_drain(state, id) } else { "" };
    Ok((Command::DrainNode { node: id, wanted }, done + of_the_bot))
}

fn hand_off(state: &State, shard: ShardId, to: &str) -> Result<(Command, String), String> {
    let (to, known) = find(state, to)?;
    let record = state.shards().get(&shard).ok_or_else(|| {
        format!(
            "there is no shard {shard}: they are numbered from 0 to {}",
            state.shards().len().saturating_sub(1)
        )
    })?;
    let name = &known.name;
    if record.is_owned_by(to) {
        return Err(format!("{name} already owns shard {shard}"));
    }
    if !known.takes_shards() {
        return Err(format!("{name} accepts no shards: it is lost or drained"));
    }
    let from = record.epoch();
    if from.is_none() {
        return Err(format!("no node owns shard {shard} at the moment; the leader will assign it"));
    }
    let done = format!("shard {shard} is being moved to {name}");
    Ok((Command::HandOff(vec![ShardMove { shard, from, to }]), done))
}

async fn transfer_leader(
    state: &State,
    admin: &AdminServer,
    to: Option<String>,
) -> Result<ChangeResult, String> {
    let to = to.map(|to| find(state, &to)).transpose()?;
    let request = AdminRequest::TransferLeader { to: to.map(|(id, _)| id) };
    match (admin.ask(request).await, to) {
        (Ok(AdminResponse::Leads(leader)), _) => {
            let name = name_of(state, leader);
            Ok(ChangeResult {
                done: format!("{name} is now the leader; the shards stay where they are"),
            })
        }
        (Ok(other), _) => Err(format!(
            "unexpected answer from the leader ({other:?}); run the same version of apolo on all nodes"
        )),
        (Err(AdminError::Refused(refusal)), Some((_, known))) => {
            Err(format!("{} can't take over the leadership: {refusal}", known.name))
        }
        (Err(error), _) => Err(error.to_string()),
    }
}

async fn remove(
    raft: &RaftHandle,
    state: &State,
    admin: &AdminServer,
    node: &str,
) -> Result<ChangeResult, String> {
    const RECOVER: &str = "if most nodes are gone for good, see `apolo recover --help`";
    // A node that was lost before its first start was complete has an id but no name.
    let nameless = raft.members().borrow().all().find(|member| member.to_string() == node);
    let id = match (find_first(state, node, NodePresence::Lost), nameless) {
        (Ok((id, _)), _) | (Err(_), Some(id)) => id,
        (Err(unknown), None) => return Err(unknown),
    };
    let name = name_of(state, id);
    match admin.ask(AdminRequest::Remove(id)).await {
        Ok(_) => Ok(ChangeResult {
            done: format!(
                "{name} is removed from the cluster; before it can join again, its data directory must be emptied{}",
                super::homes::after_removal(state, id)
            ),
        }),
        Err(_) if !raft.reaches_quorum() => Err(format!(
            "{name} can't be removed without a quorum: start the missing nodes; {RECOVER}"
        )),
        Err(AdminError::Refused(refusal))
            if !matches!(refusal, AdminRefusal::Failed(_) | AdminRefusal::NoQuorum { .. }) =>
        {
            Err(format!("{name} can't be removed: {refusal}"))
        }
        // The connections to nodes that have just died still look open.
        Err(error) => Err(format!("{name} can't be removed: {error}; {RECOVER}")),
    }
}

pub(super) fn name_of(state: &State, id: NodeId) -> String {
    state.nodes().get(&id).map_or_else(|| id.to_string(), |node| node.name.clone())
}

/// Finds a node by name or id. If two have the same name, the one that is running is returned.
pub(super) fn find<'a>(state: &'a State, wanted: &str) -> Result<(NodeId, &'a NodeRecord), String> {
    find_first(state, wanted, NodePresence::Present)
}

/// Finds a node by name or id. If two have the same name, the one with this presence is returned.
fn find_first<'a>(
    state: &'a State,
    wanted: &str,
    presence: NodePresence,
) -> Result<(NodeId, &'a NodeRecord), String> {
    state.node_called(wanted, presence).ok_or_else(|| {
        let names: Vec<_> = state.nodes().values().map(|node| node.name.as_str()).collect();
        format!("there is no node {wanted:?}; the nodes are {}", names.join(", "))
    })
}

/// Restarts the shard `wanted`, or all shards. Returns a sentence that says what was done, or why it was not.
pub(in crate::app::node) async fn respawn(
    state: Arc<State>,
    me: NodeId,
    registry: &ShardRegistry,
    peer_status: &PeerStatus,
    wanted: Option<ShardId>,
    new_session: bool,
) -> Result<ChangeResult, String> {
    let total = state.shards().len();
    if let Some(shard) = wanted.filter(|shard| !state.shards().contains_key(shard)) {
        let last = total.saturating_sub(1);
        return Err(format!("there is no shard {shard}: they are numbered from 0 to {last}"));
    }
    let mut owners: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
    for (id, shard) in state.shards() {
        if let Some(assigned) = shard.assignment()
            && wanted.is_none_or(|one| one == *id)
        {
            owners.entry(assigned.node).or_default().push(*id);
        }
    }
    if owners.is_empty() {
        return Err(
            "no node owns a shard to restart at the moment; the leader will assign it".to_owned()
        );
    }
    if new_session {
        // A session that has ended stays ended, even if no identify is granted.
        let has_session = |id: &&ShardId| state.shards()[*id].session().is_some();
        let needed = owners.values().flatten().filter(has_session).count();
        identifies_left(&state, needed as u32, false)?;
    }
    let respawn =
        |shard| if new_session { registry.end_session(shard) } else { registry.respawn(shard) };
    let asked = owners.iter().map(async |(node, shards)| {
        if *node == me {
            let count = shards.iter().filter(|shard| respawn(**shard)).count();
            return (node, Some(u32::try_from(count).unwrap_or(u32::MAX)));
        }
        (node, peer_status.respawn(*node, shards.clone(), new_session).await)
    });
    let answers = join_all(asked).await;
    let name = |node| state.nodes().get(node).map_or_else(String::new, |node| node.name.clone());
    let silent: Vec<_> =
        answers.iter().filter(|(_, count)| count.is_none()).map(|(node, _)| name(node)).collect();
    let count: u32 = answers.iter().filter_map(|(_, count)| *count).sum();
    match (count, silent.as_slice()) {
        (0, []) => {
            Err("there is nothing to restart, or it is restarting already: see `apolo shards`"
                .to_owned())
        }
        (_, []) => Ok(ChangeResult { done: done(count, wanted, new_session) }),
        (_, silent) => Err(format!(
            "{count} shards are being restarted; no answer came from {}: try again, or see `apolo status`",
            silent.join(", ")
        )),
    }
}

fn done(count: u32, wanted: Option<ShardId>, new_session: bool) -> String {
    match wanted {
        Some(shard) if new_session => {
            format!("shard {shard} ends its session, and identifies anew")
        }
        None if new_session => format!("{count} shards end their sessions, and identify anew"),
        Some(shard) => format!("shard {shard} is being restarted, and resumes its session"),
        None => format!("{count} shards are being restarted, and resume their sessions"),
    }
}
