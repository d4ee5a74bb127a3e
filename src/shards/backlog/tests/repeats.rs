//! Tests of a backlog under `--repeats off`.

use super::*;
use crate::backlog::doubt::DoubtEnd;
use apolo_base::model::BootEpoch;
use apolo_discord::gateway::DiscordClock;

/// The id of the last message that the bot may have read, by its time.
const LAST_ID: u64 = 5_000 << 22;

/// The backlog of an owner that has resumed after event 10.
fn resumed() -> Rig {
    let mut rig = Rig::after(10, None);
    rig.backlog.forbid_repeats(DoubtEnd::After(DiscordClock::made_at(LAST_ID)));
    rig
}

/// The same, if Discord had nothing to replay.
fn running() -> Rig {
    let mut rig = resumed();
    rig.backlog.note_replay(at(10));
    rig
}

fn crash(rig: &mut Rig, process: &Process) {
    rig.backlog.queue(process.bot_shard).unwrap().release(process.id, ShardId(0), true);
}

#[test]
fn a_crash_costs_the_written_events_and_the_next_guilds_contain_their_changes() {
    let mut rig = running();
    let old = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 2);
    rig.acknowledge(&old, 13, 11);
    crash(&mut rig, &old);

    let new = rig.start(0, 6);

    assert_eq!((new.got(), rig.dropped()), (vec![14], vec![(DropReason::Repeat, 2)]));
    let listed = new.opening.list(vec![GUILDS[0]], [].into_iter());
    assert_eq!(listed, [ListedGuild { guild: GUILDS[0], before: Some(Sequence(14)) }]);
}

#[test]
fn the_loss_of_the_entry_node_costs_all_that_was_sent_to_it() {
    let mut rig = running();
    let old = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);
    rig.backlog.queue(old.bot_shard).unwrap().lose_reader(Delivery::Ended);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);

    let resumed = rig.subscribe((0, 6), Needs::List, 0).unwrap();

    assert_eq!((resumed.got(), rig.dropped()), (vec![13], vec![(DropReason::Repeat, 2)]));
}

#[test]
fn a_process_does_not_resume_across_a_change_that_it_may_have_missed() {
    let mut rig = running();
    rig.start(0, 5);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);

    assert_eq!(rig.open((0, 6), Needs::List, 0).err(), Some(SubscribeRefusal::Gap));
}

#[test]
fn after_a_failover_a_new_process_waits_for_the_end_of_the_replay_and_gets_none_of_it() {
    let mut rig = resumed();
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);
    assert_eq!(rig.open((0, 6), Needs::Guilds, 0).err(), Some(SubscribeRefusal::NotNow));
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);

    rig.backlog.note_replay(at(13));

    assert_eq!((rig.start(0, 6).got(), rig.dropped()), (vec![14], vec![(DropReason::Repeat, 3)]));
}

#[test]
fn a_process_that_outlives_a_failover_loses_nothing() {
    let mut rig = resumed();
    rig.push("MESSAGE_CREATE", GUILDS[0], 3);

    let process = rig.subscribe((0, 5), Needs::Nothing, 11).unwrap();

    assert_eq!((process.got(), rig.dropped()), (vec![12, 13], vec![]));
}

#[test]
fn a_process_that_asks_for_its_guilds_anew_after_a_failover_gets_none_of_the_replay() {
    let mut rig = resumed();
    rig.push("MESSAGE_CREATE", GUILDS[0], 4);
    rig.backlog.note_replay(at(13));

    let process = rig.subscribe((0, 5), Needs::Guilds, 11).unwrap();

    assert_eq!((process.got(), rig.dropped()), (vec![14], vec![(DropReason::Repeat, 2)]));
}

#[test]
fn a_crash_during_a_failover_costs_only_what_the_entry_node_has_written() {
    let mut rig = resumed();
    let old = rig.subscribe((0, 5), Needs::Nothing, 12).unwrap();
    crash(&mut rig, &old);

    rig.push("MESSAGE_CREATE", GUILDS[0], 4);
    rig.backlog.note_replay(at(14));

    assert_eq!(rig.start(0, 6).got(), [13, 14]);
}

#[test]
fn the_late_report_of_a_replaced_claim_saves_none_of_the_replay() {
    let mut rig = resumed();
    rig.backlog.queue(bot_shard(0)).unwrap().set_committed_claim(epoch(6));
    let replaced = rig.subscribe((0, 5), Needs::Nothing, 12).unwrap();
    crash(&mut rig, &replaced);

    rig.push("MESSAGE_CREATE", GUILDS[0], 5);
    rig.backlog.note_replay(at(14));

    assert_eq!(rig.start(0, 7).got(), [15]);
}

