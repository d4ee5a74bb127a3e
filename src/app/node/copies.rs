//! A node's part in running copies of the bot. `supervisor/copies.rs` has their processes.
//!
//! [`CopyHost`] tells that code which copies this node has to run, and commits what they do. `control` places them.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::own_deploys::OwnDeploys;
use super::{Node, admin, stop::handoff};
use apolo_base::log::{debug, info, warn};
use apolo_base::model::{BootEpoch, Format, NodeId, ShardTotal, escaped};
use apolo_consensus::lease::OwnLease;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::copies::{
    BotCopy, ControlCommand, Copies, CopyCommand, CopyId, CopyStep, DataCommand, DeployNote,
    HostCode, HostFindings, HostOffer,
};
use apolo_consensus::state::{Command, State};

/// How long a node may lack its lease before it pauses or ends its copies. An election or a pause of the machine is
/// shorter. Only timers run meanwhile, because events need the lease.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);

/// How long a node that stops waits for the successors of its copies. A bot may build when it starts. The node's whole
/// stop should fit into 90 s, which systemd allows by default.
const MOVES_WITHIN: Duration = Duration::from_secs(45);

/// How long a node that leaves waits for the end of its copies. Their last events take up to 3 s, and SIGTERM 10 s.
const ENDS_WITHIN: Duration = Duration::from_secs(15);

/// How often to look at the lease, and to repeat a proposal.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A node that has the bot's command.
#[derive(Debug)]
pub(crate) struct CopyHost {
    raft: RaftHandle,
    boot: BootEpoch,
    lease: OwnLease,
    /// Never older than the state by which the lease took effect.
    latest: watch::Receiver<Arc<State>>,
}

impl CopyHost {
    pub(crate) fn of(node: &Node) -> Self {
        let raft = node.member.raft.clone();
        let lease = node.member.lease.clone();
        Self { latest: raft.states(), raft, boot: node.member.boot, lease }
    }

    /// Offers to run copies.
    pub(crate) async fn offer(
        &self,
        bot_shards: Option<ShardTotal>,
        stops_first: bool,
        code: HostCode,
        findings: HostFindings,
    ) {
        // A host without a release counts as passed, and one without findings lets the bot move.
        self.commit_code(code).await;
        if let Some(describe) = self.next_description(&self.state(), &findings) {
            self.commit(describe).await;
        }
        let offer = HostOffer { boot: self.boot, bot_shards, stops_first };
        self.commit(CopyCommand::Offer(self.raft.id(), offer)).await;
    }

    /// Makes this node the home of a bot that runs here whatever the leader plans, as under `apolo run`.
    pub(crate) async fn stay_home(&self) -> ! {
        let is_homeless = |state: &State| {
            state.format() >= Format::HOMES && self.is_alone() && !state.home_waits().is_empty()
        };
        loop {
            self.until(is_homeless).await;
            self.commit(CopyCommand::Home(self.state().choice_of(self.id(), None))).await;
            sleep(LOOK_EVERY).await;
        }
    }

    /// Keeps the findings in the state, and logs what the owner must know.
    pub(crate) async fn describe(&self, mut findings: watch::Receiver<HostFindings>) -> ! {
        let mut logged = Vec::new();
        loop {
            let own = findings.borrow_and_update().clone();
            let warnings = own_warnings(&self.state(), &own);
            for warning in warnings.iter().filter(|warning| !logged.contains(*warning)) {
                warn!("{}", escaped(warning));
            }
            logged = warnings;
            if let Some(describe) = self.next_description(&self.state(), &own) {
                self.commit(describe).await;
                sleep(LOOK_EVERY).await;
            }
            // Comparing with the state also corrects earlier findings that were committed late.
            let has_news = |state: &State| {
                self.next_description(state, &own).is_some() || own_warnings(state, &own) != logged
            };
            tokio::select! {
                () = self.until(has_news) => {}
                _ = findings.changed() => {}
            }
        }
    }

    /// The command with what the state has yet to learn about this host.
    fn next_description(&self, state: &State, own: &HostFindings) -> Option<CopyCommand> {
        let me = self.id();
        if state.findings_of(me) != Some(own) {
            return Some(CopyCommand::Describe(me, self.boot, own.clone()));
        }
        let data = state.data_to_report(me)?;
        Some(CopyCommand::Data(DataCommand::List(me, self.boot, data)))
    }

    /// Keeps the code in the state.
    pub(crate) async fn describe_code(&self, mut code: watch::Receiver<HostCode>) -> ! {
        loop {
            let own = code.borrow_and_update().clone();
            tokio::select! {
                () = self.until(|state| self.lacks(state, &own)) => {
                    self.commit_code(own.clone()).await;
                    sleep(LOOK_EVERY).await;
                }
                _ = code.changed() => {}
            }
        }
    }

