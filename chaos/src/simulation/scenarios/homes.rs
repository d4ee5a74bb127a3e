//! A bot without a setting, which stays on its home.

use apolo::{api::ChangeRequest, state::copies::HomeWait};

use super::*;

impl Stage {
    /// Three hosts without a setting, and a bot that the owner has started on one of them.
    fn at_home(&mut self) -> (&mut Run, &'static Process, usize) {
        self.settings = "";
        let (run, bot, at) = self.hosts(3, "");
        run.faults.chooses_homes = false;
        (run, bot, at)
    }
}

impl Run {
    fn start_on(&self, machine: usize) {
        let node = self.cluster.machines[machine].name();
        self.cluster.machines[machine].change(ChangeRequest::StartOn { node, bot_shard: None });
    }

    /// Whether each process so far has run on this machine.
    fn has_run_only_on(&self, machine: usize) -> bool {
        self.world.processes.lock().iter().all(|process| process.machine() == Some(machine))
    }
}

scenarios!(
    fn a_bot_stays_through_a_restart_of_each_node(stage: &mut Stage) {
        let (run, _, at) = stage.at_home();

        for machine in 0..3 {
            run.stop(&[machine]);
            run.pass(seconds(8));
            run.is_whole();
        }

        run.loses_nothing(15);
        assert!(run.has_run_only_on(at));
    }

    fn a_bot_stays_through_a_drain_a_power_cut_and_broken_code(stage: &mut Stage) {
        // Under `--repeats off`, the power cut may cost the last events.
        stage.settings = "--repeats on";
        let (run, bot, at) = stage.hosts(3, "");
        run.suffer([Drained(at)]);
        run.pass(seconds(15));
        assert!(bot.is_alive());
        run.allow_repeats();

        run.edit([at], |code| code.is_broken = true);
        run.kill(at);
        run.logs(20, "`apolo start --on NODE`");
        run.is_whole();
        run.pass(seconds(20));
        run.edit([at], |code| code.is_broken = false);

        run.loses_nothing(45);
        assert!(run.has_run_only_on(at));
    }

    fn a_stopped_bot_starts_on_the_chosen_node_and_stays_there(stage: &mut Stage) {
        let (run, _, at) = stage.at_home();
        let chosen = (at + 2) % 3;
        run.stop_bot();
        run.within(1, "the chosen node knows of the end", |run| {
            let node = run.world.node(chosen).expect("it runs");
            node.probe.raft.states().borrow().running_host(None).is_none()
        });

        run.start_on(chosen);

        assert_eq!(run.only_process(10).machine(), Some(chosen));
        for machine in [at, chosen] {
            run.stop(&[machine]);
            run.pass(seconds(8));
            run.is_whole();
        }
        assert_eq!(run.only_process(10).machine(), Some(chosen));
        run.loses_nothing(5);
    }

    fn a_home_that_returns_after_a_start_elsewhere_ends_its_process(stage: &mut Stage) {
        let (run, old, at) = stage.at_home();
        let lost = run.id(at);
        let chosen = (at + 1) % 3;
        run.allow_repeats();
        run.suffer(run.faults.isolate(at));
        run.within(10, "the loss", |run| !run.states.newest.is_host(lost));
        run.pass(seconds(15));

        run.start_on(chosen);
        run.within(10, "a second process", |run| run.world.living().len() == 2);
        run.is_whole();

        assert_eq!(run.only_process(15).machine(), Some(chosen));
        run.pass(seconds(10));
        assert!(!old.is_alive());
    }

    fn a_bot_whose_home_leaves_waits_for_the_owner(stage: &mut Stage) {
        let (run, _, at) = stage.at_home();
        let chosen = (at + 2) % 3;
        run.world.votes.lock().forget_quorum();

        run.cluster.machines[at].is_leaving = true;

        run.logs(30, "the bot has no home, because its node was removed");
        run.pass(seconds(20));
        assert!(run.world.living().is_empty() && run.world.processes.lock().len() == 1);
        assert_eq!(run.states.newest.home_waits(), [(None, HomeWait::Cleared)]);
        run.start_on(chosen);
        assert_eq!(run.only_process(10).machine(), Some(chosen));
        run.loses_nothing(5);
    }
);
