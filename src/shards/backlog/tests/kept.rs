//! Which events survive a move, and how the others are counted.

use super::*;
use apolo_discord::gateway::ReplayBuffer;

const HALF_BUFFER: usize = ReplayBuffer::LARGEST.half() as usize;

#[test]
fn the_checkpoint_passes_a_waiting_event_only_once_the_cluster_knows_and_the_next_owner_counts_it()
{
    let mut rig = Rig::new();
    rig.push("MESSAGE_CREATE", GUILDS[0], HALF_BUFFER + 100);
    assert_eq!(rig.backlog.checkpoint(), Sequence(0));

    let note = rig.backlog.note(Sequence(0)).unwrap();
    rig.backlog.noted(&note);
    assert_eq!(rig.backlog.checkpoint(), Sequence(100));

    let mut next = Rig::after(100, rig.backlog.note(Sequence(60)).as_ref());
    assert_eq!(next.dropped(), [(DropReason::Moved, 100)]);
    assert_eq!(next.subscribe((0, 5), Needs::Nothing, 99).err(), Some(SubscribeRefusal::Gap));
    assert!(next.subscribe((1, 6), Needs::Nothing, 0).is_ok());
}

#[test]
fn a_backlog_is_noted_at_a_quarter_of_discords_buffer_and_holds_the_checkpoint_for_half() {
    let mut rig = Rig::new();
    rig.backlog.kept.buffer = ReplayBuffer::of(4);
    rig.push("MESSAGE_CREATE", GUILDS[0], 75);
    assert_eq!(rig.backlog.note(Sequence(0)), None);

    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    let note = rig.backlog.note(Sequence(0)).unwrap();
    rig.backlog.noted(&note);
    assert_eq!(rig.backlog.checkpoint(), Sequence(0));

    rig.push("MESSAGE_CREATE", GUILDS[0], 324);
    assert_eq!(rig.backlog.checkpoint(), Sequence(250));
}

#[test]
fn the_checkpoint_does_not_wait_for_named_events_and_the_next_owner_counts_them() {
    for is_stopping in [false, true] {
        let mut rig = Rig::new();
        rig.push("MESSAGE_CREATE", GUILDS[0], 30);
        rig.backlog.kept.named = at(20);
        assert_eq!(rig.backlog.checkpoint(), Sequence(0), "the cluster does not know yet");

        if is_stopping {
            rig.backlog.stop();
        } else {
            let note = rig.backlog.note(Sequence(0)).unwrap();
            rig.backlog.noted(&note);
        }

        assert_eq!(rig.backlog.checkpoint(), Sequence(20));
        let next = Rig::after(20, rig.backlog.note(Sequence(20)).as_ref());
        assert_eq!(next.dropped(), [(DropReason::Moved, 20)]);
    }
}

#[test]
fn the_events_of_a_hung_process_are_noted_only_if_its_entry_node_would_be_lost_with_the_owner() {
    let lost = vec![(DropReason::Moved, 20)];
    for (is_here, seconds, is_stopping, expected) in [
        (true, 5, false, lost),
        (true, 4, false, vec![]),
        (true, 5, true, vec![]),
        (false, 5, false, vec![]),
    ] {
        let mut rig = Rig::new();
        let process = rig.start(0, 5);
        rig.push("MESSAGE_CREATE", GUILDS[0], 30);
        rig.acknowledge(&process, 30, 0);
        rig.backlog.kept.named = at(20);
        rig.wait(seconds);

        rig.backlog.follow_entry_nodes(|_| is_here, rig.now);
        if is_stopping {
            rig.backlog.stop();
            rig.backlog.follow_entry_nodes(|_| is_here, rig.now);
        }

        assert_eq!(rig.backlog.checkpoint(), Sequence(if expected.is_empty() { 20 } else { 0 }));
        let next = Rig::after(20, rig.backlog.note(Sequence(20)).as_ref());
        assert_eq!(next.dropped(), expected, "{is_here}, {seconds} s, {is_stopping}");
    }
}

#[test]
fn events_that_were_written_to_a_process_that_lost_its_place_count_as_lost_in_a_move() {
    let mut rig = Rig::new();
    let process = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[0], HALF_BUFFER + 100);
    rig.acknowledge(&process, rig.taken, 0);

    rig.backlog.queue(process.bot_shard).unwrap().overrun();

    let next = Rig::after(100, rig.backlog.note(Sequence(100)).as_ref());
    assert_eq!(next.dropped(), [(DropReason::Moved, 100)]);
}

#[test]
fn the_events_since_the_last_note_are_all_counted_even_if_they_do_not_divide_evenly() {
    let behind = vec![(bot_shard(0), 10), (bot_shard(1), 10)];

    let next = Rig::after(25, Some(&BacklogNote { counted: at(20), behind }));

    let lost = [0, 1].map(|index| next.backlog.queues[&index].dropped().counts.clone());
    assert_eq!(lost, [12, 13].map(|events| [(DropReason::Moved, events)]));
}

#[test]
fn a_new_owner_counts_the_events_up_to_the_checkpoint_whether_the_note_is_older_or_newer() {
    let note = BacklogNote { counted: at(3_000), behind: vec![(bot_shard(0), 2_900)] };
    let lost = |checkpoint| {
        Rig::after(checkpoint, Some(&note)).backlog.queues[&0].dropped().counts.clone()
    };

    assert_eq!(lost(3_400), [(DropReason::Moved, 3_300)]);
    assert_eq!(lost(2_600), [(DropReason::Moved, 2_500)]);
}

#[test]
fn the_numbers_before_a_newer_note_that_bring_a_bot_shard_nothing_do_not_lower_its_loss() {
    let note = BacklogNote { counted: at(30), behind: vec![(bot_shard(0), 25)] };
    let mut next = Rig::after(20, Some(&note));

    next.push("MESSAGE_CREATE", GUILDS[0], 3);
    // An earlier RESUMED has used this number.
    next.taken += 1;
    next.push("MESSAGE_CREATE", GUILDS[1], 2);
    next.push("MESSAGE_CREATE", GUILDS[0], 4);
    next.push("RESUMED", GUILDS[0], 1);
    next.push("MESSAGE_CREATE", GUILDS[0], 5);

    assert_eq!(next.dropped(), [(DropReason::Moved, 25 - 3 - 4)]);
}
