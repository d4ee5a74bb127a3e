//! Puts into words what the cluster knows about the bot's data files, and carries out `apolo start --on`.

use super::{
    changes::{find, name_of, no_outcome},
    findings::FileNames,
};
use crate::app::node::copies::has_other_host;
use apolo_base::model::{Format, NodeId};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::copies::{
    CopyCommand, DataCommand, DataKind, DeployNote, StartReason, StopFirstCause,
};
use apolo_consensus::state::{Command, Outcome, State};
use apolo_ports::api::{ChangeResult, CopiesView};

/// How many files a sentence names.
const NAMED_MAX: usize = 3;

const HOW_TO_MOVE: &str = "run `apolo stop`, copy the data, and run `apolo start --on NODE`";

/// Sets the notes about the bot's data and the last deploy.
pub(super) fn add_notes(copies: &mut CopiesView, state: &State, names: FileNames) {
    copies.stay = None;
    copies.deploy_notes.clear();
    copies.deploy_warnings.clear();
    // A bot without another machine has no failover to lose.
    if let Some(home) = home(state)
        && state.nodes().len() > 1
        && !state.is_waited_for(home)
    {
        copies.stay = Some(format!(
            "the bot stays on {} because of {}. If it no longer uses the file, rename it; if the file does not \
             matter, set --bot-moves always --deploy start-first",
            name_of(state, home),
            files_on(state, home, names)
        ));
    }
    for (node, note) in state.deploy_notes() {
        let node = name_of(state, *node);
        put_into_words(note, &node, names, &mut copies.deploy_notes, &mut copies.deploy_warnings);
    }
}

/// Adds a note of a deploy on this node to the notes or to the warnings.
pub(super) fn put_into_words(
    note: &DeployNote,
    node: &str,
    names: FileNames,
    notes: &mut Vec<String>,
    warnings: &mut Vec<String>,
) {
    match note {
        DeployNote::StopsFirst(cause) => notes.push(format!(
            "the old process on {node} is stopped first, because {}",
            cause_in_words(cause, names)
        )),
        DeployNote::AwaitsCommands { delay_ms } => notes.push(format!(
            "each old process on {node} has {} s to finish its commands, because of --stop-delay",
            delay_ms / 1_000
        )),
        DeployNote::MayLoseChanges(file) => warnings.push(format!(
            "both processes of the last deploy on {node} have used {}, so changes may be lost; later deploys \
             stop the old process first",
            names.of(file)
        )),
    }
}

fn cause_in_words(cause: &StopFirstCause, names: FileNames) -> String {
    match cause {
        StopFirstCause::Setting => "of --deploy stop-first".to_owned(),
        StopFirstCause::File(file) => format!("it holds {} in memory", names.of(file)),
        StopFirstCause::Port(port) => format!("it holds port {port}"),
        StopFirstCause::Unconnected => "it has never connected to the node's gateway".to_owned(),
        StopFirstCause::Hang => "it hangs".to_owned(),
    }
}

/// The name of the node with the bot's data, while the bot waits for it.
pub(in crate::app::node) fn awaited_node(state: &State) -> Option<String> {
    let home = home(state)?;
    state.is_waited_for(home).then(|| name_of(state, home))
}

/// The warning while the bot waits for the node with its data.
pub(super) fn waiting(state: &State, node: NodeId, names: FileNames) -> String {
    format!(
        "the bot waits for {}, because its data is there, in {}: start that node with the bot's command, or run \
         `apolo start --on NODE` to start the bot elsewhere without that data",
        name_of(state, node),
        files_on(state, node, names)
    )
}

