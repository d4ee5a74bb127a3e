//! Tests with nodes that start, are drained, stop and are removed.

use super::*;
use crate::state::kv::{BatchSender, KeyPath, KvBatch, KvOperation, KvOutcome};

#[test]
fn a_node_whose_data_directory_was_opened_later_is_refused() {
    let mut log = Log::formed(1);
    log.ok(Command::StartNode { node: NODE, name: "apolo-0".into(), boot: BootEpoch(5) });

    let older = Command::StartNode { node: NODE, name: "apolo-0".into(), boot: BootEpoch(4) };

    assert_eq!(log.apply(older), Outcome::Refused(CommandRefusal::OlderBoot(BootEpoch(5))));
}

#[test]
fn a_node_that_starts_again_has_no_connection_yet() {
    let mut log = Log::formed(4);
    let health =
        ShardHealth { status: ShardStatus::Ready, guild_count: 7, ..ShardHealth::default() };
    let report = ShardReport { health: Some(health), ..ShardReport::new(SHARD, log.epoch(SHARD)) };
    log.ok(Command::Report(vec![report]));

    log.ok(Command::StartNode { node: NODE, name: "apolo-0".into(), boot: BootEpoch(2) });

    let health = log.state.shards()[&SHARD].health();
    assert_eq!((health.status, health.guild_count), (ShardStatus::Spawning, 7));
}

#[test]
fn a_start_gives_the_nodes_shards_a_new_epoch() {
    let mut log = Log::formed(4);
    let old = log.epoch(SHARD);

    log.start(NODE, 2);

    assert_eq!(log.owner(SHARD), Some(NODE));
    assert_eq!(log.epoch(SHARD), Epoch { generation: 1, index: LogIndex(log.index) });
    let late = ShardReport::new(SHARD, old);
    assert_eq!(log.apply(Command::Release(vec![late])), Outcome::Stale);
}

#[test]
fn a_start_that_is_committed_twice_counts_once() {
    let mut log = Log::formed(4);
    log.start(NODE, 2);
    let before = log.state.clone();

    log.start(NODE, 2);

    assert_eq!((log.state.nodes(), log.state.shards()), (before.nodes(), before.shards()));
}

#[test]
fn a_start_leaves_the_shards_of_other_nodes_alone() {
    let mut log = Log::formed(4);
    let before = log.state.shards().clone();

    log.start(OTHER, 2);

    assert_eq!(log.state.shards(), &before);
}

#[test]
fn a_node_drained_by_an_operator_stays_drained_after_a_restart() {
    let mut log = Log::formed(1);
    log.ok(Command::DrainNode { node: NODE, wanted: true });

    log.start(NODE, 2);

    assert_eq!(log.state.nodes()[&NODE].drain, Drain::Wanted);
}

#[test]
fn a_stopping_node_takes_part_again_from_its_next_start() {
    let mut log = Log::formed(1);
    log.ok(Command::StopNode { node: NODE, boot: BootEpoch(1) });
    assert!(!log.state.nodes()[&NODE].takes_orphans());

    log.start(NODE, 2);

    assert!(log.state.nodes()[&NODE].takes_shards());
}

#[test]
fn a_stop_that_comes_late_does_not_stop_the_next_start() {
    let mut log = Log::formed(1);
    log.start(NODE, 2);

    let late = log.apply(Command::StopNode { node: NODE, boot: BootEpoch(1) });

    assert_eq!((late, log.state.nodes()[&NODE].drain), (Outcome::Stale, Drain::No));
}

#[test]
fn stopping_and_being_wanted_empty_do_not_undo_each_other() {
    let stop = |log: &mut Log| log.ok(Command::StopNode { node: NODE, boot: BootEpoch(1) });
    let want = |log: &mut Log, wanted| log.ok(Command::DrainNode { node: NODE, wanted });

    let mut stopped_last = Log::formed(1);
    want(&mut stopped_last, true);
    stop(&mut stopped_last);
    let mut wanted_last = Log::formed(1);
    stop(&mut wanted_last);
    want(&mut wanted_last, true);
    let mut unwanted = Log::formed(1);
    stop(&mut unwanted);
    want(&mut unwanted, false);

    let drain = |log: &Log| log.state.nodes()[&NODE].drain;
    assert_eq!(drain(&stopped_last), Drain::Stopping { wanted: true });
    assert_eq!(drain(&wanted_last), Drain::Stopping { wanted: true });
    assert_eq!(drain(&unwanted), Drain::Stopping { wanted: false });
    stopped_last.start(NODE, 2);
    assert_eq!(drain(&stopped_last), Drain::Wanted);
}

#[test]
fn a_drain_that_is_taken_back_lets_the_node_take_part_again() {
    let mut log = Log::formed(1);
    log.ok(Command::DrainNode { node: NODE, wanted: true });

    log.ok(Command::DrainNode { node: NODE, wanted: false });

    assert!(log.state.nodes()[&NODE].takes_shards());
}

#[test]
fn nothing_is_handed_off_any_more_to_a_node_that_is_lost_drained_stopped_or_removed() {
    for command in [
        Command::DrainNode { node: OTHER, wanted: true },
        Command::StopNode { node: OTHER, boot: BootEpoch(1) },
        losing(NodeLoss { node: OTHER, boot: BootEpoch(1), losses: 0 }, vec![]),
        Command::RemoveNode { node: OTHER },
    ] {
        let shown = format!("{command:?}");
        let mut log = Log::formed(4);
        log.hand_off(SHARD, OTHER);

        log.ok(command);

        assert_eq!(log.state.shards()[&SHARD].handoff(), None, "{shown}");
        log.release(SHARD);
        assert_eq!(log.owner(SHARD), None, "{shown}");
    }
}

