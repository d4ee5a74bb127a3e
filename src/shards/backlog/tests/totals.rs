//! Tests of a change from two bot shards to three.

use super::*;

/// Guilds of the third of three bot shards: one of the first of two, and one of the second.
const LAST: [GuildId; 2] = [GuildId(2 << 22), GuildId(5 << 22)];

/// Both old processes have handed over, and only the first new one runs.
fn begun() -> (Rig, [Process; 2], Process) {
    let mut rig = Rig::new();
    let old = [0, 1].map(|index| rig.predecessor(index));
    rig.total = 3;
    let first = rig.start(0, 6);
    (rig, old, first)
}

#[test]
fn each_old_process_keeps_a_guild_and_its_changes_until_the_new_one_has_begun() {
    let (mut rig, old, first) = begun();

    rig.push("GUILD_ROLE_CREATE", LAST[0], 1);
    [LAST[0], LAST[1], GUILDS[1]]
        .into_iter()
        .for_each(|guild| rig.push("MESSAGE_CREATE", guild, 1));
    assert_eq!((old[0].got(), old[1].got(), first.got()), (vec![1, 2], vec![3], vec![4]));
    let [_, last] = [1, 2].map(|index| rig.start(index, 7));
    rig.push("MESSAGE_CREATE", LAST[0], 1);
    rig.acknowledge_lent(&old[0], &[1, 2]);
    rig.acknowledge_lent(&old[1], &[3]);

    let listed = last.opening.list(vec![LAST[0]], [].into_iter());
    assert_eq!((listed[0].before, last.got()), (Some(Sequence(5)), vec![5]));
    assert!(
        old.iter().all(|process| matches!(process.deliveries.try_recv(), Ok(Delivery::Relieved)))
    );
}

#[test]
fn an_event_that_was_lent_before_the_change_does_not_come_again() {
    let mut rig = Rig::new();
    let old = rig.predecessor(0);
    rig.push("MESSAGE_CREATE", LAST[0], 1);

    rig.total = 3;
    let new = rig.start(2, 6);
    rig.acknowledge_lent(&old, &[1]);

    assert_eq!((old.got(), new.got(), rig.backlog.bytes()), (vec![1], vec![], 0));
}

#[test]
fn a_change_waits_for_a_new_process_that_is_getting_its_guilds() {
    let (mut rig, old, _first) = begun();
    let new = rig.open((2, 7), Needs::Guilds, 0).unwrap();

    for name in ["MESSAGE_CREATE", "GUILD_ROLE_CREATE", "MESSAGE_CREATE", "INTERACTION_CREATE"] {
        rig.push(name, LAST[0], 1);
    }
    rig.acknowledge_lent(&old[0], &[1, 4]);
    rig.backlog.queue(new.bot_shard).unwrap().start(new.id, rig.now);

    assert_eq!((old[0].got(), new.got()), (vec![1, 4], vec![2, 3]));
}

#[test]
fn an_old_process_that_hangs_delays_a_new_one_for_five_seconds_at_most() {
    let (mut rig, _old, _first) = begun();
    rig.push("GUILD_ROLE_CREATE", LAST[0], 1);
    rig.push("MESSAGE_CREATE", LAST[0], 1);
    let new = rig.start(2, 7);
    rig.wait(4);
    assert!(new.got().is_empty());

    rig.wait(1);

    assert_eq!((new.got(), rig.dropped()), (vec![2], vec![(DropReason::Superseded, 1)]));
}

#[test]
fn a_stopping_shard_waits_for_an_old_process_and_the_next_owner_skips_its_events() {
    let (mut rig, old, _first) = begun();
    rig.push("GUILD_CREATE", LAST[1], 1);
    rig.push("GUILD_ROLE_CREATE", LAST[0], 1);
    rig.backlog.stop();
    assert!(!rig.backlog.settle(rig.now));

    rig.acknowledge_lent(&old[0], &[2]);

    assert!(rig.backlog.settle(rig.now));
    assert_eq!(rig.backlog.handled_early(Sequence(0)), [Sequence(2)]);
}

#[test]
fn events_that_were_handled_before_a_failover_stay_handled() {
    let mut rig = Rig::after(10, None);
    let old = rig.subscribe((0, 5), Needs::Nothing, 12).unwrap();
    rig.acknowledge(&old, 12, 12);
    rig.total = 3;
    rig.open((0, 6), Needs::Nothing, 0).unwrap();
    assert_eq!(rig.open((2, 7), Needs::Guilds, 0).err(), Some(SubscribeRefusal::NotNow));

    [LAST[1], LAST[0], LAST[0]].into_iter().for_each(|guild| rig.push("MESSAGE_CREATE", guild, 1));

    assert_eq!(rig.start(2, 7).got(), [11, 13]);
}

#[test]
fn an_event_whose_intent_the_old_process_lacks_waits_for_the_new_one_of_any_total() {
    for (total, index) in [(2, 0), (3, 2)] {
        let mut rig = Rig::new();
        let old = rig.predecessor(0);
        rig.total = total;
        let new = rig.open((index, 6), Needs::Guilds, 0).unwrap();

        rig.push("TYPING_START", LAST[0], 1);
        rig.push("MESSAGE_CREATE", LAST[0], 1);
        rig.acknowledge_lent(&old, &[2]);
        rig.backlog.queue(new.bot_shard).unwrap().start(new.id, rig.now);

        assert_eq!((old.got(), new.got()), (vec![2], vec![1]));
    }
}
