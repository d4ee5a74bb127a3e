//! Stops a node: hands its shards off or keeps their sessions, and decides whether it stays a member.
//!
//! 1. `signals` asks for the stop, and `handoff` moves the shards to other nodes.
//! 2. The node delivers nothing more, lets handlers finish, commits the last checkpoints, and closes the connections in a
//!    way that keeps the sessions. `last_call` lets a supervised bot end before the ports close.
//! 3. It waits for nodes that stop `together` with it. It then hands over the leadership, stops Raft, and closes the store.
//!
//! `leave` also removes the node from the cluster.
//!
//! After a handoff, the node waits until the new owners have fetched the guilds. A node that leaves writes a departure
//! marker, which prevents any later start from its directory. `apolo remove` removes a lost node instead. Members ask
//! other nodes regularly whether they still are members, so a node that was removed while it was away exits.

pub(super) mod handoff;
pub(super) mod last_call;
pub(super) mod leave;
pub(super) mod signals;
mod together;

use std::time::Duration;

use futures_util::future::{OptionFuture, join};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Node, NodeError, history::FILES_WITHIN, start::member::ClusterMember};
use crate::app::kubernetes::Pod;
use apolo_base::log::{error, info, warn};
use apolo_consensus::state::{Command, claims::ClaimCommand};
use apolo_shards::agent::JOBS_WITHIN;
use leave::RemovalFailure;

/// How long the agent may take to stop. After that, its tasks are dropped.
const STOP_WITHIN: Duration = Duration::from_millis(9_500);

/// How long handlers of messages from other shards may take to finish. Then senders that have lost their connection
/// have the same time to ask again for an answer.
const MESSAGES_WITHIN: Duration = Duration::from_millis(250);

/// How long the processes on the cluster's gateway may take to read their last events, and their claims to be released.
const RELEASES_WITHIN: Duration = Duration::from_secs(8);

/// How long the stop waits until the mailboxes are closed. Without a quorum, they never are.
const MAILBOXES_WITHIN: Duration = Duration::from_secs(1);

/// How long it then goes on refusing messages. A busy node learns of a commit later than the quorum.
const MAILBOXES_HEARD_WITHIN: Duration = Duration::from_millis(250);

impl Node {
    /// Stops a node whose data directory is an old copy, and quarantines the directory.
    pub(super) async fn set_aside(self, reason: String) -> NodeError {
        for task in [self.control, self.upkeep, self.permits] {
            task.abort();
        }
        self.discord.abort();
        self.http.stop().await;
        self.member.set_aside(reason).await
    }

    /// Leaves the cluster. Returns whether this node was removed.
    pub(super) async fn leave(&self, stop: &CancellationToken) -> bool {
        let raft = &self.member.raft;
        let deploys = self.endpoints.copy_signs.deploys();
        let left = tokio::select! {
            left = leave::leave(raft, &self.admin, &self.services.jobs, &deploys, self.handover.as_ref(), self.member.me) => left,
            () = stop.cancelled() => {
                leave::stay(raft, self.member.me).await;
                Err("the node was told to stop in the meantime".to_owned())
            }
            failure = raft.fatal() => Err(failure.to_string()),
        };
        match left {
            Ok(()) => true,
            Err(reason) => {
                error!(%reason, "the node did not leave the cluster");
                false
            }
        }
    }

    /// Stops the node. If its pod is being scaled away, the node also leaves the cluster. Kubernetes is asked about
    /// this during the handoff.
    pub(super) async fn stop_or_leave(self) -> Result<(), NodeError> {
        self.draining.cancel();
        let ClusterMember { raft, me, boot, .. } = &self.member;
        let ((), scaled_away) =
            tokio::join!(handoff::hand_off(raft, *me, *boot), self.prepare_scale_in());
        let left = scaled_away && self.scale_in().await;
        let noted = if left { self.member.confirm_departure() } else { Ok(()) };
        self.end().await;
        noted?;
        if left {
            info!("left the cluster; when it is scaled up again, the pod joins as a new node");
        } else {
            info!("stopped");
        }
        Ok(())
    }

    /// Returns whether the pod is being scaled away. If so, this finishes or returns the node's jobs, which would count
    /// as lost after its removal.
    async fn prepare_scale_in(&self) -> bool {
        let began = Instant::now();
        let scaled_away = is_scaled_away(self.pod.as_ref()).await;
        if scaled_away {
            // This ends within the time limit of the handoff, so it needs no more of the pod's grace period.
            self.services.jobs.close(JOBS_WITHIN.saturating_sub(began.elapsed())).await;
        }
        scaled_away
    }

