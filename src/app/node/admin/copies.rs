//! Shows the copies of the bot, and begins their deploy.

use std::collections::BTreeSet;

use metrics::gauge;

use super::changes::{name_of, no_outcome};
use super::deploys::in_words;
use super::findings::FileNames;
use apolo_base::config::Config;
use apolo_base::model::{Format, NodeId, ShardTotal, whole_millis};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::copies::{BotCopy, ControlCommand, CopyCommand, CopyId, Home};
use apolo_consensus::state::{Command, Outcome, State, claims::ClaimStatus};
use apolo_ports::api::{ChangeResult, CopiesView, CopyRow, CopyStatus};

const NO_HOST: &str = "no node runs the bot: start the nodes with the bot's command after --";

/// This node's settings for the bot. The state may not have them yet.
#[derive(Clone, Debug)]
pub(in crate::app::node) struct OwnHost {
    id: NodeId,
    release: Option<String>,
    hold_commands_ms: Option<u64>,
    stop_delay_ms: Option<u64>,
    stop_timeout_ms: u64,
}

impl OwnHost {
    pub(in crate::app::node) fn new(id: NodeId, config: &Config) -> Self {
        Self {
            id,
            release: if config.runs_bot { config.bot_release.clone() } else { None },
            hold_commands_ms: config.hold_commands.map(whole_millis),
            stop_delay_ms: config.stop_delay.map(whole_millis),
            stop_timeout_ms: whole_millis(config.stop_timeout),
        }
    }
}

/// `None` unless a node has been started with the bot's command.
pub(super) fn view(state: &State, own: &OwnHost) -> Option<CopiesView> {
    state.nodes().keys().find_map(|id| state.offer_of(*id))?;
    let copies = state.copies();
    let homes = state.homes();
    let row = |(id, copy): (&CopyId, &BotCopy)| CopyRow {
        bot_shard: copy.bot_shard.map(|bot_shard| bot_shard.index),
        node: state
            .nodes()
            .get(&copy.node)
            .map_or_else(|| copy.node.to_string(), |node| node.name.clone()),
        is_home: homes.get(copy.bot_shard.map_or(0, |own| own.index as usize))
            == Some(&Home::On(copy.node)),
        status: status(state, copy),
        silent: false,
        restarts: copy.report.restarts,
        bot_restarts: copy.report.restarts,
        last_end: copy.report.last_end.clone(),
        crashed_ms_ago: None,
        outdated: copies.is_outdated(copy),
        usage: None,
        failed_pid: state.code_of(copy.node).and_then(|code| code.failed_process),
        stopped: state.bot_stop().ended.contains(id),
        release: state.release_of(copy.node).map(str::to_owned),
    };
    let mut rows: Vec<_> = copies.placed.iter().map(row).collect();
    rows.sort_by_key(|row| row.bot_shard);
    let ready = copies.placed.values().filter(|copy| status(state, copy) == CopyStatus::Ready);
    let ready: BTreeSet<_> = ready.map(|copy| copy.bot_shard).collect();
    let mut hosts: Vec<_> =
        state.staying_hosts().map(|(id, host)| (host.name.clone(), id)).collect();
    hosts.sort_unstable();
    let differs =
        |id| state.offer_of(id).is_some_and(|offer| offer.bot_shards != copies.bot_shards);
    let notes = state.deploy_notes().iter();
    let notes = notes.map(|(node, note)| in_words(note, &name_of(state, *node)));
    let mut view = CopiesView {
        wanted: copies.bot_shards.map_or(1, ShardTotal::get),
        ready: copies.wanted().map(|bot_shard| u32::from(ready.contains(&bot_shard))).sum(),
        differing: hosts
            .iter()
            .filter(|(_, id)| differs(*id))
            .map(|(name, _)| name.clone())
            .collect(),
        hosts: hosts.into_iter().map(|(name, _)| name).collect(),
        rows,
        deploy: copies.deploy,
        deploy_failure: copies.deploy_failure.clone(),
        switches: state.bot_stop().switches,
        warnings: super::findings::warnings(state),
        code_differences: Vec::new(),
        stay: super::homes::stay_note(state),
        awaited_node: super::homes::awaited_node(state),
        start_obstacle: super::homes::obstacle(state),
        deploy_notes: notes.collect(),
        token_changed_on: Vec::new(),
        last_away_ms: None,
        back_for_ms: None,
        last_error: None,
        crash_loop: None,
        stopped: state.bot_stop().is_stopped(),
        hold_commands_ms: own.hold_commands_ms,
        stop_delay_ms: own.stop_delay_ms,
        stop_timeout_ms: Some(own.stop_timeout_ms),
        update_obstacle: own
            .release
            .as_ref()
            .and_then(|release| super::findings::of_release(state, own.id, release)),
    };
    view.warn_of_other_code(super::findings::differing_code(state, FileNames::Hidden));
    view.warn_of_other_code(super::shipping::note(state));
    Some(view)
}

