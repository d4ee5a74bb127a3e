//! Tests of where copies run, with hosts that do as they are told.

use std::time::Duration;

use proptest::prelude::*;

use super::{progress::ENDS_MAX, *};
use crate::state::claims::{ClaimChange, ClaimCommand, TakeoverPause};
use crate::state::copies::{CopyCommand, CopyReport, HostFindings, fixtures::Hosts};
use crate::state::{ClusterConfig, Command, ShardMove, ShardReport};
use apolo_base::model::{ApplicationId, ShardId, ShardTotal};

pub(super) struct Rig {
    pub(super) hosts: Hosts,
    pub(super) memory: HostMemory,
    now: Duration,
}

impl Rig {
    /// Three hosts whose copies are ready.
    pub(super) fn new(bot_shards: u32, stops_first: bool) -> Self {
        let mut rig = Self::of(Hosts::new(bot_shards, stops_first));
        rig.settle();
        rig
    }

    pub(super) fn of(hosts: Hosts) -> Self {
        Self { hosts, memory: HostMemory::default(), now: Duration::ZERO }
    }

    /// Commits plans until there is nothing to do. Returns the nodes of the copies that are not stopping.
    pub(super) fn plan(&mut self) -> Vec<u64> {
        for _ in 0..20 {
            self.memory.observe(&self.hosts.0, self.hosts.0.nodes().keys().copied(), self.now);
            let steps = plan_copies(&self.hosts.0, &self.memory);
            let copies = self.hosts.0.copies();
            if steps.is_empty() {
                return copies
                    .placed
                    .values()
                    .filter(|copy| !copy.is_stopping)
                    .map(|copy| copy.node.0)
                    .collect();
            }
            self.hosts.change(CopyCommand::Plan(copies.revision, steps));
        }
        panic!("the plans never end");
    }

    /// The hosts end the copies that are stopping, and the others get ready.
    pub(super) fn obey(&mut self) {
        for (id, copy) in self.hosts.0.copies().placed.clone() {
            if !self.hosts.0.is_host(copy.node) {
                continue;
            }
            if copy.is_stopping {
                self.hosts.change(CopyCommand::Ended(id));
            } else if !copy.report.is_ready {
                self.take_claim(copy.node, copy.bot_shard.unwrap_or(BotShard::ONLY));
                self.hosts.change(CopyCommand::Report(
                    id,
                    CopyReport { is_ready: true, ..CopyReport::default() },
                ));
            }
        }
    }

    fn take_claim(&mut self, node: NodeId, bot_shard: BotShard) {
        let old: Vec<_> =
            self.hosts.0.claims().rivals(bot_shard).map(|claim| claim.ticket).collect();
        self.hosts.identify(node, bot_shard);
        for ticket in old {
            self.hosts.apply(Command::Claims(ClaimCommand::Change(ticket, ClaimChange::HandOver)));
        }
    }

    pub(super) fn settle(&mut self) -> Vec<u64> {
        for _ in 0..30 {
            let nodes = self.plan();
            let applied = self.hosts.0.applied();
            self.obey();
            if self.hosts.0.applied() == applied {
                return nodes;
            }
        }
        panic!("the copies never stop moving");
    }

    pub(super) fn fail_on(&mut self, node: u64) {
        let report = CopyReport { ends_since_ready: ENDS_MAX, ..CopyReport::default() };
        for (id, copy) in self.hosts.0.copies().placed.clone() {
            if copy.node == NodeId(node) {
                self.hosts.change(CopyCommand::Report(id, report.clone()));
            }
        }
    }

    /// Plans once a second, while no copy gets ready. Returns the nodes of the copies at the end.
    pub(super) fn wait(&mut self, seconds: u32) -> Vec<u64> {
        for _ in 0..seconds {
            self.plan();
            let placed = self.hosts.0.copies().placed.clone();
            for (id, _) in placed.into_iter().filter(|(_, copy)| copy.is_stopping) {
                self.hosts.change(CopyCommand::Ended(id));
            }
            self.now += Duration::from_secs(1);
        }
        self.plan()
    }

