//! What the owner does with the bot.

use apolo::api::ChangeRequest;

use super::*;

impl Run {
    /// Waits for as long as `apolo stop` would.
    pub(super) fn stop_bot(&mut self) {
        self.cluster.machines[0].change(ChangeRequest::Stop);
        self.within(20, "every copy has ended", |run| {
            let state = &run.states.newest;
            state.copies().placed.keys().all(|copy| state.bot_stop().ended.contains(copy))
        });
        assert!(self.world.living().is_empty());
    }

    /// Stops the bot, and starts it again after the trouble. No process may run in between.
    pub(super) fn stop_bot_during(&mut self, trouble: impl FnOnce(&mut Self)) -> &'static Process {
        self.stop_bot();
        let started = self.world.processes.lock().len();
        trouble(self);
        self.pass(seconds(5));
        assert_eq!(self.world.processes.lock().len(), started);
        let running =
            (0..3).find(|machine| self.world.node(*machine).is_some()).expect("a node runs");
        self.cluster.machines[running].change(ChangeRequest::Start { timeout_ms: None });
        self.only_process(30)
    }
}

scenarios!(
    fn a_stop_outlasts_a_restart_and_a_failover_and_loses_nothing(stage: &mut Stage) {
        stage.habits.cleanup = seconds(4);
        let (run, _, at) = stage.hosts(3, "");

        run.stop_bot_during(|run| {
            run.stop(&[at]);
            run.is_whole();
            run.pass(seconds(60));
            run.kill(at);
        });

        run.loses_nothing(5);
        assert_eq!(run.identifies_spent(), 0);
    }

    fn a_single_node_restarts_without_its_stopped_bot(stage: &mut Stage) {
        let (run, ..) = stage.hosts(1, "");

        run.stop_bot_during(|run| {
            run.allow_repeats();
            run.kill(0);
            run.is_whole();
        });

        run.loses_nothing(5);
    }

    fn a_stop_ends_a_deploy_and_the_bot_starts_where_it_was(stage: &mut Stage) {
        let (run, _, at) = stage.hosts(3, "");
        let new = run.deploy();
        run.serves(5, new);

        let bot = run.stop_bot_during(|run| assert!(run.deployed(0).is_err()));

        assert_eq!(bot.machine(), Some(at));
        run.loses_nothing(5);
    }

    fn a_leaking_bot_is_renewed_three_times_and_always_answers(stage: &mut Stage) {
        stage.habits.leaks = 1;
        let (run, ..) = stage.hosts(1, "--bot-memory 40MiB");
        run.set_events_per_second(0.0);

        let end = now() + seconds(190);
        while now() < end {
            run.loses_nothing(1);
            run.pass(seconds(1));
        }

        assert_eq!(run.world.living()[0].id, 3);
    }

    fn a_node_that_is_cut_off_during_a_renewal_ends_both_processes(stage: &mut Stage) {
        stage.habits.leaks = 1;
        let (run, old, at) = stage.hosts(3, "--bot-memory 40MiB");
        run.edit([at], |code| code.start = seconds(60));
        run.within(70, "the renewal begins", |run| run.world.living().len() == 2);
        let new = run.world.living()[1];
        run.allow_repeats();

        run.suffer(run.faults.isolate(at));

        run.within(18, "both processes end", |_| !old.is_alive() && !new.is_alive());
        assert_eq!((logged("so it stops its copy"), logged("so it pauses its copy")), (1, 0));
        run.is_whole();
        assert_ne!(run.only_process(10).machine(), Some(at));
    }

    fn a_bot_that_starts_above_its_limit_gets_one_warning_and_no_renewal(stage: &mut Stage) {
        stage.habits.leaks = 10;
        let (run, bot, _) = stage.hosts(1, "--bot-memory 40MiB");

        run.pass(seconds(120));

        assert_eq!((logged("raise the limit"), run.only_process(2).id), (1, bot.id));
    }

    fn a_renewal_with_broken_code_leaves_the_old_process_running(stage: &mut Stage) {
        stage.habits.leaks = 1;
        let (run, bot, _) = stage.hosts(1, "--bot-memory 40MiB");

        run.edit([0], |habits| habits.is_broken = true);
        run.pass(seconds(120));

        assert_eq!((logged("so it is renewed"), run.only_process(2).id), (1, bot.id));
    }
);