#[test]
fn events_that_an_old_process_has_not_acknowledged_in_a_deploy_do_not_come_back() {
    let mut rig = running();
    let old = rig.predecessor(0);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);
    let new = rig.start(0, 6);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.acknowledge_lent(&old, &[11]);

    rig.backlog.queue(old.bot_shard).unwrap().leave(old.id, rig.now);

    assert_eq!((new.got(), rig.dropped()), (vec![13], vec![(DropReason::Repeat, 1)]));
}

#[test]
fn another_number_of_bot_shards_gets_no_repeats_either() {
    let mut rig = running();
    rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.push("MESSAGE_CREATE", GUILDS[1], 1);

    rig.total = 1;

    assert_eq!(rig.start(0, 6).got(), [12]);
}

#[test]
fn a_stopping_shard_calls_its_events_unread_only_if_all_that_were_sent_are_handled() {
    for (handled, expected) in [(13, Some(vec![Sequence(12), Sequence(13)])), (12, None)] {
        let mut rig = running();
        let other = rig.start(1, 5);
        rig.push("MESSAGE_CREATE", GUILDS[0], 1);
        rig.push("MESSAGE_CREATE", GUILDS[1], 2);
        rig.acknowledge(&other, 13, handled);

        assert_eq!(rig.backlog.end_unread(Sequence(10), rig.now), expected);
    }
}

#[test]
fn the_doubt_ends_at_the_first_event_that_is_later_than_the_bots_end() {
    let mut rig = resumed();
    let message = |id: u64| format!(r#"{{"id":"{id}","guild_id":"{}"}}"#, GUILDS[0]);
    rig.push_data("MESSAGE_CREATE", &message(LAST_ID));
    rig.push("MESSAGE_DELETE", GUILDS[0], 1);
    rig.push_data("MESSAGE_CREATE", &message(LAST_ID + (1 << 22)));
    rig.push("MESSAGE_DELETE", GUILDS[0], 1);
    rig.push_data("MESSAGE_CREATE", &message(LAST_ID));

    rig.backlog.note_replay(at(15));

    assert_eq!(rig.start(0, 6).got(), [13, 14, 15]);
    assert_eq!(rig.dropped(), [(DropReason::Repeat, 2)]);
}

#[test]
fn a_replay_that_is_not_in_doubt_comes_whole() {
    let mut rig = Rig::after(10, None);
    rig.backlog.forbid_repeats(DoubtEnd::AtStart);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);

    rig.backlog.note_replay(at(12));

    assert_eq!(rig.start(0, 6).got(), [11, 12]);
}

#[test]
fn a_second_move_takes_only_the_events_in_doubt() {
    let mut rig = resumed();
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);
    rig.backlog.note_replay(at(12));
    rig.push("MESSAGE_CREATE", GUILDS[0], 3);

    rig.backlog.stop();

    assert_eq!(rig.dropped(), [(DropReason::Repeat, 2)]);
    assert_eq!(rig.backlog.checkpoint(), Sequence(12));
    assert_eq!(
        rig.backlog.end_unread(Sequence(10), rig.now),
        Some(vec![Sequence(11), Sequence(12)])
    );
}

#[test]
fn a_shard_that_stops_during_its_replay_leaves_the_doubt_to_the_next_owner() {
    let mut rig = resumed();
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);

    rig.backlog.stop();

    assert_eq!((rig.backlog.end_unread(Sequence(10), rig.now), rig.dropped()), (None, vec![]));
}

#[test]
fn an_orderly_end_is_recorded_with_repeats_too() {
    let mut rig = Rig::after(10, None);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);

    assert_eq!(rig.backlog.end_unread(Sequence(10), rig.now), Some(vec![]));
}

#[test]
fn a_mark_counts_only_for_the_next_process_and_in_its_own_session() {
    let later = Checkpoint { session: SessionNumber(2), ..at(99) };
    for (boot, replayed, expected) in
        [(6, at(99), at(12)), (7, at(99), at(99)), (4, at(99), at(99)), (6, later, later)]
    {
        let folder = tempfile::tempdir().unwrap();
        let open = |boot| Arc::new(SentMarks::open(folder.path().join("marks"), BootEpoch(boot)));
        open(5).of(ShardId(1), at(10)).note_replay(at(12));

        let mark = open(boot).of(ShardId(1), Checkpoint { sequence: Sequence(10), ..replayed });

        assert_eq!(mark.note_replay(replayed), expected);
    }
}

#[test]
fn a_new_process_learns_that_an_old_one_has_got_an_event_behind_a_waiting_change() {
    let has_lent = [GUILDS[0], GuildId(GUILDS[0].0 + 1)].map(|guild| {
        let mut rig = running();
        let old = rig.predecessor(0);
        rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);
        rig.push("MESSAGE_CREATE", guild, 1);
        rig.acknowledge_lent(&old, &old.got());

        rig.open((0, 6), Needs::Guilds, 0).unwrap().opening.has_lent
    });

    assert_eq!(has_lent, [false, true]);
}