/// The warnings about nodes that have data of the bot, although it runs elsewhere.
pub(super) fn split(state: &State, names: FileNames) -> Vec<String> {
    let placed = &state.copies().placed;
    let Some(used) = placed.values().find(|copy| !copy.is_stopping).map(|copy| copy.node) else {
        return Vec::new();
    };
    let runs_on = name_of(state, used);
    let own = if has_data(state, used) {
        format!(", with {}", files_on(state, used, names))
    } else {
        String::new()
    };
    let mut warnings = Vec::new();
    for (&id, node) in state.nodes() {
        if has_data(state, id) && placed.values().all(|copy| copy.node != id) {
            warnings.push(format!(
                "the bot runs on {runs_on}{own}, but has also saved {files} on {other}: if it needs that data, run \
                 `apolo stop`, put the right data on one machine, and run `apolo start --on NODE`; otherwise rename \
                 the file on {other}",
                files = files_on(state, id, names),
                other = node.name,
            ));
        }
    }
    warnings
}

/// Whether a plain `apolo start` may choose another node, although the owner has set `--bot-moves never`. The bot's node may
/// be drained or not have the setting yet, and the cluster forgets such a node when it is lost and returns.
pub(in crate::app::node) fn start_may_move(state: &State) -> bool {
    let copies = state.copies();
    let mut findings = state.nodes().keys().filter_map(|node| state.findings_of(*node));
    let should_stay = findings.any(|findings| findings.keeps_copies);
    let placed: Vec<_> = copies.placed.values().collect();
    let stays = match placed[..] {
        [only] if only.reason == StartReason::Missing => state.keeps_copies(only.node),
        // A start goes on with a move that has begun, unless data calls it off. And after a move, the files may still be
        // on the former node.
        _ => home(state).is_some(),
    };
    let has_choice = state.nodes().len() > 1 && copies.wanted().count() == 1;
    should_stay && !stays && has_choice
}

/// What a drain of this node means for the bot, as the end of a sentence. The error refuses the drain.
pub(super) fn after_drain(state: &State, node: NodeId) -> Result<String, String> {
    let has_copy = state.copies().placed.values().any(|copy| copy.node == node);
    if state.stays_with_data(node) {
        let files = files_on(state, node, FileNames::Shown);
        return Ok(format!("; the bot stays there because of {files}: to move it, {HOW_TO_MOVE}"));
    }
    match state.findings_of(node) {
        Some(findings) if has_copy && findings.keeps_copies => match &findings.data_file {
            Some(file) => Err(format!(
                "{} is not drained, because the bot would leave its data in {file}: stop the node instead, or first \
                 update all nodes, so that the cluster has data format 13",
                name_of(state, node)
            )),
            None if state.bot_stop().is_stopped() => Ok(format!(
                "; a start may now move the bot without its files: {}",
                how_to_keep_files(state, node)
            )),
            None if has_other_host(state, node) => {
                Ok("; the bot moves too, and its files stay behind".to_owned())
            }
            None => Ok("; the bot stays there until another node can run it, and then moves without its files".to_owned()),
        },
        _ => Ok(String::new()),
    }
}

/// The cluster has seen no data, so only the owner knows where it is. The copy here may be a successor that never ran.
fn how_to_keep_files(state: &State, drained: NodeId) -> String {
    if state.copies().wanted().count() > 1 {
        return "first undrain each node that has its data; but a move that has begun goes on"
            .to_owned();
    }
    let name = name_of(state, drained);
    format!("if its data is on {name}, later run `apolo undrain {name} && apolo start --on {name}`")
}

/// What the removal of this node means for the bot, as the end of a sentence.
pub(in crate::app::node) fn after_removal(state: &State, node: NodeId) -> String {
    if !state.stays_with_data(node) {
        return String::new();
    }
    let files = files_on(state, node, FileNames::Shown);
    format!("; the bot moves to another node without its data, which stays behind in {files}")
}

/// The warning for a recovery that keeps only this node, if the bot's data is on another one.
pub(in crate::app::node) fn after_recovery(state: &State, survivor: NodeId) -> Option<String> {
    let home = home(state).filter(|home| *home != survivor)?;
    Some(format!(
        "the bot's data is on {}, in {}: copy it to this machine before you start this node, or start the node without \
         the bot's command",
        name_of(state, home),
        files_on(state, home, FileNames::Shown)
    ))
}