    /// Leaves the cluster because the pod is being scaled away. Returns whether this node was removed.
    async fn scale_in(&self) -> bool {
        info!("this pod is being scaled away");
        if !leave::may_go(&self.member.raft, self.member.me) {
            warn!("no other node accepts this node's shards, so it stays a member");
            return false;
        }
        if let Err(error) = self.member.intend_departure() {
            warn!(%error, "could not write the departure marker, so this node stays a member");
            return false;
        }
        match leave::let_go(&self.member.raft, &self.admin, self.handover.as_ref(), self.member.me)
            .await
        {
            Ok(()) => true,
            Err(RemovalFailure { reason, in_doubt }) => {
                if !in_doubt {
                    self.member.withdraw_departure();
                }
                warn!(%reason, "the node did not leave; `apolo status` on another node shows whether it is still a member, and `apolo remove` removes it");
                false
            }
        }
    }

    /// Stops a node that has left the cluster.
    pub(super) async fn depart(self) -> Result<(), NodeError> {
        let noted = self.member.write_departure();
        self.end().await;
        info!("left the cluster; empty the data directory to let the node join again as a new one");
        noted
    }

    /// Stops in an orderly way.
    ///
    /// If there are other nodes, the shards are handed off to them. Otherwise, handlers may finish (for at most 8 s),
    /// the last checkpoint is committed, and the connections are closed with 4000, which keeps the sessions. The
    /// leadership is handed over last.
    pub async fn shutdown(self) {
        self.draining.cancel();
        handoff::hand_off(&self.member.raft, self.member.me, self.member.boot).await;
        self.end().await;
        info!("stopped");
    }

    async fn end(self) {
        // 1. Stop the shards and the jobs, and then a bot that runs beside the node.
        self.draining.cancel();
        drop(self.handover);
        self.member.make_room_for_the_stop();
        self.services.queries.messages.send_processes_away().await;
        Box::pin(close_mailboxes(&self.member)).await;
        self.stop.agent.cancel();
        if timeout(STOP_WITHIN, self.agent).await.is_err() {
            warn!("the shards did not stop in time");
            self.member.lease.end();
        }
        self.endpoints.last_call.make().await;
        if let Some(held) = &self.endpoints.rest.held {
            held.finish().await;
        }
        // 2. Finish the messages of other shards, and disconnect the bots.
        let closed = join(self.services.ipc.close(), self.services.queries.close());
        if timeout(MESSAGES_WITHIN, closed).await.is_err() {
            warn!("handlers of messages are still running, and end with the process");
        }
        let requests = self.endpoints.requests_finished();
        drop(self.endpoints.rest_only);
        let goodbyes = async {
            if let Some(port) = self.endpoints.bot_port {
                port.server.stop().await;
            }
        };
        let releases = async {
            if let Some(endpoint) = self.endpoints.gateway {
                endpoint.server.stop().await;
            }
        };
        let _ = tokio::join!(
            timeout(MESSAGES_WITHIN, self.services.ipc.answered()),
            timeout(MESSAGES_WITHIN, goodbyes),
            timeout(RELEASES_WITHIN, releases),
            timeout(RELEASES_WITHIN, requests),
        );
        // 3. Stop the leader's loop and the background tasks, once no other stopping node needs them.
        together::wait_for_others(&self.member).await;
        self.stop.rest.cancel();
        let saved = OptionFuture::from(self.history.map(|history| timeout(FILES_WITHIN, history)));
        let _ = tokio::join!(self.control, self.discord, self.upkeep, self.permits, saved);
        // 4. Hand over the leadership, then stop HTTP, Raft and the store.
        self.member.hand_leadership_over().await;
        self.http.stop().await;
        self.member.leave().await;
    }
}

/// Lets messages wait at their senders until the processes have connected elsewhere. One that is sent to a node as it
/// ends would fail, because the sender can't know whether it has run.
async fn close_mailboxes(ClusterMember { raft, me, .. }: &ClusterMember) {
    if !raft.states().borrow().has_mailboxes_at(*me) {
        return;
    }
    let close = Command::Claims(ClaimCommand::CloseMailboxes(*me));
    if matches!(timeout(MAILBOXES_WITHIN, raft.propose(close)).await, Ok(Ok(_))) {
        sleep(MAILBOXES_HEARD_WITHIN).await;
    } else {
        warn!("could not tell the cluster that this node takes no more messages, so some may fail");
    }
}

/// Checks at the start whether the node may ask Kubernetes about its pod. Otherwise the operator would only notice when
/// the pod is scaled away and its node stays a member.
pub(super) async fn check_rights(pod: Pod) {
    if let Err(problem) = pod.is_scaled_away().await {
        warn!(%problem, "this node can't ask Kubernetes whether its pod is being scaled away; if it is, the node will stay a member");
    }
}

/// Whether Kubernetes says that the pod will not be created again. Without a clear answer, the node stays a member.
async fn is_scaled_away(pod: Option<&Pod>) -> bool {
    let Some(pod) = pod else { return false };
    pod.is_scaled_away().await.unwrap_or_else(|problem| {
        warn!(%problem, "can't tell whether this pod is being scaled away, so its node stays a member");
        false
    })
}
