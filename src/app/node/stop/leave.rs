//! Handles `apolo leave`: the node hands off all shards and jobs, and the leader removes it from the cluster.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::app::node::own_deploys::OwnDeploys;
use crate::app::node::{admin, copies};
use apolo_base::log::{info, warn};
use apolo_base::model::NodeId;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, State};
use apolo_ports::api::ChangeResult;
use apolo_services::jobs::Jobs;
use apolo_shards::agent::JOBS_WITHIN;
use apolo_shards::control::{AdminError, AdminRefusal, AdminRequest, AdminServer};
use apolo_shards::standby::GuildCopyHandover;

/// How long the other nodes may take to take the shards over. Handlers run for at most 8 s, but a drain moves all
/// shards.
const HANDED_OFF_WITHIN: Duration = Duration::from_secs(60);

/// For how long to ask the leader to remove a node that owns nothing any more. Other nodes may be leaving one after
/// another, and the leader may change.
///
/// The last request may take 12 s longer. It is not cancelled, because it may still succeed. Together with 9 s for the
/// handoff and the jobs, 3 s for the guilds, and 13 s for the rest of the stop, this fits into the 60 s that a pod has to stop.
const LET_GO_WITHIN: Duration = Duration::from_secs(15);

/// How long to try to remove a node from the state if Raft has already removed it from the members.
pub(in crate::app::node) const FORGOTTEN_WITHIN: Duration = Duration::from_secs(2);

/// The wait between two attempts.
const RETRY: Duration = Duration::from_millis(200);

/// Checks with the leader whether this node may leave. Returns a description of what will happen.
pub(in crate::app::node) async fn check(
    state: &State,
    admin: &AdminServer,
    me: NodeId,
    name: &str,
) -> Result<ChangeResult, String> {
    if !others_take_shards(state, me) && state.all_owned_by(me).next().is_some() {
        return Err(format!(
            "{name} can't leave: no other node accepts its shards; undrain or start one"
        ));
    }
    match admin.ask(AdminRequest::Leave { node: me, check: true }).await {
        Ok(_) => {}
        Err(AdminError::Refused(refusal)) => {
            return Err(format!("{name} can't leave: {refusal}"));
        }
        Err(error) => return Err(error.to_string()),
    }
    let shards = state.all_owned_by(me).count();
    Ok(ChangeResult {
        done: format!(
            "{name} is leaving: it hands off {shards} shards, is removed from the cluster, and its process ends{}",
            admin::homes::after_removal(state, me)
        ),
    })
}

/// Leaves the cluster. If that fails, the node accepts shards and jobs again.
pub(in crate::app::node) async fn leave(
    raft: &RaftHandle,
    admin: &AdminServer,
    jobs: &Jobs,
    deploys: &OwnDeploys,
    handover: Option<&GuildCopyHandover>,
    me: NodeId,
) -> Result<(), String> {
    info!("leaving the cluster: handing off shards");
    let done = give_all_away(raft, admin, jobs, deploys, handover, me).await;
    if done.is_err() {
        jobs.reopen();
        stay(raft, me).await;
    }
    done
}

/// Ends the drain, so that the node accepts shards again.
pub(in crate::app::node) async fn stay(raft: &RaftHandle, me: NodeId) {
    if let Err(error) = raft.propose(Command::DrainNode { node: me, wanted: false }).await {
        warn!(%error, "the node stays a member, but is still drained; run `apolo undrain` for it");
    }
}

