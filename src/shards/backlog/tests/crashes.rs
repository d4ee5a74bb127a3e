//! Events on which the bot crashes.

use super::*;

impl Rig {
    /// Reports that a process has crashed, with the events up to `written` unhandled.
    fn report_crash(&mut self, process: &Process, written: u64) {
        self.acknowledge(process, written, 0);
        self.backlog.queue(process.bot_shard).unwrap().release(process.id, ShardId(0), true);
    }

    /// Lets two processes crash on the only event. Returns the third, which has just got its guilds.
    fn after_two_crashes() -> (Self, Process) {
        let mut rig = Self::new();
        rig.push("MESSAGE_CREATE", GUILDS[0], 1);
        for claim in [1, 2] {
            let process = rig.start(0, claim);
            rig.report_crash(&process, 1);
        }
        let third = rig.start(0, 3);
        (rig, third)
    }
}

#[test]
fn events_on_which_each_process_crashes_are_skipped_in_the_end_and_counted() {
    let mut rig = Rig::new();
    rig.push("MESSAGE_CREATE", GUILDS[0], 100);

    let survives = |claim: &u64| {
        let process = rig.start(0, *claim);
        rig.wait(3);
        while let got = process.got()
            && let Some(last) = got.last()
        {
            if got.contains(&50) {
                rig.report_crash(&process, *last);
                return false;
            }
            rig.acknowledge(&process, *last, *last);
        }
        true
    };
    let survivor = (1..=10).find(survives);

    assert_eq!((survivor, rig.backlog.bytes()), (Some(4), 0));
    assert!(matches!(rig.dropped()[..], [(DropReason::Crashes, 1..=25)]), "{:?}", rig.dropped());
}

#[test]
fn a_bot_that_crashes_anyway_blames_no_event() {
    let mut rig = Rig::new();
    rig.push("MESSAGE_CREATE", GUILDS[0], 100);

    for claim in 1..=9 {
        let process = rig.start(0, claim);
        rig.wait(1);
        rig.report_crash(&process, process.got().pop().unwrap_or_default());
    }

    assert_eq!((rig.start(0, 10).got().len(), rig.dropped()), (100, vec![]));
}

#[test]
fn the_third_crash_counts_although_its_process_has_subscribed_again() {
    let (mut rig, third) = Rig::after_two_crashes();
    rig.wait(3);
    assert_eq!(third.got(), [1]);

    let again = rig.subscribe((0, 3), Needs::Nothing, 1).unwrap();
    rig.report_crash(&again, 1);

    rig.start(0, 4);
    assert_eq!(rig.dropped(), [(DropReason::Crashes, 1)]);
}

#[test]
fn a_second_subscription_neither_ends_nor_prolongs_the_probation() {
    let (mut rig, _) = Rig::after_two_crashes();
    rig.wait(2);

    let again = rig.subscribe((0, 3), Needs::Nothing, 0).unwrap();

    assert!(again.got().is_empty());
    rig.wait(1);
    assert_eq!(again.got(), [1]);
}

#[test]
fn a_crash_that_is_reported_twice_counts_once() {
    let mut rig = Rig::new();
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    let first = rig.start(0, 1);
    rig.report_crash(&first, 1);

    let again = rig.subscribe((0, 1), Needs::Nothing, 1).unwrap();
    rig.report_crash(&again, 1);

    assert_eq!(rig.start(0, 2).got(), [1], "one crash makes no suspect");
}