    /// The process of the oldest copy crashes, or the next one gets ready.
    fn report(&mut self, is_ready: bool) {
        let (id, copy) = self.hosts.0.copies().placed.first_key_value().unwrap();
        let restarts = copy.report.restarts + u32::from(!is_ready);
        let report = CopyReport { is_ready, restarts, ..CopyReport::default() };
        self.hosts.change(CopyCommand::Report(*id, report));
        for ticket in self.hosts.0.claims().granted().map(|claim| claim.ticket).collect::<Vec<_>>()
        {
            self.hosts.apply(Command::Claims(ClaimCommand::End(ticket)));
        }
    }

    /// The newest copy takes the claim, and its host ends it. The claim outlasts it.
    fn fail_trial(&mut self) {
        let (id, copy) = self.hosts.0.copies().placed.last_key_value().unwrap();
        let id = *id;
        let node = copy.node;
        self.hosts
            .apply(Command::Claims(ClaimCommand::Unpause(TakeoverPause::Fallback(BotShard::ONLY))));
        self.take_claim(node, BotShard::ONLY);
        self.plan();
        self.hosts.change(CopyCommand::Ended(id));
    }

    fn end_claim(&mut self) {
        let ticket = self.hosts.0.claims().granted().next().unwrap().ticket;
        self.hosts.apply(Command::Claims(ClaimCommand::End(ticket)));
    }

    pub(super) fn drain(&mut self, node: u64, wanted: bool) {
        self.hosts.apply(Command::DrainNode { node: NodeId(node), wanted });
    }

    pub(super) fn bring_back(&mut self, node: u64) {
        self.hosts.apply(Command::ReturnNode(self.hosts.0.life(NodeId(node)).unwrap()));
    }
}

/// One copy, on a host with `--bot-moves never`.
fn kept_copy(stops_first: bool) -> Rig {
    let mut rig = Rig::new(0, stops_first);
    rig.hosts.describe(1, HostFindings { keeps_copies: true, ..HostFindings::default() });
    rig
}

#[test]
fn a_copy_that_must_not_move_waits_through_a_failure_a_stop_a_loss_and_a_slow_restart() {
    for stops_first in [false, true] {
        let mut rig = kept_copy(stops_first);
        let node = NodeId(1);
        let boot = rig.hosts.0.nodes()[&NodeId(1)].boot;
        let copies = rig.hosts.0.copies().placed.keys().copied().collect::<Vec<_>>();

        rig.fail_on(1);
        rig.wait(60);
        rig.hosts.apply(Command::StopNode { node, boot });
        rig.wait(60);
        rig.hosts.lose(1);
        rig.wait(60);
        rig.hosts.boot(1);
        rig.wait(60);
        rig.hosts.offer(1, 0, stops_first);

        assert_eq!(rig.settle(), [1]);
        assert!(rig.hosts.0.copies().placed.keys().eq(&copies));
    }
}

#[test]
fn a_copy_that_must_not_move_stays_on_a_drained_host_even_if_that_is_lost() {
    for is_lost in [false, true] {
        let mut rig = kept_copy(false);
        if is_lost {
            rig.hosts.lose(1);
        }

        rig.drain(1, true);

        assert_eq!(rig.settle(), [1]);
    }
}

#[test]
fn copies_that_must_not_move_are_not_balanced() {
    let mut hosts = Hosts::new(3, false);
    hosts.start_on(1);
    hosts.describe(1, HostFindings { keeps_copies: true, ..HostFindings::default() });
    let mut rig = Rig { hosts, memory: HostMemory::default(), now: Duration::ZERO };
    rig.settle();

    rig.now += Duration::from_hours(1);

    assert_eq!(rig.settle(), [1, 1, 1]);
}

#[test]
fn a_lost_copy_gets_a_successor_at_once_and_does_not_move_back() {
    let mut rig = Rig::new(0, false);

    rig.hosts.lose(1);
    assert_eq!(rig.plan(), [1, 2]);
    rig.take_claim(NodeId(2), BotShard::ONLY);
    assert_eq!(rig.plan(), [2]);
    rig.bring_back(1);
    rig.settle();
    rig.now += Duration::from_hours(1);

    assert_eq!(rig.settle(), [2]);
}

