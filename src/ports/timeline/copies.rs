//! Compares two states, and says what the bot's copies have done, and why. Pure.

use std::sync::Arc;

use super::{Fact, FactKind, diff::name};
use apolo_consensus::state::copies::{BotCopy, Copies, CopyId, EndKind, StartReason};
use apolo_consensus::state::{Drain, State};

pub(super) fn changes(before: &State, after: &State) -> Vec<Fact> {
    let old = before.copies();
    let new = after.copies();
    if Arc::ptr_eq(old, new) && before.bot_stop() == after.bot_stop() {
        return Vec::new();
    }
    let mut facts = Vec::new();
    let mut tell = |kind, copy: &BotCopy, what: String| {
        let node =
            name(if after.nodes().contains_key(&copy.node) { after } else { before }, copy.node);
        let bot = copy.bot_shard.map_or_else(
            || "the bot".to_owned(),
            |bot_shard| format!("bot shard {}", bot_shard.index),
        );
        facts.push(Fact { more: format!("{bot} on {node} {what}"), ..Fact::at(kind, node) });
    };
    for (id, is) in &new.placed {
        let was = old.placed.get(id);
        if was.is_none() {
            tell(FactKind::CopyStarted, is, format!("starts{}", why_started(after, *id, is)));
        } else if before.offer_of(is.node) != after.offer_of(is.node)
            && after.is_host(is.node)
            && !after.bot_stop().is_stopped()
        {
            tell(FactKind::CopyStarted, is, "starts, because its node has restarted".to_owned());
        }
        match [before, after].map(|state| state.bot_stop().is_stopped()) {
            [false, true] => {
                tell(FactKind::CopyStopped, is, "stops, because of `apolo stop`".to_owned())
            }
            [true, false] => {
                tell(FactKind::CopyStarted, is, "starts, because of `apolo start`".to_owned())
            }
            _ => {}
        }
        let has_ended = is.report.restarts > was.map_or(0, |earlier| earlier.report.restarts);
        if has_ended && let Some(how) = &is.report.last_end {
            // Released commands can't read a list of events with a new kind.
            if is.report.end_kind() == Some(EndKind::Success) {
                tell(
                    FactKind::CopyStopped,
                    is,
                    format!("has ended by itself ({how}), and starts again"),
                );
            } else {
                tell(FactKind::CopyCrashed, is, format!("has ended ({how})"));
            }
        }
        if is.report.is_ready && (has_ended || was.is_none_or(|earlier| !earlier.report.is_ready)) {
            tell(FactKind::CopyReady, is, "is ready".to_owned());
        }
    }
    for (id, was) in old.placed.iter().filter(|(_, copy)| !copy.is_stopping) {
        let is = new.placed.get(id);
        if is.is_none_or(|copy| copy.is_stopping) {
            tell(FactKind::CopyStopped, was, why_stopped(after, *id, is.unwrap_or(was)));
        }
    }
    facts.extend(
        of_the_deploy(old, new)
            .into_iter()
            .map(|more| Fact { more, ..Fact::new(FactKind::Deploy) }),
    );
    facts
}

fn why_started(state: &State, id: CopyId, copy: &BotCopy) -> String {
    let mut earlier = state.copies().rivals(id).filter(|(other, rival)| {
        *other < id && rival.bot_shard == copy.bot_shard && !rival.is_stopping
    });
    let Some(from) = earlier.next().map(|(_, rival)| name(state, rival.node)) else {
        return String::new();
    };
    match copy.reason {
        StartReason::Missing => format!(", because it is not ready in time on {from}"),
        StartReason::Loss => format!(", because {from} is lost"),
        StartReason::Drain => format!(", because {from} is drained or stops"),
        StartReason::Trial => ", to try its release".to_owned(),
        StartReason::Balance => format!(", because {from} has too many copies"),
    }
}

/// The leader commits no reason for a stop, but the state shows it.
fn why_stopped(state: &State, id: CopyId, copy: &BotCopy) -> String {
    let mut others = state
        .copies()
        .placed
        .iter()
        .filter(|(other, placed)| **other != id && placed.overlaps(copy.bot_shard));
    let ready = others.find(|(_, placed)| {
        placed.report.is_ready && !placed.is_stopping && placed.node != copy.node
    });
    let ends = copy.report.ends_since_ready;
    // Only a failed trial ends a copy that was not told to stop.
    let has_failed = !copy.is_stopping && state.failure_of(copy.node).is_some();
    let why = match (state.nodes().get(&copy.node), ready) {
        _ if !state.is_host(copy.node) => {
            return "is given up, because its node is gone".to_owned();
        }
        _ if copy.total() != state.copies().bot_shards => "--bot-shards has changed".to_owned(),
        _ if ends > 1 => format!("it has ended {ends} times in a row"),
        _ if has_failed => "it has failed its trial".to_owned(),
        (_, Some((_, other))) => format!("the copy on {} is ready", name(state, other.node)),
        (Some(node), _) if node.drain != Drain::No => "its node is drained or stops".to_owned(),
        _ if !copy.report.is_ready => "it is not ready".to_owned(),
        _ => "it moves to another node".to_owned(),
    };
    format!("stops, because {why}")
}