    /// Commits the code at once.
    pub(crate) async fn commit_code(&self, code: HostCode) {
        if self.lacks(&self.state(), &code) {
            self.commit(CopyCommand::Control(ControlCommand::Code(
                self.raft.id(),
                self.boot,
                code,
            )))
            .await;
        }
    }

    fn lacks(&self, state: &State, code: &HostCode) -> bool {
        state.code_of(self.raft.id()) != Some(code)
    }

    /// Passes a note on to the caller of a deploy.
    pub(crate) async fn note_deploy(&self, number: u32, note: DeployNote) {
        self.commit(CopyCommand::Data(DataCommand::Note(number, self.raft.id(), note))).await;
    }

    pub(crate) fn id(&self) -> NodeId {
        self.raft.id()
    }

    /// Whether this node's release has not passed, while that of another host has.
    pub(crate) fn awaits_trial(&self) -> bool {
        self.state().awaits_trial(self.raft.id())
    }

    /// Whether the copy is to replace one that may have claims.
    pub(crate) fn is_successor(&self, id: CopyId) -> bool {
        let state = self.state();
        state.copies().predecessor(id).is_some() && state.claims().total().is_some()
    }

    /// Says that the copy works, whenever the state has a doubt about this node's code.
    pub(crate) async fn confirm(&self, id: CopyId) -> ! {
        let me = self.raft.id();
        loop {
            self.until(|state| !state.has_passed(me) || state.failure_of(me).is_some()).await;
            self.judge(id, None).await;
            sleep(LOOK_EVERY).await;
        }
    }

    /// Says after each `apolo stop` that the copy has no process.
    pub(crate) async fn confirm_stop(&self, id: CopyId) -> ! {
        loop {
            self.until(|state| {
                state.bot_stop().is_stopped() && !state.bot_stop().ended.contains(&id)
            })
            .await;
            let switches = self.state().bot_stop().switches;
            self.commit(CopyCommand::Control(ControlCommand::Stopped(id, switches))).await;
            sleep(LOOK_EVERY).await;
        }
    }

