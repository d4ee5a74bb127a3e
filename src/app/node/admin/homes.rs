//! Puts the homes of the bot's copies into words, and carries out `apolo start --on`.

use std::collections::BTreeSet;

use super::changes::{find, name_of, no_outcome};
use apolo_base::model::{BotShard, Format, NodeId};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::copies::{CopyCommand, DataCommand, Home, HomeWait};
use apolo_consensus::state::{Command, Outcome, State};
use apolo_ports::api::ChangeResult;

/// The note about a bot that stays. A bot without another machine has no failover to lose.
pub(super) fn stay_note(state: &State) -> Option<String> {
    let names = names_of(state, home_nodes(state));
    if names.is_empty() || state.nodes().len() == 1 || !state.home_waits().is_empty() {
        return None;
    }
    Some(format!(
        "the bot stays on {names}, and waits while its machine is away; if it keeps nothing there, set \
         --bot-moves always on all nodes"
    ))
}

/// The name of a home that is away.
pub(in crate::app::node) fn awaited_node(state: &State) -> Option<String> {
    state.home_waits().into_iter().find_map(|(_, wait)| match wait {
        HomeWait::Away(node) => Some(name_of(state, node)),
        _ => None,
    })
}

/// Why a copy will not start until the owner acts.
pub(in crate::app::node) fn obstacle(state: &State) -> Option<String> {
    let mut waits = state.home_waits().into_iter();
    let (bot_shard, wait) =
        waits.find(|(_, wait)| !matches!(wait, HomeWait::Away(_) | HomeWait::Reports))?;
    Some(in_words(state, bot_shard, &wait))
}

/// One warning for each reason why copies wait.
pub(super) fn warnings(state: &State) -> Vec<String> {
    let mut told = Vec::new();
    let mut warnings = Vec::new();
    for (bot_shard, wait) in state.home_waits() {
        if !told.contains(&wait) {
            warnings.push(in_words(state, bot_shard, &wait));
            told.push(wait);
        }
    }
    warnings
}

fn in_words(state: &State, bot_shard: Option<BotShard>, wait: &HomeWait) -> String {
    let copy = copy_name(state, bot_shard);
    let start = match bot_shard {
        Some(BotShard { index, .. }) if has_several(state) => {
            format!("`apolo start --on NODE --bot-shard {index}`")
        }
        _ => "`apolo start --on NODE`".to_owned(),
    };
    let ways_on = format!(
        "run {start} with the node that has its data, or, if it keeps nothing on its machine, set \
         --bot-moves always on all nodes"
    );
    match wait {
        HomeWait::Away(node) => format!(
            "{copy} waits for its home, {}: start that node with the bot's command, or run {start} to start it \
             elsewhere without its data",
            name_of(state, *node)
        ),
        HomeWait::Drained(node) => {
            let name = name_of(state, *node);
            format!(
                "{copy} waits, because its home is drained: unless that node is leaving, run `apolo undrain {name}`"
            )
        }
        HomeWait::Reports => format!(
            "the bot has no home yet, and waits until all --expect nodes have started; to start it sooner, {ways_on}"
        ),
        HomeWait::Choice => format!(
            "the bot has no home yet, and several nodes have its command ({}): {ways_on}",
            names_of(state, state.nodes_with_command())
        ),
        HomeWait::Cleared => {
            format!("{copy} has no home, because its node was removed or is not known: {ways_on}")
        }
        HomeWait::Forgotten(name) => format!(
            "{copy} has its home on {name}, which a recovery has left out: let that machine join again, or {ways_on}"
        ),
    }
}

/// What a drain of this node means for the bot, as the end of a sentence.
pub(super) fn after_drain(state: &State, node: NodeId) -> &'static str {
    if state.is_home(node) {
        "; the bot stays there, on its home: to move it, run `apolo stop`, copy its data, and run `apolo start --on NODE`"
    } else {
        ""
    }
}

/// What the removal of this node means for the bot, as the end of a sentence.
pub(in crate::app::node) fn after_removal(state: &State, node: NodeId) -> &'static str {
    if state.is_home(node) {
        "; the bot loses its home, and waits: copy its data to another node, and run `apolo start --on NODE`"
    } else {
        ""
    }
}