fn status(state: &State, copy: &BotCopy) -> CopyStatus {
    if !state.is_host(copy.node) {
        CopyStatus::Lost
    } else if copy.is_stopping || state.bot_stop().is_stopped() {
        CopyStatus::Stopping
    } else if state.is_serving(copy) && is_connected(state, copy) {
        CopyStatus::Ready
    } else if copy.report.ends_since_ready > 0 {
        CopyStatus::Crashed
    } else {
        CopyStatus::Starting
    }
}

/// A report is later than the claims, and a lost node's last one stays.
fn is_connected(state: &State, copy: &BotCopy) -> bool {
    let connected = state.claims().granted().filter(|claim| claim.status == ClaimStatus::Connected);
    let waiting =
        state.claims().waiting().iter().map(|waiter| (waiter.node, waiter.process.bot_shard));
    let mut all = connected.map(|claim| (claim.node, claim.process.bot_shard)).chain(waiting);
    all.any(|(node, bot_shard)| node == copy.node && copy.overlaps(Some(bot_shard)))
}

pub(super) fn publish(copies: &CopiesView) {
    gauge!("apolo_bot_copies_missing").set(copies.wanted - copies.ready);
    gauge!("apolo_bot_stopped").set(u8::from(copies.stopped));
    gauge!("apolo_bot_warnings").set(copies.warnings.len() as f64);
    if let Some(ms) = copies.last_away_ms {
        gauge!("apolo_bot_last_away_seconds").set(ms as f64 / 1_000.0);
    }
    copies.rows.iter().for_each(publish_copy);
    for status in CopyStatus::ALL {
        let count = copies.rows.iter().filter(|row| row.status == status).count();
        gauge!("apolo_bot_copies", "status" => status.as_str()).set(count as f64);
    }
}

fn publish_copy(row: &CopyRow) {
    let labels = [
        ("bot_shard", row.bot_shard.unwrap_or_default().to_string()),
        ("peer", row.node.clone()),
        ("release", row.release.clone().unwrap_or_default()),
    ];
    gauge!("apolo_bot_copy_restarts", &labels).set(row.restarts);
    let Some(usage) = &row.usage else { return };
    gauge!("apolo_bot_copy_uptime_seconds", &labels).set(usage.uptime_ms as f64 / 1_000.0);
    if let Some((bytes, ms)) = usage.memory_bytes.zip(usage.processor_ms) {
        gauge!("apolo_bot_copy_memory_bytes", &labels).set(bytes as f64);
        gauge!("apolo_bot_copy_processor_seconds", &labels).set(ms as f64 / 1_000.0);
    }
}

/// Begins a deploy, in place of one that is under way. The hosts then take their turns, even if this node is lost.
pub(in crate::app::node) async fn deploy(raft: &RaftHandle) -> Result<ChangeResult, String> {
    let state = raft.states().borrow().without_user();
    make_way_for_deploy(raft, &state).await?;
    let number = state.copies().deploy + 1;
    match raft.propose(Command::Copies(CopyCommand::Deploy(number))).await {
        Ok(Outcome::Applied) => Ok(ChangeResult { done: format!("deploy {number} has begun") }),
        Ok(_) => {
            Err("another deploy is under way; `apolo status` shows how far it has come".to_owned())
        }
        Err(error) => Err(no_outcome(&error)),
    }
}

