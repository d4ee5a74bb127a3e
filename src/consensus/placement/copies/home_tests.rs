//! Tests of copies that have a home.

use apolo_base::model::Format;

use super::{tests::Rig, *};
use crate::state::copies::{
    ControlCommand, CopyCommand, DataCommand, HomeCommand, HomeWait, HostData, fixtures::Hosts,
};
use crate::state::{Command, Outcome};
use apolo_base::model::BootEpoch;

const NOWHERE: [u64; 0] = [];

/// One copy, whose home is node 2 of three hosts.
fn at_home() -> Rig {
    let mut rig = Rig::of(Hosts::staying(0, &[1, 2, 3]));
    rig.hosts.choose(2, 0);
    assert_eq!(rig.settle(), [2]);
    rig
}

impl Rig {
    fn restart(&mut self, node: u64, bot_shards: u32, keeps_copies: bool) {
        self.hosts.boot(node);
        self.hosts.offer_to_keep(node, bot_shards, keeps_copies);
    }

    fn decline(&mut self, node: u64) {
        self.hosts.change(CopyCommand::Home(HomeCommand::Decline(NodeId(node), BootEpoch(1))));
    }

    fn join(&mut self, node: u64, name: &str) {
        let name = name.to_owned();
        self.hosts.apply(Command::StartNode { node: NodeId(node), name, boot: BootEpoch(1) });
        self.hosts.offer_to_keep(node, 0, true);
    }

    fn remove(&mut self, node: u64) {
        self.hosts.apply(Command::RemoveNode { node: NodeId(node) });
    }

    fn stop_bot(&mut self) {
        self.hosts.change(CopyCommand::Control(ControlCommand::Switch(1)));
        for id in self.hosts.0.copies().placed.clone().into_keys() {
            self.hosts.change(CopyCommand::Control(ControlCommand::Stopped(id, 1)));
        }
    }

    fn start_bot(&mut self) {
        self.hosts.change(CopyCommand::Control(ControlCommand::Switch(2)));
    }

    fn waits(&self) -> Vec<HomeWait> {
        self.hosts.0.home_waits().into_iter().map(|(_, wait)| wait).collect()
    }

    /// Restarts each node with this version, and then changes the format.
    fn upgrade(&mut self, keeps_copies: bool) {
        (1..=3).for_each(|node| self.restart(node, 0, keeps_copies));
        self.hosts.apply(Command::RaiseFormat(Format::HOMES));
    }
}

#[test]
fn a_copy_waits_through_a_failure_a_drain_a_stop_a_loss_and_a_slow_restart() {
    let mut rig = at_home();
    let node = NodeId(2);
    let copies: Vec<_> = rig.hosts.0.copies().placed.keys().copied().collect();

    rig.fail_on(2);
    rig.wait(60);
    rig.drain(2, true);
    rig.wait(60);
    assert_eq!(rig.waits(), [], "it runs on the drained node");
    rig.hosts.apply(Command::StopNode { node, boot: BootEpoch(1) });
    rig.wait(60);
    rig.hosts.lose(2);
    rig.wait(60);
    assert_eq!(rig.waits(), [HomeWait::Away(node)]);
    rig.hosts.apply(Command::StartNode { node, name: "renamed".to_owned(), boot: BootEpoch(2) });
    rig.wait(60);
    rig.hosts.offer_to_keep(2, 0, true);

    assert_eq!(rig.settle(), [2]);
    assert!(rig.hosts.0.copies().placed.keys().eq(&copies));
}

#[test]
fn a_new_cluster_with_several_hosts_waits_until_the_bot_may_move() {
    let mut rig = Rig::of(Hosts::staying(0, &[1, 2, 3]));
    assert_eq!((rig.wait(60), rig.waits()), (NOWHERE.to_vec(), vec![HomeWait::Choice]));

    (1..=2).for_each(|node| rig.restart(node, 0, false));
    assert_eq!(rig.wait(60), NOWHERE);
    rig.restart(3, 0, false);

    assert_eq!(rig.settle(), [1]);
}