/// The warning for a recovery that keeps only this node, if the bot has its home on another one.
pub(in crate::app::node) fn after_recovery(state: &State, survivor: NodeId) -> Option<String> {
    let names = names_of(state, home_nodes(state).filter(|home| *home != survivor));
    (!names.is_empty()).then(|| {
        format!(
            "the bot has its home on {names}, and waits until that machine joins again; to run it here, copy its \
             data, and run `apolo start --on {}`",
            name_of(state, survivor)
        )
    })
}

/// Gives a copy that does not run a new home, and starts the bot if it is stopped.
pub(super) async fn start_on(
    raft: &RaftHandle,
    node: &str,
    index: Option<u32>,
) -> Result<ChangeResult, String> {
    let state = raft.states().borrow().without_user();
    let (to, _) = find(&state, node)?;
    let bot_shard = chosen_copy(&state, index)?;
    let done = plan_start(&state, to, bot_shard)?;
    if state.running_host(bot_shard) == Some(to) {
        return Ok(ChangeResult { done });
    }
    // A cluster whose home is lost during an upgrade keeps the old format.
    let command = if state.format() < Format::HOMES {
        CopyCommand::Data(DataCommand::StartOn(to, state.handover() + 1))
    } else {
        CopyCommand::Home(state.choice_of(to, bot_shard))
    };
    match raft.propose(Command::Copies(command)).await {
        Ok(Outcome::Applied) => {}
        Ok(_) => return Err("the bot or its machine has started at the same time: see `apolo status`, and try again".to_owned()),
        Err(error) => return Err(no_outcome(&error)),
    }
    if state.bot_stop().is_stopped() {
        super::copies::switch(raft, false).await?;
    }
    Ok(ChangeResult { done })
}

/// The bot shard of the copy that `--bot-shard` names.
fn chosen_copy(state: &State, index: Option<u32>) -> Result<Option<BotShard>, String> {
    let last = state.copies().wanted().count() - 1;
    if index.is_none() && last > 0 {
        return Err(format!(
            "the bot has several copies: say which one with --bot-shard, from 0 to {last}"
        ));
    }
    let index = index.unwrap_or_default();
    let chosen = state.copies().wanted().nth(index as usize);
    chosen
        .ok_or_else(|| format!("there is no bot shard {index}: they are numbered from 0 to {last}"))
}

/// What `apolo start --on` will do, or why it can't.
fn plan_start(state: &State, to: NodeId, bot_shard: Option<BotShard>) -> Result<String, String> {
    let name = name_of(state, to);
    let copy = copy_name(state, bot_shard);
    let needed = Format::HOMES;
    if has_several(state) && state.format() < needed {
        return Err(format!(
            "--on needs data format {needed}, to which the cluster changes 15 s after its last node is updated: try \
             again then, or see `apolo status`"
        ));
    }
    if state.staying_hosts().all(|(id, _)| id != to) {
        return Err(format!(
            "{name} can't run the bot: it is lost, stops, or lacks the bot's command"
        ));
    }
    if !state.nodes()[&to].takes_shards() && !state.keeps_copies(to) {
        return Err(format!(
            "{name} is drained, so the bot would move on: first run `apolo undrain {name}`"
        ));
    }
    let placed = &state.copies().placed;
    let own: Vec<_> = placed.iter().filter(|(_, copy)| copy.overlaps(bot_shard)).collect();
    match state.running_host(bot_shard) {
        Some(host) if state.bot_stop().is_stopped() => {
            let host = name_of(state, host);
            return Err(format!(
                "{copy} has not ended on {host} yet: run `apolo stop`, which waits for that"
            ));
        }
        Some(host) if host == to && own.len() == 1 => {
            return Ok(format!("{copy} already runs on {name}"));
        }
        Some(host) => {
            return Err(format!(
                "{copy} runs on {}: run `apolo stop`, copy its data, and repeat this command",
                name_of(state, host)
            ));
        }
        None => {}
    }
    let mut done = format!("starting {copy} on {name}, with the files that it finds there");
    for (_, old) in own.iter().filter(|(id, _)| !state.bot_stop().ended.contains(id)) {
        done += &format!(
            "\n{} can't be reached: the old process may run there until that node returns, which ends it",
            name_of(state, old.node)
        );
    }
    Ok(done)
}

fn has_several(state: &State) -> bool {
    state.copies().wanted().count() > 1
}