async fn give_all_away(
    raft: &RaftHandle,
    admin: &AdminServer,
    jobs: &Jobs,
    deploys: &OwnDeploys,
    handover: Option<&GuildCopyHandover>,
    me: NodeId,
) -> Result<(), String> {
    let drain = Command::DrainNode { node: me, wanted: true };
    raft.propose(drain).await.map_err(|error| error.to_string())?;
    let mut states = raft.states();
    let empty = states.wait_for(|state| state.all_owned_by(me).next().is_none());
    if timeout(HANDED_OFF_WITHIN, empty).await.is_err() {
        return Err("the other nodes did not take every shard in time".to_owned());
    }
    copies::moved_away(raft).await;
    copies::end_remaining(raft, deploys).await;
    // The jobs of a removed node count as lost, and their results are refused.
    jobs.close(JOBS_WITHIN).await;
    let_go(raft, admin, handover, me).await.map_err(|stays| stays.reason)
}

/// Whether this node owns no shards, or another node can take them over.
pub(super) fn may_go(raft: &RaftHandle, me: NodeId) -> bool {
    let state = raft.states().borrow().clone();
    state.all_owned_by(me).next().is_none() || others_take_shards(&state, me)
}

/// Why a node was not removed.
pub(super) struct RemovalFailure {
    pub(crate) reason: String,
    /// Whether the removal may still happen.
    pub(super) in_doubt: bool,
}

/// Asks the leader to remove this node, which must own nothing or be about to.
pub(super) async fn let_go(
    raft: &RaftHandle,
    admin: &AdminServer,
    handover: Option<&GuildCopyHandover>,
    me: NodeId,
) -> Result<(), RemovalFailure> {
    // The others talk to no removed node, so they must have its guilds first.
    if let Some(handover) = handover {
        let state = raft.states().borrow().clone();
        handover.wait(&state).await;
    }
    let until = Instant::now() + LET_GO_WITHIN;
    let asked = async {
        let mut in_doubt = false;
        loop {
            let refused = match ask_to_go(raft, admin, me).await {
                Ok(()) => return Ok(()),
                Err(refused) => refused,
            };
            let for_good = matches!(
                refused,
                AdminError::Refused(AdminRefusal::Last | AdminRefusal::NoQuorum { .. })
            );
            in_doubt |= may_come_to_pass(&refused);
            if for_good || Instant::now() >= until {
                return Err(RemovalFailure { reason: refused.to_string(), in_doubt });
            }
            sleep(RETRY).await;
        }
    };
    tokio::select! {
        asked = asked => asked,
        // The answer was lost, and the other members say that this node was removed. The state may still contain it.
        () = raft.is_removed() => {
            let _ = timeout(FORGOTTEN_WITHIN, ask_to_go(raft, admin, me)).await;
            Ok(())
        }
        failure = raft.fatal() => Err(RemovalFailure { reason: failure.to_string(), in_doubt: true }),
    }
}

/// Whether the removal may be committed despite this answer. If there is no leader any more, the last one may have
/// started it.
const fn may_come_to_pass(answer: &AdminError) -> bool {
    match answer {
        AdminError::Refused(AdminRefusal::Failed(_))
        | AdminError::Unreached { .. }
        | AdminError::NoLeader => true,
        AdminError::Refused(_) => false,
    }
}

async fn ask_to_go(raft: &RaftHandle, admin: &AdminServer, me: NodeId) -> Result<(), AdminError> {
    if raft.is_leader() {
        admin.ask(AdminRequest::TransferLeader { to: None }).await?;
    }
    admin.ask(AdminRequest::Leave { node: me, check: false }).await.map(drop)
}

fn others_take_shards(state: &State, me: NodeId) -> bool {
    state.nodes().iter().any(|(id, node)| *id != me && node.takes_shards())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_that_says_no_takes_the_doubt_away() {
        let failed = AdminRefusal::Failed("the change of members took too long".to_owned());
        let unreached = AdminError::Unreached { leader: NodeId(1), why: "it is gone".to_owned() };
        assert!(may_come_to_pass(&AdminError::Refused(failed)) && may_come_to_pass(&unreached));
        assert!(may_come_to_pass(&AdminError::NoLeader));

        let no = AdminError::Refused(AdminRefusal::NoQuorum { living: 1, needed: 2 });
        assert!(!may_come_to_pass(&no));
    }
}