    /// Commits the result of a trial. Without a lease, a failure is not the code's.
    pub(crate) async fn judge(&self, id: CopyId, failure: Option<String>) {
        if self.lease.holds() {
            self.commit(CopyCommand::Control(ControlCommand::Judge(id, self.boot, failure))).await;
        }
    }

    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.latest.borrow())
    }

    /// Waits until the condition holds.
    pub(crate) async fn until(&self, holds: impl Fn(&State) -> bool) {
        let mut changes = self.raft.cluster_states();
        while !holds(&self.state()) {
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Whether the cluster has given this node a copy.
    pub(crate) fn has_copy(&self) -> bool {
        self.copies().placed.values().any(|copy| copy.node == self.raft.id())
    }

    /// Whether no other node would take this one's copies.
    pub(crate) fn keeps_copies(&self) -> bool {
        self.latest.borrow().keeps_copies(self.raft.id())
    }

    /// Whether this is the cluster's only node.
    pub(crate) fn is_alone(&self) -> bool {
        self.raft.members().borrow().all().count() == 1
    }

    /// The copies of the whole cluster.
    pub(crate) fn copies(&self) -> Arc<Copies> {
        Arc::clone(self.latest.borrow().copies())
    }

    /// Waits until `find` returns something.
    pub(crate) async fn wait_for<T>(&self, find: impl Fn(&Copies) -> Option<T>) -> T {
        let mut changes = self.raft.cluster_states();
        loop {
            let copies = self.copies();
            if let Some(found) = find(&copies) {
                return found;
            }
            while Arc::ptr_eq(&copies, &self.copies()) {
                if changes.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        }
    }

    /// Waits for this node's first copy with a higher id than `after`.
    pub(crate) async fn next_copy(&self, after: CopyId) -> (CopyId, BotCopy) {
        let find = |copies: &Copies| {
            let mut later = copies.placed.range(CopyId(after.0 + 1)..);
            later
                .find(|(_, copy)| copy.node == self.raft.id())
                .map(|(id, copy)| (*id, copy.clone()))
        };
        self.wait_for(find).await
    }

    /// Waits until the node has a lease.
    pub(crate) async fn leased(&self) {
        while !self.lease.holds() {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until the node has lacked its lease for so long that another node may run its copies.
    pub(crate) async fn cut_off(&self) {
        lacks_lease(&self.lease).await;
    }

    /// Proposes a command until its result is known.
    pub(crate) async fn commit(&self, command: CopyCommand) {
        while let Err(error) = self.raft.propose(Command::Copies(command.clone())).await {
            debug!(%error, "a change of the bot's copies is not committed yet");
            sleep(LOOK_EVERY).await;
        }
    }

    /// Begins a deploy of all copies. The error is a sentence for the operator.
    pub(crate) async fn deploy(&self) -> Result<(), String> {
        admin::copies::deploy(&self.raft).await.map(drop)
    }

    /// Announces the node's stop, and waits until other hosts run its copies, or until a message in `hurry`.
    pub(crate) async fn hand_off(&self, hurry: &watch::Sender<()>) {
        let me = self.raft.id();
        let moved = async {
            let mut hurry = hurry.subscribe();
            info!(at_most = ?MOVES_WITHIN, "the bot runs here until it is ready on another node; a second signal ends the wait");
            tokio::select! {
                () = moved_away(&self.raft) => {}
                _ = hurry.changed() => warn!("received a second signal: the bot stops now, and its events wait"),
            }
        };
        if can_move(&self.latest.borrow(), me) {
            tokio::join!(handoff::hand_off(&self.raft, me, self.boot), moved);
        } else if self.has_copy() && self.latest.borrow().keeps_copies(me) {
            // A shard that moves after the bot has stopped would lose the commands that it holds.
            handoff::hand_off(&self.raft, me, self.boot).await;
        }
    }
}

/// The warnings of the status that a host also writes to its log.
fn own_warnings(state: &State, own: &HostFindings) -> Vec<String> {
    let mut warnings = Vec::from_iter(admin::homes::obstacle(state));
    if own.has_launcher {
        warnings.push(admin::findings::LAUNCHER.to_owned());
    }
    warnings
}

/// Waits until the copies of this node, which is drained or stops, have moved and ended.
pub(super) async fn moved_away(raft: &RaftHandle) {
    let mut states = raft.cluster_states();
    let moved = async { drop(states.wait_for(|state| !can_move(state, raft.id())).await) };
    tokio::select! {
        moved = timeout(MOVES_WITHIN, moved) => if moved.is_err() && !has_only_stopping_copies(raft) {
            warn!("the bot has not moved to another node in time; its events wait until it is ready there");
        },
        () = raft.quorum_missed() => {}
        _ = raft.fatal() => {}
    }
}

/// Such copies have moved, and finish their commands.
fn has_only_stopping_copies(raft: &RaftHandle) -> bool {
    let copies = Arc::clone(raft.cluster_states().borrow().copies());
    copies.placed.values().all(|copy| copy.node != raft.id() || copy.is_stopping)
}

/// Ends the copies that could have moved, or have their home here. After its removal, this node could not tell the shards' owners
/// which events they have handled.
pub(super) async fn end_remaining(raft: &RaftHandle, deploys: &OwnDeploys) {
    let latest = || raft.cluster_states().borrow().clone();
    let first = latest();
    let me = raft.id();
    let must_end = can_move(&first, me) || first.is_home(me);
    let own = first.copies().placed.iter().filter(|(_, copy)| copy.node == me && must_end);
    let mut own: Vec<CopyId> = own.map(|(id, _)| *id).collect();
    deploys.make_way(own.clone());
    let ended = async {
        while !own.is_empty() {
            let state = latest();
            let Copies { placed, revision, .. } = &**state.copies();
            own.retain(|id| placed.contains_key(id));
            let running = own.iter().filter(|id| !placed[id].is_stopping);
            let steps: Vec<_> = running.copied().map(CopyStep::Stop).collect();
            if !steps.is_empty() {
                drop(raft.propose(Command::Copies(CopyCommand::Plan(*revision, steps))).await);
            }
            sleep(LOOK_EVERY).await;
        }
    };
    drop(timeout(ENDS_WITHIN, ended).await);
}

fn can_move(state: &State, me: NodeId) -> bool {
    state.copies().placed.values().any(|copy| copy.node == me)
        && !state.keeps_copies(me)
        && !state.bot_stop().is_stopped()
        && has_other_host(state, me)
}

/// Whether another node could run the bot now.
fn has_other_host(state: &State, me: NodeId) -> bool {
    state.staying_hosts().any(|(id, node)| id != me && node.takes_shards())
}

async fn lacks_lease(lease: &OwnLease) {
    let mut since = None;
    loop {
        let fence = lease.fence();
        if !fence.is_down() {
            since = None;
            let _ =
                timeout(lease.left().unwrap_or_else(|| lease.timing().ttl), fence.fallen()).await;
        } else if since.get_or_insert_with(Instant::now).elapsed() < CUT_OFF_AFTER {
            sleep(LOOK_EVERY).await;
        } else {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::lease::{Clock, Timing};

    #[tokio::test(start_paused = true)]
    async fn short_lapses_of_the_lease_do_not_add_up_to_a_cut_off() {
        let began = Instant::now();
        let lease = OwnLease::new(Clock::Simulated(began), Timing::LAN);
        let renewed = lease.clone();
        tokio::spawn(async move {
            for _ in 0..2 {
                sleep(Duration::from_secs(9)).await;
                renewed.grant(renewed.clock().now());
            }
        });

        lacks_lease(&lease).await;

        assert_eq!(began.elapsed().as_secs(), 30);
    }
}