fn copy_name(state: &State, bot_shard: Option<BotShard>) -> String {
    match bot_shard {
        Some(BotShard { index, .. }) if has_several(state) => format!("bot shard {index}"),
        _ => "the bot".to_owned(),
    }
}

fn home_nodes(state: &State) -> impl Iterator<Item = NodeId> {
    let homes = state.homes();
    state.nodes().keys().copied().filter(move |id| homes.contains(&Home::On(*id)))
}

fn names_of(state: &State, nodes: impl Iterator<Item = NodeId>) -> String {
    let names: BTreeSet<_> = nodes.map(|id| name_of(state, id)).collect();
    Vec::from_iter(names).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::state::copies::{ControlCommand, fixtures::Hosts};

    fn at_home() -> Hosts {
        let mut hosts = Hosts::staying(0, &[1, 2, 3]);
        hosts.choose(1, 0);
        hosts
    }

    #[test]
    fn a_new_cluster_with_several_hosts_gives_both_ways_on() {
        let state = Hosts::staying(0, &[1, 2]).0;

        let said = obstacle(&state).unwrap();

        assert!(said.contains("(node-1, node-2)") && said.contains("`apolo start --on NODE`"));
        assert!(said.contains("--bot-moves always"), "{said}");
        assert_eq!((warnings(&state), stay_note(&state)), (vec![said], None));
    }

    #[test]
    fn the_note_about_the_home_gives_way_to_a_warning_while_that_is_lost() {
        let mut hosts = at_home();
        assert!(stay_note(&hosts.0).unwrap().starts_with("the bot stays on node-1,"));
        assert_eq!(warnings(&hosts.0), [""; 0]);

        (1..=2).for_each(|node| hosts.lose(node));

        let [only] = &warnings(&hosts.0)[..] else { panic!("one warning") };
        assert!(only.starts_with("the bot waits for its home, node-1:"), "{only}");
        assert_eq!((stay_note(&hosts.0), obstacle(&hosts.0)), (None, None));
        assert_eq!(awaited_node(&hosts.0).unwrap(), "node-1");
    }

    #[test]
    fn only_the_chores_that_concern_the_home_say_what_becomes_of_the_bot() {
        let state = at_home().0;
        let [home, other] = [NodeId(1), NodeId(2)];

        assert!(after_drain(&state, home).contains("the bot stays there"));
        assert!(after_removal(&state, home).contains("the bot loses its home"));
        assert!(after_recovery(&state, other).unwrap().contains("its home on node-1"));
        assert_eq!([after_drain(&state, other), after_removal(&state, other)], [""; 2]);
        assert_eq!(after_recovery(&state, home), None);
    }

    #[test]
    fn a_start_on_another_node_needs_a_stop_or_a_lost_machine() {
        let mut hosts = at_home();
        let start = |hosts: &Hosts, node| plan_start(&hosts.0, NodeId(node), None);
        assert_eq!(start(&hosts, 1).unwrap(), "the bot already runs on node-1");
        assert!(start(&hosts, 2).unwrap_err().contains("run `apolo stop`"));
        hosts.change(CopyCommand::Control(ControlCommand::Switch(1)));
        assert!(start(&hosts, 2).unwrap_err().contains("has not ended on node-1"));

        hosts.lose(1);

        assert!(start(&hosts, 1).unwrap_err().contains("it is lost"));
        assert!(start(&hosts, 2).unwrap().contains("the old process may run there"));
    }

    #[test]
    fn a_start_on_a_drained_node_is_refused_only_if_the_bot_would_move_on() {
        let mut hosts = Hosts::staying(0, &[1, 2]);
        hosts.offer_to_keep(3, 0, false);

        let [staying, moving] = [2, 3].map(|node| {
            hosts.apply(Command::DrainNode { node: NodeId(node), wanted: true });
            plan_start(&hosts.0, NodeId(node), None)
        });

        assert!(staying.is_ok());
        assert!(moving.unwrap_err().contains("`apolo undrain node-3`"));
    }

    #[test]
    fn several_copies_need_a_bot_shard_that_exists() {
        let state = Hosts::staying(2, &[1]).0;

        assert!(chosen_copy(&state, None).unwrap_err().contains("--bot-shard, from 0 to 1"));
        assert!(chosen_copy(&state, Some(2)).unwrap_err().contains("no bot shard 2"));
        assert_eq!(chosen_copy(&state, Some(1)).unwrap().unwrap().index, 1);
    }
}
