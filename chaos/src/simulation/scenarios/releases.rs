//! Rolling updates in which each node names its code with `--bot-release`.

use super::*;

impl Stage {
    /// Three hosts whose release has passed, and the bot's machine.
    fn released(&mut self, flags: &str) -> (&mut Run, usize) {
        self.habits.release = Some("old");
        let (run, _, at) = self.hosts(3, flags);
        run.within(10, "the first start passes", |run| run.states.newest.has_passed(run.id(at)));
        (run, at)
    }
}

impl Run {
    /// Restarts a node with other code. Returns the process that has run meanwhile.
    fn update(&mut self, machine: usize, code: Habits) -> &'static Process {
        self.stop(&[machine]);
        let bot = self.only_process(10);
        self.edit([machine], |habits| *habits = code);
        self.is_whole();
        self.within(5, "it is a host", |run| run.states.newest.is_host(run.id(machine)));
        bot
    }

    fn new_code(&self) -> Habits {
        Habits { release: Some("new"), ..self.world.plan.habits }
    }

    #[track_caller]
    fn fails_on(&mut self, machine: usize, limit: u64) {
        self.within(limit, "the copy fails", |run| {
            run.states.newest.failure_of(run.id(machine)).is_some()
        });
    }
}

scenarios!(
    fn a_good_release_has_one_trial(stage: &mut Stage) {
        let (run, at) = stage.released("");
        let first = (at + 1) % 3;

        run.update(first, run.new_code());
        run.within(15, "the release passes", |run| run.states.newest.has_passed(run.id(first)));
        let others = [at, (at + 2) % 3].map(|machine| run.update(machine, run.new_code()).id);

        assert_eq!((others, run.only_process(5).machine()), ([1, 1], Some(first)));
        run.loses_nothing(2);
    }

    fn a_release_that_crashes_hangs_or_never_logs_in_fails_once_and_the_old_one_goes_on(
        stage: &mut Stage,
    ) {
        let (run, at) = stage.released("");
        let new = run.new_code();
        let soon = Some(seconds(2));

        for code in [
            Habits { is_broken: true, ..new },
            Habits { crashes_after: soon, ..new },
            Habits { crashes_after: soon, has_manager: true, ..new },
            Habits { hangs_after: soon, ..new },
            Habits { is_stuck: true, ..new },
        ] {
            let old = run.update(at, code);
            run.fails_on(at, 50);

            assert_eq!(run.only_process(10).id, old.id);
            assert!(run.states.newest.awaits_trial(run.id(at)));
            run.loses_nothing(10);
        }
        run.update(at, run.world.plan.habits);

        assert!(run.states.newest.has_passed(run.id(at)));
        assert_eq!(run.world.processes.lock().len(), 2 + 5);
    }

    fn a_failover_avoids_a_failed_release_and_a_deploy_tries_it_again(stage: &mut Stage) {
        let (run, at) = stage.released("");
        let first = usize::from(at == 0);
        run.update(first, Habits { is_broken: true, ..run.new_code() });
        run.fails_on(first, 10);
        run.edit([first], |habits| habits.is_broken = false);

        run.kill(at);
        assert_eq!(run.only_process(10).machine(), Some(3 - at - first));
        run.is_whole();
        run.deploy();

        run.within(30, "the release passes", |run| run.states.newest.has_passed(run.id(first)));
    }

    fn with_stop_first_the_bot_returns_to_the_old_release_after_one_try(stage: &mut Stage) {
        let (run, at) = stage.released("--deploy stop-first");
        let first = (at + 1) % 3;

        run.update(first, Habits { crashes_after: Some(seconds(2)), ..run.new_code() });
        run.within(20, "the trial fails", |run| {
            assert!(run.world.living().len() <= 1);
            run.states.newest.failure_of(run.id(first)).is_some()
        });

        assert_ne!(run.only_process(10).machine(), Some(first));
        run.loses_nothing(5);
    }

    fn without_a_release_the_status_names_a_host_whose_copy_has_failed(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");

        run.edit([at], |habits| habits.is_broken = true);
        bot.crash();

        run.logs(10, "do not continue an update");
        run.update(at, run.world.plan.habits);
        assert_eq!(run.states.newest.failure_of(run.id(at)), None);
    }

    fn the_old_release_answers_for_as_long_as_a_new_ready_listener_blocks(stage: &mut Stage) {
        stage.habits.prepares = Some(seconds(2));
        let (run, at) = stage.released("--hang-timeout 50s");

        run.update(at, Habits { hangs_after: Some(seconds(1)), ..run.new_code() });
        run.set_events_per_second(0.0);

        // The shards are due to be balanced meanwhile.
        for _ in 0..40 {
            run.loses_nothing(1);
            run.pass(seconds(1));
        }
        run.within(30, "the shards are balanced", |run| run.has_shards(at));
        assert!(run.states.newest.claims().granted().all(|claim| claim.is_resumable), "too early");
        run.fails_on(at, 1);
    }
);
