//! Commits the plan of the bot's copies while this node leads. It runs on every node, with or without a command.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use apolo_base::log::{info, warn};
use apolo_base::model::{BootEpoch, Format, NodeId};
use apolo_base::vital::vital;
use apolo_consensus::lease::OwnLease;
use apolo_consensus::placement::{HostMemory, HostNews, plan_copies};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::copies::{CopyCommand, CopyStep, Home, HomeCommand, StartReason};
use apolo_consensus::state::{Command, Outcome, State};

/// How often to plan while the state stays the same. The plan's deadlines are whole seconds.
const PLAN_EVERY: Duration = Duration::from_millis(250);

/// The pause after a failed proposal.
const RETRY: Duration = Duration::from_millis(100);

/// While a write to the disk has taken this long, no process can get a claim.
const STALLED_FROM: Duration = Duration::from_secs(2);

/// Starts the task, which runs until `stop`. `exchange` tells the other nodes how long the last start took.
pub fn place_bot_copies(
    raft: &RaftHandle,
    lease: &OwnLease,
    memory: HostMemory,
    exchange: impl Fn(Option<Duration>) -> HostNews + Send + 'static,
    stop: &CancellationToken,
) {
    let planning = plan(raft.clone(), lease.clone(), memory, exchange);
    let planning = stop.clone().run_until_cancelled_owned(planning);
    tokio::spawn(vital("the task that places the bot's copies", planning));
}

/// Starts the task of a node without the bot's command, which says so once the bot needs its first home.
pub fn decline_bot_copies(raft: &RaftHandle, boot: BootEpoch, stop: &CancellationToken) {
    let declining = stop.clone().run_until_cancelled_owned(decline(raft.clone(), boot));
    tokio::spawn(vital("the task that declines the bot's copies", declining));
}

async fn decline(raft: RaftHandle, boot: BootEpoch) {
    let is_asked = |state: &State| {
        state.format() >= Format::HOMES
            && state.homes().contains(&Home::New)
            && !state.has_reported(raft.id())
    };
    let mut states = raft.cluster_states();
    while states.wait_for(|state| is_asked(state)).await.is_ok() {
        let command = CopyCommand::Home(HomeCommand::Decline(raft.id(), boot));
        drop(raft.propose(Command::Copies(command)).await);
        sleep(RETRY).await;
    }
}

async fn plan(
    raft: RaftHandle,
    lease: OwnLease,
    mut memory: HostMemory,
    exchange: impl Fn(Option<Duration>) -> HostNews,
) {
    let mut changes = raft.cluster_states();
    drop(changes.wait_for(|state| state.copies().revision > 0).await);
    let began = Instant::now();
    let mut had_host = true;
    while !matches!(timeout_at(raft.beat().next(PLAN_EVERY), changes.changed()).await, Ok(Err(_))) {
        let state = changes.borrow().clone();
        if !lease.holds() || raft.write_under_way().is_some_and(|duration| duration >= STALLED_FROM)
        {
            memory.excuse(began.elapsed());
        }
        memory.hear(exchange(memory.last_start()));
        memory.observe(&state, raft.members().borrow().all(), began.elapsed());
        if !raft.is_leader() {
            continue;
        }
        let has_host = !are_all_hosts_lost(&state);
        if std::mem::replace(&mut had_host, has_host) && !has_host {
            warn!("the bot does not run, because all nodes that have its command are lost");
        }
        let steps = plan_copies(&state, &memory);
        if steps.is_empty() {
            continue;
        }
        let plan = CopyCommand::Plan(state.copies().revision, steps.clone());
        if matches!(raft.propose(Command::Copies(plan)).await, Ok(Outcome::Applied)) {
            steps.into_iter().for_each(|step| log(&state, step));
        } else {
            sleep(RETRY).await;
        }
    }
}

fn are_all_hosts_lost(state: &State) -> bool {
    let nodes = || state.nodes().keys().copied();
    nodes().any(|id| state.offer_of(id).is_some()) && !nodes().any(|id| state.is_host(id))
}

fn log(state: &State, step: CopyStep) {
    let name = |node: NodeId| state.nodes().get(&node).map(|node| node.name.as_str());
    match step {
        CopyStep::Start(node, bot_shard, reason) => {
            let mut others = state.copies().placed.values().filter(|copy| !copy.is_stopping);
            let late =
                others.find(|copy| copy.bot_shard == bot_shard && reason == StartReason::Missing);
            let bot_shard = bot_shard.map(|bot_shard| bot_shard.to_string());
            if let Some(late) = late {
                warn!(
                    on = name(late.node),
                    bot_shard, "a copy of the bot is not ready in time, so another node tries too"
                );
            }
            info!(on = name(node), bot_shard, ?reason, "a copy of the bot is started");
        }
        CopyStep::Stop(id) | CopyStep::Fail(id) => {
            let copy = &state.copies().placed[&id];
            let bot_shard = copy.bot_shard.map(|bot_shard| bot_shard.to_string());
            let failed_starts = copy.report.ends_since_ready;
            info!(on = name(copy.node), bot_shard, failed_starts, "a copy of the bot is stopped");
        }
        CopyStep::Resize(total) => {
            let copies = total.map_or(1, |total| total.get());
            info!(copies, "the nodes agree on another --bot-shards");
        }
        CopyStep::Forget(_) => {}
    }
}