#[test]
fn a_node_that_returns_before_the_successor_has_the_claim_keeps_its_copy() {
    let mut rig = Rig::new(0, false);
    rig.hosts.lose(1);
    rig.plan();

    rig.bring_back(1);

    assert_eq!(rig.plan(), [1]);
}

#[test]
fn a_successor_that_has_asked_for_the_claim_goes_on_although_the_lost_node_is_back() {
    let mut rig = Rig::new(0, false);
    rig.hosts.lose(1);
    rig.plan();

    rig.bring_back(1);
    rig.hosts.identify(NodeId(2), BotShard::ONLY);

    assert_eq!(rig.hosts.0.claims().waiting().len(), 1);
    assert_eq!(rig.wait(3), [1, 2]);
    assert_eq!(rig.settle(), [2]);
}

#[test]
fn a_successor_goes_on_until_the_copy_of_a_node_that_was_long_lost_is_connected_again() {
    for (is_connected, expected) in [(true, vec![1]), (false, vec![1, 2])] {
        let mut rig = Rig::new(0, false);
        rig.hosts.lose(1);
        rig.wait(20);

        rig.bring_back(1);
        assert_eq!(rig.plan(), [1, 2]);
        if !is_connected {
            let ticket = rig.hosts.0.claims().granted().next().unwrap().ticket;
            rig.hosts.apply(Command::Claims(ClaimCommand::Change(ticket, ClaimChange::Broken)));
        }

        assert_eq!(rig.wait(3), expected);
    }
}

#[test]
fn a_drained_copy_runs_until_its_successor_is_ready() {
    let mut rig = Rig::new(0, false);

    rig.drain(1, true);
    assert_eq!(rig.plan(), [1, 2]);
    rig.take_claim(NodeId(2), BotShard::ONLY);
    assert_eq!(rig.plan(), [1, 2]);

    assert_eq!(rig.settle(), [2]);
}

#[test]
fn with_stop_first_a_successor_waits_for_the_end_of_the_drained_copy() {
    let mut rig = Rig::new(0, true);

    rig.drain(1, true);

    assert!(rig.plan().is_empty());
    assert_eq!(rig.settle(), [2]);
}

#[test]
fn with_stop_first_a_drained_copy_ends_only_after_its_node_has_handed_off_its_shards() {
    let mut rig = Rig::new(0, true);
    let shard = ShardId(0);
    let total = ShardTotal::ONE;
    let config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
    rig.hosts.apply(Command::FixClusterConfig(config));
    rig.hosts.apply(Command::Assign(vec![ShardMove { shard, from: None, to: NodeId(1) }]));
    let from = rig.hosts.0.shards()[&shard].epoch();
    rig.drain(1, true);
    assert_eq!(rig.plan(), [1]);

    rig.hosts.apply(Command::HandOff(vec![ShardMove { shard, from, to: NodeId(2) }]));
    rig.hosts.apply(Command::Release(vec![ShardReport::new(shard, from.unwrap())]));

    assert!(rig.plan().is_empty());
}

#[test]
fn a_drained_copy_stays_if_the_bot_starts_nowhere_else() {
    let mut rig = Rig::new(0, false);
    rig.drain(1, true);
    rig.plan();

    rig.fail_on(2);
    assert_eq!(rig.plan(), [1, 3]);
    rig.fail_on(3);

    assert_eq!(rig.plan(), [1]);
}

#[test]
fn a_drained_copy_stays_while_its_successors_fail_their_trials_and_they_try_again_later() {
    let mut rig = Rig::new(0, false);
    rig.drain(1, true);
    rig.plan();

    let tried = [(); 2].map(|()| {
        rig.fail_trial();
        let nodes = rig.plan();
        rig.end_claim();
        nodes
    });

    assert_eq!(tried, [vec![1, 3], vec![1]]);
    assert_eq!([299, 1].map(|seconds| rig.wait(seconds)), [vec![1], vec![1, 2]]);
}