fn of_the_deploy(old: &Copies, new: &Copies) -> Vec<String> {
    let number = new.deploy;
    let has_begun = new.deploy != old.deploy;
    let outdated = new.placed.values().filter(|copy| new.is_outdated(copy));
    if has_begun && !new.placed.is_empty() && outdated.count() == 0 {
        return vec![format!("deploy {number} keeps the processes that run")];
    }
    let has_ended = (has_begun || old.deploying().is_some()) && new.deploying().is_none();
    let end = new
        .deploy_failure
        .as_ref()
        .map_or_else(|| "is done".to_owned(), |why| format!("has failed: {why}"));
    let steps = [has_begun.then(|| "has begun".to_owned()), has_ended.then_some(end)];
    steps.into_iter().flatten().map(|step| format!("deploy {number} {step}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::NodeId;
    use apolo_consensus::state::copies::{
        ControlCommand, CopyCommand, CopyReport, CopyStep, fixtures::Hosts,
    };

    fn told(hosts: &mut Hosts, command: CopyCommand) -> String {
        let before = hosts.0.clone();
        hosts.change(command);
        changes(&before, &hosts.0).iter().map(Fact::text).collect::<Vec<_>>().join("; ")
    }

    fn step(hosts: &mut Hosts, step: CopyStep) -> String {
        let plan = CopyCommand::Plan(hosts.0.copies().revision, vec![step]);
        told(hosts, plan)
    }

    #[test]
    fn a_move_names_its_reason() {
        let mut hosts = Hosts::new(0, false);
        let id = hosts.start_on(1)[0];
        hosts.lose(1);

        let start = step(&mut hosts, CopyStep::Start(NodeId(2), None, StartReason::Loss));
        let stop = step(&mut hosts, CopyStep::Stop(id));

        assert_eq!(start, "the bot on node-2 starts, because node-1 is lost");
        assert_eq!(stop, "the bot on node-1 is given up, because its node is gone");
        assert_eq!(step(&mut hosts, CopyStep::Forget(id)), "");
    }

    #[test]
    fn a_crash_says_how_the_process_has_ended() {
        let mut hosts = Hosts::new(2, false);
        let id = hosts.start_on(1)[1];
        let last_end = Some("it hung".to_owned());
        let report =
            CopyReport { restarts: 3, ends_since_ready: 3, last_end, ..CopyReport::default() };

        let crash = told(&mut hosts, CopyCommand::Report(id, report));
        let stop = step(&mut hosts, CopyStep::Stop(id));

        assert_eq!(crash, "bot shard 1 on node-1 has ended (it hung)");
        assert_eq!(stop, "bot shard 1 on node-1 stops, because it has ended 3 times in a row");
    }

    fn kinds(hosts: &mut Hosts, command: CopyCommand) -> Vec<FactKind> {
        let before = hosts.0.clone();
        hosts.change(command);
        changes(&before, &hosts.0).iter().map(|fact| fact.kind).collect()
    }

    fn ended_once(how: &str) -> CopyReport {
        CopyReport { restarts: 1, last_end: Some(how.to_owned()), ..CopyReport::default() }
    }

    #[test]
    fn an_exit_with_status_0_is_no_crash() {
        let mut hosts = Hosts::new(0, false);
        let id = hosts.start_on(1)[0];

        let told = kinds(&mut hosts, CopyCommand::Report(id, ended_once("exit status: 0")));

        assert_eq!(told, [FactKind::CopyStopped]);
    }

    #[test]
    fn a_start_after_a_stop_does_not_tell_an_earlier_crash_again() {
        let mut hosts = Hosts::new(0, false);
        let id = hosts.start_on(1)[0];
        let report = CopyCommand::Report(id, ended_once("exit status: 1"));
        let [stop, start] = [1, 2].map(|nth| CopyCommand::Control(ControlCommand::Switch(nth)));

        let told = [report.clone(), stop, start, report].map(|step| kinds(&mut hosts, step));

        let expected = [FactKind::CopyCrashed, FactKind::CopyStopped, FactKind::CopyStarted];
        assert_eq!(told.concat(), expected);
    }

    #[test]
    fn a_node_that_restarts_is_said_to_start_the_bot_unless_that_is_stopped() {
        let restart = |hosts: &mut Hosts| {
            hosts.boot(1);
            let before = hosts.0.clone();
            hosts.offer(1, 0, false);
            changes(&before, &hosts.0).iter().map(Fact::text).collect::<Vec<_>>().join("; ")
        };
        let mut hosts = Hosts::new(0, false);
        hosts.start_on(1);
        assert_eq!(restart(&mut hosts), "the bot on node-1 starts, because its node has restarted");

        hosts.change(CopyCommand::Control(ControlCommand::Switch(1)));

        assert_eq!(restart(&mut hosts), "");
    }

    #[test]
    fn a_node_that_has_run_before_begins_with_the_gap_in_its_timeline_and_the_bots_new_node() {
        let opening = |hosts: &Hosts, node| {
            let narrator = crate::timeline::Narrator::new(Arc::new(hosts.0.clone()));
            narrator.own_restart(NodeId(node)).map(|fact| fact.text())
        };
        let mut hosts = Hosts::new(0, false);
        hosts.start_on(2);
        assert_eq!(opening(&hosts, 1), None);

        hosts.boot(1);
        hosts.boot(2);

        let gap = "has restarted, and does not know what has happened while it was down";
        assert_eq!(opening(&hosts, 1).unwrap(), format!("node-1 {gap}; the bot is now on node-2"));
        assert_eq!(opening(&hosts, 2).unwrap(), format!("node-2 {gap}"));
    }

    #[test]
    fn a_deploy_has_a_beginning_and_an_end() {
        let mut hosts = Hosts::new(0, false);
        let copy = hosts.start_on(1)[0];

        for (number, failure, end) in
            [(1, Some("why".to_owned()), "1 has failed: why"), (2, None, "2 is done")]
        {
            assert_eq!(
                told(&mut hosts, CopyCommand::Deploy(number)),
                format!("deploy {number} has begun")
            );
            assert_eq!(
                told(&mut hosts, CopyCommand::Deployed { copy, number, failure }),
                format!("deploy {end}")
            );
        }
    }
}