#[test]
fn the_only_host_is_the_home_once_all_other_nodes_have_declined() {
    let mut rig = Rig::of(Hosts::staying(0, &[2]));
    rig.decline(1);
    assert_eq!((rig.wait(60), rig.waits()), (NOWHERE.to_vec(), vec![HomeWait::Reports]));

    rig.decline(3);

    assert_eq!(rig.settle(), [2]);
    assert!(rig.hosts.0.is_home(NodeId(2)));
}

#[test]
fn a_new_cluster_waits_for_an_expected_node_that_has_not_joined() {
    let mut rig = Rig::of(Hosts::staying(0, &[2]));
    rig.memory = HostMemory::new(None, 4);

    [1, 3].into_iter().for_each(|node| rig.decline(node));

    assert_eq!(rig.wait(60), NOWHERE);
}

#[test]
fn several_copies_spread_once_and_later_ones_share_their_homes() {
    let mut rig = Rig::of(Hosts::staying(2, &[1, 2]));
    assert_eq!(rig.wait(60), NOWHERE);
    rig.hosts.offer_to_keep(3, 2, true);
    assert_eq!(rig.settle(), [1, 2]);

    (1..=3).for_each(|node| rig.restart(node, 3, true));

    assert_eq!(rig.settle(), [1, 2, 1]);
    assert_eq!(rig.wait(600), [1, 2, 1]);
}

#[test]
fn a_copy_stays_while_the_nodes_change_to_one_bot_shard() {
    let mut rig = at_home();

    for node in [2, 1, 3] {
        rig.restart(node, 1, true);

        assert_eq!(rig.settle(), [2], "after node {node}");
    }
    assert!(rig.hosts.0.copies().bot_shards.is_some());
}

#[test]
fn a_copy_whose_home_is_removed_waits_even_for_a_later_node_with_that_name() {
    let mut rig = at_home();
    rig.hosts.lose(2);

    rig.remove(2);
    rig.join(4, "node-2");

    assert_eq!((rig.wait(60), rig.waits()), (NOWHERE.to_vec(), vec![HomeWait::Cleared]));
    assert_eq!(rig.hosts.choose(3, 0), Outcome::Applied);
    assert_eq!(rig.settle(), [3]);
}

#[test]
fn a_home_passes_to_the_member_that_replaces_it_under_its_name() {
    let mut rig = at_home();
    rig.hosts.lose(2);
    rig.join(4, "node-2");

    rig.remove(2);

    assert_eq!(rig.settle(), [4]);
}

#[test]
fn a_home_that_leaves_does_not_pass_to_another_machine_with_its_name() {
    let mut rig = at_home();
    rig.join(4, "node-2");

    rig.remove(2);

    assert_eq!(rig.wait(60), NOWHERE);
}

#[test]
fn a_copy_that_has_ended_for_a_leave_returns_to_its_home_if_that_stays() {
    let mut rig = at_home();
    rig.drain(2, true);
    let copies = rig.hosts.0.copies();
    let stop = copies.placed.keys().copied().map(CopyStep::Stop).collect();
    rig.hosts.change(CopyCommand::Plan(copies.revision, stop));
    assert_eq!((rig.wait(60), rig.waits()), (NOWHERE.to_vec(), vec![HomeWait::Drained(NodeId(2))]));

    rig.drain(2, false);

    assert_eq!(rig.settle(), [2]);
}

#[test]
fn a_home_outlasts_a_recovery_on_another_node() {
    let mut rig = at_home();

    rig.hosts.apply(Command::Recover { node: NodeId(1), gone: Vec::new() });

    assert_eq!(rig.wait(60), NOWHERE);
    rig.join(4, "node-2");
    assert_eq!(rig.settle(), [4]);
}

#[test]
fn a_stopped_bot_starts_on_the_chosen_node() {
    let mut rig = at_home();
    assert_eq!(rig.hosts.choose(3, 0), Outcome::Stale, "its process still runs");
    rig.stop_bot();

    assert_eq!(rig.hosts.choose(3, 0), Outcome::Applied);
    rig.start_bot();

    assert_eq!(rig.settle(), [3]);
    assert_eq!(*rig.hosts.0.homes(), [Home::On(NodeId(3))]);
}