/// Ends the warnings about failed deploys, and keeps the processes that run. The folders have their code again.
pub(super) async fn keep_processes(raft: &RaftHandle) -> Result<ChangeResult, String> {
    let state = raft.states().borrow().without_user();
    if state.format() < Format::HOMES {
        return Err("this needs data format 14; `apolo status` says what is missing".to_owned());
    }
    let keep = ControlCommand::Keep(state.copies().deploy + 1);
    match raft.propose(Command::Copies(CopyCommand::Control(keep))).await {
        Ok(Outcome::Applied) => Ok(ChangeResult { done: "the bot keeps its processes".to_owned() }),
        Ok(_) => Err("a deploy is under way; `apolo status` shows how far it has come".to_owned()),
        Err(error) => Err(no_outcome(&error)),
    }
}

/// Ends a deploy of the whole bot that is under way. Fails if no deploy can begin.
pub(super) async fn make_way_for_deploy(raft: &RaftHandle, state: &State) -> Result<(), String> {
    if state.staying_hosts().next().is_none() {
        return Err(NO_HOST.to_owned());
    }
    if state.bot_stop().is_stopped() {
        return Err("the bot is stopped: `apolo start` starts it with the new code".to_owned());
    }
    let last = state.copies().deploy;
    if let Some(copy) = state.copies().deploying() {
        let failure = Some("a newer deploy has replaced it".to_owned());
        let end = Command::Copies(CopyCommand::Deployed { copy, number: last, failure });
        raft.propose(end).await.map_err(|error| no_outcome(&error))?;
    }
    Ok(())
}

/// Stops the bot, or starts it again. The hosts follow.
pub(super) async fn switch(raft: &RaftHandle, is_stopped: bool) -> Result<ChangeResult, String> {
    let state = raft.states().borrow().without_user();
    if is_stopped && state.nodes().keys().all(|id| state.offer_of(*id).is_none()) {
        return Err(NO_HOST.to_owned());
    }
    // A repeated switch is committed too, because this node's state may be old.
    let is_change = state.bot_stop().is_stopped() != is_stopped;
    let switch = ControlCommand::Switch(state.bot_stop().switches + u32::from(is_change));
    let done = match (is_stopped, is_change) {
        (true, _) => "stopping the bot",
        (false, true) => "starting the bot",
        (false, false) => "the bot was not stopped",
    };
    match raft.propose(Command::Copies(CopyCommand::Control(switch))).await {
        Ok(Outcome::Applied) => Ok(ChangeResult { done: done.to_owned() }),
        Ok(_) => Err("the bot was stopped or started at the same time: try again".to_owned()),
        Err(error) => Err(no_outcome(&error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::state::copies::{CopyReport, fixtures::Hosts};

    const OWN: OwnHost = OwnHost {
        id: NodeId(1),
        release: None,
        hold_commands_ms: None,
        stop_delay_ms: None,
        stop_timeout_ms: 0,
    };

    #[test]
    fn a_copy_without_its_connection_or_its_node_is_not_ready_whatever_it_has_reported() {
        let mut hosts = Hosts::new(0, false);
        let id = hosts.start_on(1)[0];
        hosts.change(CopyCommand::Report(
            id,
            CopyReport { is_ready: true, ..CopyReport::default() },
        ));
        assert_eq!(view(&hosts.0, &OWN).unwrap().ready, 0);
        hosts.identify(NodeId(1), apolo_base::model::BotShard::ONLY);
        assert_eq!(view(&hosts.0, &OWN).unwrap().ready, 1);

        hosts.lose(1);

        let view = view(&hosts.0, &OWN).unwrap();
        assert_eq!((view.ready, view.rows[0].status), (0, CopyStatus::Lost));
        assert_eq!(view.hosts, ["node-2", "node-3"]);
    }
}