#[test]
fn a_successor_serves_during_its_trial_once_it_has_its_guilds() {
    let mut rig = Rig::new(0, false);
    rig.drain(1, true);
    rig.plan();
    let serves = |Hosts(state): &Hosts| {
        state.is_serving(state.copies().placed.values().next_back().unwrap())
    };
    rig.take_claim(NodeId(2), BotShard::ONLY);
    assert!(!serves(&rig.hosts));

    let ticket = rig.hosts.0.claims().granted().next().unwrap().ticket;
    rig.hosts.apply(Command::Claims(ClaimCommand::Change(ticket, ClaimChange::Resumable)));

    assert!(serves(&rig.hosts));
    assert_eq!(rig.wait(10), [1, 2]);
}

#[test]
fn a_copy_that_does_not_start_is_tried_on_each_host_and_then_where_it_last_worked() {
    let mut rig = Rig::new(0, false);
    rig.wait(60);

    let tried = [1, 2, 3].map(|node| {
        rig.fail_on(node);
        rig.wait(2)
    });

    assert_eq!(tried, [[2], [3], [1]]);
}

#[test]
fn a_host_whose_copy_broke_while_it_was_lost_gets_its_next_turn_before_its_successor() {
    let mut rig = Rig::new(0, true);
    rig.wait(5);
    rig.now += Duration::from_secs(1);
    rig.hosts.lose(1);
    assert_eq!(rig.wait(5), [1, 2]);
    rig.bring_back(1);

    let tried = [2, 1, 3].map(|node| {
        rig.fail_on(node);
        rig.wait(1)
    });

    assert_eq!(tried, [[1], [3], [1]]);
}

#[test]
fn a_late_copy_goes_on_while_the_other_hosts_try_and_stays_if_it_is_ready_first() {
    let mut rig = Rig::new(0, false);
    rig.report(false);

    let tried = [44, 2, 92, 182].map(|seconds| rig.wait(seconds));
    rig.report(true);

    assert_eq!(tried, [vec![1], vec![1, 2], vec![1, 3], vec![1, 2]]);
    assert_eq!(rig.plan(), [1]);
}

#[test]
fn the_slow_successor_of_a_node_that_stops_goes_on_beside_a_third_copy() {
    let mut rig = Rig::new(0, false);
    let boot = rig.hosts.0.nodes()[&NodeId(1)].boot;
    rig.hosts.apply(Command::StopNode { node: NodeId(1), boot });
    assert_eq!(rig.wait(50), [1, 2]);

    rig.hosts.lose(1);

    assert_eq!(rig.wait(2), [2, 3]);
}

#[test]
fn a_late_copy_is_given_up_after_a_quarter_of_an_hour() {
    let mut rig = Rig::new(0, false);
    rig.report(false);

    assert_eq!([940, 10].map(|seconds| rig.wait(seconds).contains(&1)), [true, false]);
}

#[test]
fn with_stop_first_a_late_copy_ends_before_another_host_tries() {
    let mut rig = Rig::new(0, true);
    rig.report(false);
    rig.wait(2);
    rig.report(true);
    rig.plan();

    rig.report(false);

    assert_eq!([44, 3].map(|seconds| rig.wait(seconds)), [[1], [2]]);
}

#[test]
fn a_start_has_no_deadline_during_a_deploy_or_before_the_bot_was_ever_ready() {
    let mut deploys = Rig::new(0, false);
    deploys.report(false);
    deploys.hosts.change(CopyCommand::Deploy(1));
    let mut first = Rig { memory: HostMemory::default(), ..Rig::new(0, false) };
    first.report(false);

    assert_eq!([deploys.wait(600), first.wait(600)], [[1], [1]]);
}

#[test]
fn time_in_which_a_copy_waits_for_discord_does_not_count() {
    let mut rig = Rig::new(0, false);
    rig.report(false);

    rig.memory.hear(HostNews { await_discord: [NodeId(1)].into(), ..HostNews::default() });
    assert_eq!(rig.wait(600), [1]);
    rig.memory.hear(HostNews::default());

    assert_eq!([44, 2].map(|seconds| rig.wait(seconds)), [vec![1], vec![1, 2]]);
}

