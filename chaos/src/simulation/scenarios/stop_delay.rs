//! A process that has been replaced finishes its commands under `--stop-delay`.

use super::*;

const DELAY: &str = "--stop-delay 90s";

/// What the node logs when the wait begins.
const WAITS: &str = "may finish its commands";

impl Run {
    /// Deploys, and returns the new process once the old one waits.
    #[track_caller]
    fn deploy_until_the_delay(&mut self) -> &'static Process {
        let new = self.deploy();
        self.logs(15, WAITS);
        new
    }

    /// Checks that the old process lives for the whole delay, without events and without a warning.
    #[track_caller]
    fn lives_for_the_delay(&mut self, old: &Process) {
        let got = old.count("MESSAGE_CREATE");

        self.pass(seconds(83));

        assert!(old.is_alive() && old.connected_to.lock().is_some());
        self.loses_nothing(1);
        self.within(4, "the old process ends", |_| !old.is_alive());
        assert_eq!(old.count("MESSAGE_CREATE"), got);
        assert_eq!(logged("was replaced a minute ago"), 0);
    }
}

scenarios!(
    fn the_old_process_of_a_deploy_gets_its_signal_after_the_delay(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, DELAY);

        let new = run.deploy_until_the_delay();

        run.lives_for_the_delay(old);
        assert_eq!(run.deployed(2), Ok(()));
        assert_eq!(run.only_process(2).id, new.id);
    }

    fn the_old_process_of_a_renewal_gets_its_signal_after_the_delay(stage: &mut Stage) {
        stage.habits.leaks = 1;
        let (run, old, _) = stage.hosts(1, "--stop-delay 90s --bot-memory 40MiB");
        run.edit([0], |code| code.leaks = 0);

        run.logs(80, WAITS);

        run.lives_for_the_delay(old);
    }

    fn the_old_process_of_a_move_gets_its_signal_after_the_delay(stage: &mut Stage) {
        let (run, old, at) = stage.hosts(3, DELAY);

        run.suffer([Drained(at)]);

        run.logs(20, WAITS);
        run.lives_for_the_delay(old);
        assert_ne!(run.only_process(3).machine(), Some(at));
    }

    fn a_stopping_node_does_not_wait_for_the_whole_delay(stage: &mut Stage) {
        let (run, old, at) = stage.hosts(3, DELAY);
        let began = now();

        run.stop(&[at]);

        assert!(!old.is_alive() && now() - began >= seconds(45));
        assert_eq!((logged(WAITS), logged("has not moved")), (1, 0));
        run.loses_nothing(2);
    }

    fn a_crash_of_the_new_process_ends_the_delay(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, DELAY);
        let new = run.deploy_until_the_delay();
        run.pass(seconds(10));

        new.crash();

        run.within(4, "the old process ends", |_| !old.is_alive());
        assert!(run.only_process(5).id > new.id);
        run.loses_nothing(2);
    }

    fn the_delay_ends_when_the_old_process_stands_in_for_a_child(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, old, _) = stage.hosts(1, DELAY);
        let new = run.deploy_until_the_delay();
        run.edit([0], |code| code.start = seconds(10));

        new.crash();

        run.within(8, "the old process ends", |_| !old.is_alive());
        assert_eq!(run.only_process(15).id, new.id);
        run.loses_nothing(2);
    }

    fn the_delay_of_a_move_ends_when_the_old_process_stands_in(stage: &mut Stage) {
        let (run, old, at) = stage.hosts(3, DELAY);
        run.suffer([Drained(at)]);
        let new = run.successor_of(old);
        run.logs(10, WAITS);
        run.edit(0..3, |code| code.start = seconds(10));

        new.crash();

        run.within(8, "the old process ends", |_| !old.is_alive());
        assert_ne!(run.only_process(15).machine(), Some(at));
        run.loses_nothing(2);
    }

    fn the_end_of_the_old_process_ends_the_delay(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, DELAY);
        let new = run.deploy_until_the_delay();

        old.crash();

        assert_eq!(run.deployed(2), Ok(()));
        assert_eq!(run.only_process(2).id, new.id);
    }

    fn a_hang_of_the_new_process_fails_the_deploy_and_the_old_one_goes_on(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, DELAY);
        let new = run.deploy_until_the_delay();

        new.hang();

        assert!(run.deployed(45).is_err());
        assert_eq!(run.only_process(5).id, old.id);
    }

    fn a_move_during_a_deploy_gives_the_new_process_the_delay(stage: &mut Stage) {
        let (run, old, at) = stage.hosts(3, DELAY);
        let new = run.deploy_until_the_delay();

        run.suffer([Drained(at)]);

        run.logs(20, WAITS);
        run.pass(seconds(60));
        assert!(!old.is_alive() && new.is_alive());
    }

    fn a_move_that_overtakes_a_deploy_gives_the_old_process_the_delay(stage: &mut Stage) {
        let (run, old, at) = stage.hosts(3, DELAY);
        run.edit(0..3, |code| code.start = seconds(1));
        run.edit([at], |code| code.start = seconds(4));
        let new = run.deploy();

        run.suffer([Drained(at)]);

        run.logs(20, WAITS);
        assert!(!new.is_alive());
        run.lives_for_the_delay(old);
    }

    fn a_deploy_that_begins_in_the_trial_of_a_move_does_not_wait_for_its_delay(stage: &mut Stage) {
        let (run, old, at) = stage.hosts(3, DELAY);
        run.suffer([Drained(at)]);
        run.successor_of(old);

        let fix = run.deploy();

        assert!(!old.is_alive());
        run.serves(5, fix);
    }

    fn the_delay_holds_up_no_fix(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, DELAY);
        run.deploy_until_the_delay();

        let fix = run.deploy();

        assert!(!old.is_alive());
        run.serves(5, fix);
        run.loses_nothing(2);
    }

    fn the_delay_of_a_move_holds_up_no_deploy(stage: &mut Stage) {
        let (run, old, at) = stage.hosts(3, DELAY);
        run.suffer([Drained(at)]);
        run.logs(20, WAITS);

        let fix = run.deploy();

        assert!(!old.is_alive());
        run.serves(5, fix);
    }

    fn the_delay_holds_up_no_stop(stage: &mut Stage) {
        let (run, ..) = stage.hosts(1, DELAY);
        run.deploy_until_the_delay();

        run.stop_bot_during(|_| {});

        run.loses_nothing(5);
    }

    fn a_failed_trial_gets_no_delay(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, DELAY);

        run.deploy_blocking_code(old, seconds(2), 45);

        assert_eq!(logged(WAITS), 0);
    }

    fn a_process_that_has_had_its_signal_gets_no_events_again(stage: &mut Stage) {
        stage.habits.cleanup = seconds(8);
        let (run, old, _) = stage.hosts(1, "");
        let new = run.deploy();
        run.logs(15, "the old one is stopped");
        let got = old.count("MESSAGE_CREATE");

        new.crash();

        run.within(10, "the old process ends", |_| !old.is_alive());
        assert_eq!(old.count("MESSAGE_CREATE"), got);
        run.loses_nothing(10);
    }
);