/// Starts a bot that is stopped, or whose machine is lost, on this node.
pub(super) async fn start_on(raft: &RaftHandle, node: &str) -> Result<ChangeResult, String> {
    let state = raft.states().borrow().without_user();
    let (to, _) = find(&state, node)?;
    let done = plan_start(&state, to)?;
    if state.running_host() == Some(to) {
        return Ok(ChangeResult { done });
    }
    let command = DataCommand::StartOn(to, state.handover() + 1);
    match raft.propose(Command::Copies(CopyCommand::Data(command))).await {
        Ok(Outcome::Applied) => Ok(ChangeResult { done }),
        Ok(_) => Err("the bot or its machine has started at the same time: see `apolo status`, and try again".to_owned()),
        Err(error) => Err(no_outcome(&error)),
    }
}

/// What `apolo start --on` will do, or why it can't.
fn plan_start(state: &State, to: NodeId) -> Result<String, String> {
    let name = name_of(state, to);
    if state.format() < Format::BOT_DATA {
        return Err("--on needs data format 13, to which the cluster changes 15 s after its last node is updated: try again then, or see `apolo status`".to_owned());
    }
    if state.copies().wanted().count() > 1 {
        return Err("--on can't choose one node for several --bot-shards".to_owned());
    }
    if state.staying_hosts().all(|(id, _)| id != to) {
        return Err(format!(
            "{name} can't run the bot: it is lost, stops, or lacks the bot's command"
        ));
    }
    if !state.nodes()[&to].takes_shards() && !state.stays_with_data(to) {
        return Err(format!(
            "{name} is drained, so the bot might move on without its files: first run `apolo undrain {name}`"
        ));
    }
    match state.running_host() {
        Some(host) if state.bot_stop().is_stopped() => {
            let host = name_of(state, host);
            return Err(format!(
                "the bot has not ended on {host} yet: run `apolo stop`, which waits for that"
            ));
        }
        Some(host) if host == to && state.copies().placed.len() == 1 => {
            return Ok(format!("the bot already runs on {name}"));
        }
        Some(host) => {
            return Err(format!("the bot runs on {}: {HOW_TO_MOVE}", name_of(state, host)));
        }
        None => {}
    }
    let mut done = format!("starting the bot on {name}, with the files that it finds there");
    for (id, copy) in &state.copies().placed {
        if !state.bot_stop().ended.contains(id) {
            done += &format!(
                "\n{} can't be reached: the old process may run there until that node returns, which ends it",
                name_of(state, copy.node)
            );
        }
    }
    Ok(done)
}

/// The node on which the bot stays with its data.
fn home(state: &State) -> Option<NodeId> {
    state.nodes().keys().copied().find(|node| state.stays_with_data(*node))
}

fn has_data(state: &State, node: NodeId) -> bool {
    state.data_of(node).is_some_and(|data| data.stays)
}