#[test]
fn a_copy_whose_process_is_replaced_on_request_has_no_deadline() {
    let mut rig = Rig::new(0, false);
    rig.report(false);

    rig.memory.hear(HostNews { replacing: [None].into(), ..HostNews::default() });
    assert_eq!(rig.wait(600), [1]);
    rig.memory.hear(HostNews::default());

    assert_eq!(rig.wait(46), [1, 2]);
}

#[test]
fn a_leader_that_has_restarted_learns_the_last_start_from_the_others() {
    let mut rig = Rig { memory: HostMemory::default(), ..Rig::new(0, true) };
    rig.report(false);

    rig.memory.hear(HostNews { last_start: Some(Duration::from_secs(20)), ..HostNews::default() });

    assert_eq!([59, 3].map(|seconds| rig.wait(seconds)), [[1], [2]]);
}

#[test]
fn the_last_start_also_counts_for_a_copy_that_the_leader_has_seen_before_it_heard_of_it() {
    let mut rig = Rig { memory: HostMemory::default(), ..Rig::new(0, true) };
    rig.report(false);
    rig.wait(2);

    rig.memory.hear(HostNews { last_start: Some(Duration::from_secs(20)), ..HostNews::default() });

    assert_eq!([57, 3].map(|seconds| rig.wait(seconds)), [[1], [2]]);
}

#[test]
fn a_restarted_node_keeps_its_copy_only_if_it_offers_again() {
    for (offers, expected) in [(true, 1), (false, 2)] {
        let mut rig = Rig::new(0, false);
        rig.hosts.boot(1);
        assert_eq!(rig.plan(), [1]);

        if offers {
            rig.hosts.offer(1, 0, false);
        }
        rig.now += Duration::from_secs(2);

        assert_eq!(rig.plan(), [expected]);
    }
}

#[test]
fn another_number_of_bot_shards_takes_effect_when_all_hosts_have_it() {
    let mut rig = Rig::new(0, false);
    for node in [2, 3] {
        rig.hosts.boot(node);
        rig.hosts.offer(node, 2, false);
        assert_eq!(rig.plan(), [1]);
    }

    let boot = rig.hosts.0.nodes()[&NodeId(1)].boot;
    rig.hosts.apply(Command::StopNode { node: NodeId(1), boot });

    assert_eq!(rig.plan(), [1, 2, 3]);
    assert_eq!(rig.settle(), [2, 3]);
}

proptest! {
    #[test]
    fn after_any_troubles_each_bot_shard_has_one_copy_and_the_hosts_are_even(
        total in 0..7_u32,
        stops_first: bool,
        troubles in prop::collection::vec((0..9, 1..=3_u64), 0..30),
    ) {
        let mut rig = Rig::new(total, stops_first);

        for (kind, node) in troubles {
            match kind {
                0 => rig.hosts.lose(node),
                1 => rig.bring_back(node),
                2 | 3 => rig.drain(node, kind == 2),
                4 => rig.hosts.boot(node),
                5 => rig.hosts.offer(node, total, stops_first),
                6 => rig.fail_on(node),
                7 => rig.now += Duration::from_secs(40),
                _ => rig.obey(),
            }
            rig.plan();
            let running = CopyPlan::new(&rig.hosts.0, &rig.memory).running;
            prop_assert!(running.values().all(|copies| copies.len() <= 2));
        }
        for node in 1..=3 {
            rig.bring_back(node);
            rig.drain(node, false);
            rig.hosts.offer(node, total, stops_first);
        }
        rig.settle();
        rig.now += Duration::from_hours(1);

        let nodes = rig.settle();
        let running = CopyPlan::new(&rig.hosts.0, &rig.memory).running;
        prop_assert!(running.values().all(|copies| copies.len() == 1));
        let loads = [1, 2, 3].map(|node| nodes.iter().filter(|other| **other == node).count());
        prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
    }
}