#[test]
fn after_a_recovery_one_node_goes_on_and_every_epoch_is_above_all_before() {
    let mut log = Log::formed(3);
    log.start(THIRD, 1);
    log.hand_off(ShardId(1), THIRD);
    log.release(ShardId(1));
    let before = [0, 1].map(|shard| log.epoch(ShardId(shard)));

    log.ok(Command::Recover { node: THIRD, gone: vec![NODE, NodeId(55)] });

    assert_eq!(log.state.nodes().keys().collect::<Vec<_>>(), [&THIRD]);
    assert!([NODE, OTHER, NodeId(55)].iter().all(|id| log.state.is_gone(*id)));
    assert!(!log.state.is_gone(THIRD));
    assert_eq!([0, 1, 2].map(|shard| log.owner(ShardId(shard))), [None, Some(THIRD), None]);
    assert_eq!(log.state.lead(), None);

    // The lost nodes may have used other epochs in the meantime, at any index. The new ones must be higher.
    log.start(THIRD, 2);
    let orphans = [0, 2].map(|shard| ShardMove { shard: ShardId(shard), from: None, to: THIRD });
    log.ok(Command::Assign(orphans.to_vec()));
    let unseen = Epoch { generation: 1, index: LogIndex(u64::MAX) };
    for shard in [0, 1, 2].map(ShardId) {
        assert!(log.epoch(shard) > unseen && log.epoch(shard) > before[0].max(before[1]));
    }
}

#[test]
fn removed_nodes_are_remembered_and_not_without_end() {
    let mut log = Log::formed(1);
    for id in 100..100 + GONE_MAX as u64 {
        log.ok(Command::RemoveNode { node: NodeId(id) });
    }
    // A node that is removed again counts as the latest one.
    log.ok(Command::RemoveNode { node: NodeId(100) });
    log.ok(Command::RemoveNode { node: NodeId(99) });

    assert!(log.state.is_gone(NodeId(100)) && log.state.is_gone(NodeId(99)));
    assert!(!log.state.is_gone(NodeId(101)));
}

#[test]
fn a_node_that_owns_a_shard_is_not_removed() {
    let mut log = Log::formed(4);

    let outcome = log.apply(Command::RemoveNode { node: NODE });

    assert_eq!(outcome, Outcome::Refused(CommandRefusal::StillOwns { shards: 4 }));
    assert!(log.state.nodes().contains_key(&NODE));
}

#[test]
fn a_node_that_owns_nothing_is_removed_and_removing_it_again_is_no_error() {
    let mut log = Log::formed(4);

    log.ok(Command::RemoveNode { node: OTHER });
    log.ok(Command::RemoveNode { node: OTHER });

    assert_eq!(log.state.nodes().keys().collect::<Vec<_>>(), [&NODE]);
}

#[test]
fn commands_for_an_unknown_node_are_refused() {
    let mut log = Log::formed(1);
    let loss = NodeLoss { node: THIRD, boot: BootEpoch(1), losses: 0 };

    for command in [
        Command::ReturnNode(loss),
        Command::DrainNode { node: THIRD, wanted: true },
        Command::StopNode { node: THIRD, boot: BootEpoch(1) },
    ] {
        assert_eq!(log.apply(command), Outcome::Refused(CommandRefusal::Unknown));
    }
}

fn batch(node: NodeId) -> Command {
    let sent = Some(BatchSender { node, boot: BootEpoch(1), number: 1 });
    let op = KvOperation::Increment { path: KeyPath::new("default", "n"), by: 1, ttl_ms: None };
    Command::Kv(KvBatch { sent, now_ms: 0, ops: vec![op] })
}

fn counted(revision: u64, value: i64) -> Outcome {
    Outcome::User(vec![KvOutcome::Number { revision, value }])
}

#[test]
fn a_node_that_was_removed_changes_nothing_and_leaves_nothing_behind() {
    let mut log = Log::formed(1);
    log.start(THIRD, 1);
    assert_eq!(log.apply(batch(OTHER)), counted(1, 1));
    let before = log.state.kv().clone();
    assert_eq!(log.apply(batch(THIRD)), counted(2, 2));
    assert_ne!(*log.state.kv(), before);

    log.lose(THIRD);
    log.ok(Command::RemoveNode { node: THIRD });

    assert_eq!(log.apply(batch(THIRD)), Outcome::Refused(CommandRefusal::Unknown));
    assert_eq!(log.apply(batch(OTHER)), counted(1, 1), "it is remembered as it was");
    assert_eq!(log.state.kv().revision(), 2);
}

#[test]
fn a_recovery_keeps_what_the_survivor_has_and_leaves_revisions_out() {
    let mut log = Log::formed(1);
    assert_eq!(log.apply(batch(NODE)), counted(1, 1));

    log.ok(Command::Recover { node: NODE, gone: vec![OTHER] });

    let after = log.state.kv();
    let counter = after.get(&KeyPath::new("default", "n")).expect("it is kept");
    assert!(after.revision() > 1 << 32 && counter.modified == 1);
}