/// The files with which a copy on this node would stay.
fn files_on(state: &State, node: NodeId, names: FileNames) -> String {
    let all = state.data_of(node).into_iter().flat_map(|data| &data.files);
    let paths: Vec<_> =
        all.filter(|file| file.kind != DataKind::Written).map(|file| file.path.as_str()).collect();
    match names {
        FileNames::Hidden => "a file".to_owned(),
        FileNames::Shown if paths.len() > NAMED_MAX => {
            format!("{} and more", paths[..NAMED_MAX].join(", "))
        }
        FileNames::Shown => paths.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::state::copies::{ControlCommand, CopyStep, HostFindings, fixtures::Hosts};

    /// The bot runs on node 1, and holds `coins.json` there.
    fn with_data() -> Hosts {
        let mut hosts = Hosts::new(0, false);
        hosts.start_on(1);
        hosts.hold_file(1, "coins.json", true);
        hosts
    }

    fn notes(hosts: &Hosts, names: FileNames) -> CopiesView {
        let mut copies = CopiesView::default();
        add_notes(&mut copies, &hosts.0, names);
        copies
    }

    #[test]
    fn a_note_names_the_file_only_to_a_caller_who_may_see_it() {
        let hosts = with_data();

        let [shown, hidden] =
            [FileNames::Shown, FileNames::Hidden].map(|names| notes(&hosts, names).stay.unwrap());

        assert!(shown.starts_with("the bot stays on node-1 because of coins.json."), "{shown}");
        assert!(hidden.starts_with("the bot stays on node-1 because of a file."), "{hidden}");
    }

    #[test]
    fn data_on_a_second_machine_is_a_warning_that_names_both() {
        let mut hosts = with_data();
        assert_eq!(split(&hosts.0, FileNames::Shown), [""; 0]);

        hosts.hold_file(3, "bans.json", true);

        let warning = split(&hosts.0, FileNames::Shown).concat();
        let expected =
            "the bot runs on node-1, with coins.json, but has also saved bans.json on node-3:";
        assert!(warning.starts_with(expected), "{warning}");
    }

    #[test]
    fn a_drain_says_what_becomes_of_the_bot_and_is_refused_in_an_older_format() {
        let drain = |data_file: Option<&str>| {
            let mut hosts = Hosts::new(0, false);
            hosts.start_on(1);
            let data_file = data_file.map(str::to_owned);
            hosts.describe(1, HostFindings { keeps_copies: true, data_file, ..Default::default() });
            after_drain(&hosts.0, NodeId(1))
        };

        assert!(
            after_drain(&with_data().0, NodeId(1))
                .unwrap()
                .contains("stays there because of coins.json")
        );
        assert_eq!(after_drain(&with_data().0, NodeId(2)).unwrap(), "");
        assert!(drain(None).unwrap().contains("its files stay behind"));
        assert!(
            drain(Some("coins.json")).unwrap_err().contains("would leave its data in coins.json")
        );
    }

    #[test]
    fn a_drain_promises_no_move_while_no_other_node_can_run_the_bot() {
        // A node that has started again no longer offers to run the bot.
        let lacks_command = |hosts: &mut Hosts, node| hosts.boot(node);
        let is_drained = |hosts: &mut Hosts, node| {
            hosts.apply(Command::DrainNode { node: NodeId(node), wanted: true });
        };
        for rule_out in [lacks_command, is_drained, Hosts::lose] {
            let mut hosts = Hosts::new(0, false);
            hosts.start_on(1);
            hosts.describe(1, HostFindings { keeps_copies: true, ..Default::default() });

            rule_out(&mut hosts, 2);
            rule_out(&mut hosts, 3);

            assert_eq!(
                after_drain(&hosts.0, NodeId(1)).unwrap(),
                "; the bot stays there until another node can run it, and then moves without its files"
            );
        }
    }

    #[test]
    fn a_start_may_move_the_bot_against_the_setting_unless_its_node_keeps_it() {
        let never = || HostFindings { keeps_copies: true, ..Default::default() };
        let mut hosts = Hosts::new(0, false);
        assert!(!start_may_move(&hosts.0), "no node has the setting");

        hosts.describe(1, never());
        assert!(start_may_move(&hosts.0), "the bot has no place");

        hosts.start_on(2);
        assert!(start_may_move(&hosts.0), "its node lacks the setting");

        hosts.describe(2, never());
        assert!(!start_may_move(&hosts.0));

        hosts.apply(Command::DrainNode { node: NodeId(2), wanted: true });
        assert!(start_may_move(&hosts.0), "its node is drained");
    }

    #[test]
    fn a_start_may_move_a_bot_that_was_stopped_during_its_move() {
        let mut hosts = Hosts::new(0, false);
        for node in [1, 2] {
            hosts.describe(node, HostFindings { keeps_copies: true, ..Default::default() });
        }
        hosts.start_on(1);
        assert!(!start_may_move(&hosts.0));

        hosts.start_on(2);

        assert!(start_may_move(&hosts.0));
    }

    #[test]
    fn a_start_may_move_the_bot_from_its_files_when_only_a_successor_is_left() {
        let mut hosts = Hosts::new(0, false);
        hosts.describe(2, HostFindings { keeps_copies: true, ..Default::default() });
        hosts.start_on(1);
        let successor = CopyStep::Start(NodeId(2), None, StartReason::Drain);
        hosts.change(CopyCommand::Plan(hosts.0.copies().revision, vec![successor]));

        hosts.boot(1);
        hosts.offer(1, 0, false);

        assert_eq!(hosts.0.copies().placed.len(), 1, "the old copy is forgotten");
        assert!(start_may_move(&hosts.0));
    }

    #[test]
    fn a_drain_says_how_to_keep_a_stopped_bot_with_its_data() {
        let for_one =
            "if its data is on node-1, later run `apolo undrain node-1 && apolo start --on node-1`";
        let for_two =
            "first undrain each node that has its data; but a move that has begun goes on";
        for (bot_shards, advice) in [(0, for_one), (2, for_two)] {
            let mut hosts = Hosts::new(bot_shards, false);
            hosts.apply(Command::RaiseFormat(Format::BOT_DATA));
            hosts.start_on(1);
            hosts.describe(1, HostFindings { keeps_copies: true, ..Default::default() });

            hosts.change(CopyCommand::Control(ControlCommand::Switch(1)));

            let said = after_drain(&hosts.0, NodeId(1)).unwrap();
            assert!(said.ends_with(advice), "{said}");
        }
    }

    #[test]
    fn an_older_format_also_refuses_to_drain_a_successors_node_that_has_data() {
        let mut hosts = Hosts::new(0, false);
        hosts.start_on(1);
        hosts.start_on(2);
        let data_file = Some("coins.json".to_owned());

        hosts.describe(2, HostFindings { keeps_copies: true, data_file, ..Default::default() });

        assert!(after_drain(&hosts.0, NodeId(2)).unwrap_err().contains("coins.json"));
    }

    #[test]
    fn a_start_on_the_bots_own_drained_node_succeeds_only_if_data_keeps_it_there() {
        let start_when_drained = |mut hosts: Hosts| {
            hosts.apply(Command::RaiseFormat(Format::BOT_DATA));
            hosts.apply(Command::DrainNode { node: NodeId(1), wanted: true });
            plan_start(&hosts.0, NodeId(1))
        };
        let mut without_data = Hosts::new(0, false);
        without_data.start_on(1);

        assert!(start_when_drained(without_data).unwrap_err().contains("is drained"));
        assert_eq!(start_when_drained(with_data()).unwrap(), "the bot already runs on node-1");
    }

    #[test]
    fn a_start_on_a_drained_node_is_refused() {
        let mut hosts = Hosts::new(0, false);
        hosts.apply(Command::RaiseFormat(Format::BOT_DATA));
        assert!(plan_start(&hosts.0, NodeId(2)).is_ok());

        hosts.apply(Command::DrainNode { node: NodeId(2), wanted: true });

        assert!(plan_start(&hosts.0, NodeId(2)).unwrap_err().contains("`apolo undrain node-2`"));
    }

    #[test]
    fn a_recovery_on_another_node_names_the_files_that_stay_behind() {
        let state = with_data().0;

        assert_eq!(after_recovery(&state, NodeId(1)), None);
        assert!(after_recovery(&state, NodeId(2)).unwrap().contains("on node-1, in coins.json"));
    }

    #[test]
    fn a_start_on_another_node_needs_a_stop_or_a_lost_machine() {
        let mut hosts = with_data();
        assert!(plan_start(&hosts.0, NodeId(2)).unwrap_err().contains("run `apolo stop`"));
        hosts.change(CopyCommand::Control(ControlCommand::Switch(1)));
        assert!(plan_start(&hosts.0, NodeId(2)).unwrap_err().contains("has not ended on node-1"));

        hosts.lose(1);

        assert!(plan_start(&hosts.0, NodeId(1)).unwrap_err().contains("it is lost"));
        assert!(plan_start(&hosts.0, NodeId(2)).unwrap().contains("the old process may run there"));
    }
}