#[test]
fn a_choice_moves_only_its_bot_shard_and_neither_a_late_one_nor_the_old_home_undoes_it() {
    let mut rig = Rig::of(Hosts::staying(2, &[1, 2, 3]));
    assert_eq!(rig.settle(), [1, 2]);
    rig.hosts.lose(2);
    let late = rig.hosts.0.choice_of(NodeId(1), rig.hosts.0.copies().wanted().last().unwrap());

    assert_eq!(rig.hosts.choose(3, 1), Outcome::Applied);
    rig.bring_back(2);

    assert_eq!(rig.hosts.change(CopyCommand::Home(late)), Outcome::Stale);
    assert_eq!(rig.settle(), [1, 3]);
}

#[test]
fn a_copy_moves_once_its_home_allows_it_and_stays_on_the_next_node_that_does_not() {
    let mut rig = at_home();
    rig.restart(2, 0, false);

    rig.hosts.lose(2);

    assert_eq!(rig.settle(), [1]);
    assert_eq!(*rig.hosts.0.homes(), [Home::On(NodeId(1))]);
}

#[test]
fn a_plan_from_before_the_home_was_set_is_stale() {
    let mut rig = Rig::of(Hosts::staying(0, &[]));
    (1..=3).for_each(|node| rig.hosts.offer_to_keep(node, 0, false));
    rig.settle();
    rig.drain(1, true);
    let steps = plan_copies(&rig.hosts.0, &rig.memory);
    let plan = CopyCommand::Plan(rig.hosts.0.copies().revision, steps.clone());

    rig.hosts.offer_to_keep(1, 0, true);

    assert!(matches!(steps[..], [CopyStep::Stop(_)]));
    assert_eq!(rig.hosts.change(plan), Outcome::Stale);
}

#[test]
fn an_upgrade_makes_the_node_of_a_running_copy_its_home_unless_the_bot_may_move() {
    for (keeps_copies, after_a_loss) in [(true, 1), (false, 2)] {
        let mut rig = Rig::new(0, false);
        rig.hosts.note_data_file(1, "coins.json", true);

        rig.upgrade(keeps_copies);
        rig.hosts.lose(1);

        assert_eq!(rig.settle(), [after_a_loss]);
        assert_eq!(rig.hosts.0.data_of(NodeId(1)), None);
    }
}

#[test]
fn an_upgrade_leaves_a_stopped_bot_without_a_copy_with_its_data_or_else_waiting() {
    for (has_data, expected) in [(true, &[3][..]), (false, &[])] {
        let mut rig = Rig::new(0, false);
        rig.hosts.apply(Command::RaiseFormat(Format::MIN));
        rig.stop_bot();
        rig.hosts.boot(1);
        assert_eq!(rig.wait(10), NOWHERE);
        rig.hosts.note_data_file(3, "coins.json", has_data);

        rig.upgrade(true);
        rig.start_bot();

        assert_eq!(rig.settle(), expected);
    }
}

#[test]
fn format_13_calls_a_move_off_when_data_is_seen() {
    let mut rig = Rig::new(0, false);
    rig.drain(1, true);
    assert_eq!(rig.plan(), [1, 2]);
    rig.obey();

    rig.hosts.note_data_file(2, "coins.json", true);
    rig.hosts.note_data_file(1, "coins.json", true);

    assert_eq!(rig.settle(), [1]);
}

#[test]
fn format_13_starts_the_bot_elsewhere_on_request_and_format_14_refuses_its_commands() {
    let mut rig = Rig::new(0, false);
    rig.hosts.note_data_file(1, "coins.json", true);
    rig.hosts.lose(1);
    assert_eq!(rig.wait(60), [1]);

    rig.hosts.change(CopyCommand::Data(DataCommand::StartOn(NodeId(3), 1)));
    rig.upgrade(true);

    let data = HostData { handover: 1, stays: true, ..HostData::default() };
    let late = CopyCommand::Data(DataCommand::List(NodeId(1), BootEpoch(2), data));
    assert_eq!(rig.hosts.change(late), Outcome::Stale);
    assert_eq!(rig.settle(), [3]);
}
