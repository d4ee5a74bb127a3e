//! The bot's node is drained or stops, and the successor has a trial.

use super::*;
use crate::simulation::plan::millis;

const FAILED_TRIAL: &str = "the bot does not move to this node";

/// The machines other than this one.
const fn others(at: usize) -> [usize; 2] {
    [(at + 1) % 3, (at + 2) % 3]
}

impl Run {
    /// Waits until a process other than `old` has its guilds.
    #[track_caller]
    pub(super) fn successor_of(&mut self, old: &Process) -> &'static Process {
        let find = |run: &Self| {
            let mut all = run.world.living().into_iter();
            all.find(|process| process.id != old.id && process.got.lock().ready_at.is_some())
        };
        self.within(15, "a successor has its guilds", |run| find(run).is_some());
        find(self).expect("it was just found")
    }

    /// Waits until the first successor has the bot, although a second process has started on the old node.
    #[track_caller]
    fn moves_at_the_first_try(&mut self, from: usize, limit: u64) {
        self.within(limit, "the bot leaves the drained node", |run| {
            for machine in others(from) {
                assert_eq!(run.states.newest.failure_of(run.id(machine)), None);
            }
            let living = run.world.living();
            run.states.newest.copies().placed.len() == 1
                && living.iter().all(|process| process.machine() != Some(from))
        });
        self.only_process(5);
        self.loses_nothing(5);
        assert_eq!(self.world.processes.lock().len(), 3);
    }

    /// Drains the bot's node while both other machines have this code, with which the bot must stay.
    fn stays_despite(&mut self, bot: &Process, code: impl Fn(&mut Habits), limit: u64) {
        let at = bot.machine().expect("a node has started it");
        self.edit(others(at), code);

        self.suffer([Drained(at)]);

        self.within(limit, "both successors fail", |run| {
            others(at)
                .iter()
                .all(|machine| run.states.newest.failure_of(run.id(*machine)).is_some())
        });
        assert_eq!(self.only_process(10).id, bot.id);
        self.pass(seconds(10));
        self.loses_nothing(2);
        assert_eq!((logged(FAILED_TRIAL), self.world.processes.lock().len()), (2, 3));
        assert_eq!(bot.count("READY"), 1);
    }
}

scenarios!(
    fn a_drained_bot_stays_while_its_successors_crash_and_moves_once_one_works(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.stays_despite(bot, |habits| habits.crashes_after = Some(seconds(2)), 30);
        let [mended, _] = others(at);

        run.edit([mended], |habits| habits.crashes_after = None);
        run.cluster.machines[mended].stop();

        run.within(40, "the old process ends", |_| !bot.is_alive());
        assert_eq!(run.only_process(5).machine(), Some(mended));
        run.loses_nothing(2);
    }

    fn a_drained_bot_stays_while_its_successors_hang(stage: &mut Stage) {
        let (run, bot, _) = stage.hosts(3, "");

        run.stays_despite(bot, |habits| habits.hangs_after = Some(seconds(2)), 80);
    }

    fn a_drained_bot_stays_while_the_children_of_its_successors_crash(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, bot, _) = stage.hosts(3, "");

        run.stays_despite(bot, |habits| habits.crashes_after = Some(seconds(2)), 30);
    }

    fn a_drained_bot_stays_while_its_successors_crash_in_their_ready_listeners(stage: &mut Stage) {
        stage.habits.prepares = Some(seconds(3));
        let (run, bot, _) = stage.hosts(3, "");

        run.stays_despite(bot, |habits| habits.crashes_after = Some(seconds(1)), 30);
    }

    fn a_node_that_stops_keeps_the_bot_until_a_successor_has_passed(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.cluster.effects.insert(Down(at));
        run.cluster.machines[at].stop();
        let first = run.successor_of(bot);
        run.pass(seconds(4));

        first.crash();

        run.within(1, "the crash", |_| !first.is_alive());
        let second = run.successor_of(bot);
        run.pass(seconds(4));
        assert!(bot.is_alive() && second.machine() != first.machine());
        assert_eq!(run.only_process(10).id, second.id);
        run.loses_nothing(5);
    }

    fn a_node_that_stops_keeps_the_bot_for_45_s_if_all_successors_fail(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.edit(others(at), |habits| habits.crashes_after = Some(seconds(2)));
        run.cluster.effects.insert(Down(at));

        run.cluster.machines[at].stop();

        run.pass(seconds(40));
        run.loses_nothing(2);
        assert_eq!(run.only_process(1).id, bot.id);
        run.edit(0..3, |habits| habits.crashes_after = None);
        run.within(10, "the stop ends", |run| run.world.node(at).is_none());
        run.only_process(15);
        run.loses_nothing(5);
    }

    fn a_drained_bot_outlasts_a_successor_whose_node_is_lost_in_its_trial(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.suffer([Drained(at)]);
        let first = run.successor_of(bot).machine().expect("a node has started it");
        run.edit([3 - at - first], |habits| habits.start = seconds(20));
        run.pass(seconds(2));
        run.allow_repeats();

        run.kill(first);

        run.pass(seconds(15));
        run.loses_nothing(5);
        assert!(bot.is_alive());
        assert_eq!(run.only_process(25).machine(), Some(3 - at - first));
    }

    fn the_old_process_gets_the_events_while_a_successor_cleans_up_after_a_freeze(
        stage: &mut Stage,
    ) {
        stage.habits.cleanup = seconds(9);
        let (run, bot, at) = stage.hosts(3, "");
        run.let_lead(at);
        run.suffer([Drained(at)]);
        let successor = run.successor_of(bot);
        let frozen = successor.machine().expect("a node has started it");
        run.edit([3 - at - frozen], |habits| habits.start = seconds(30));
        run.pass(seconds(2));
        run.allow_repeats();
        run.suffer([Drained(at), Frozen(frozen)]);
        run.logs(5, "a copy of the bot is stopped");
        run.pass(seconds(1));

        run.suffer([Drained(at)]);
        run.logs(5, "this node's copy of the bot is no longer needed");

        let before = successor.count("MESSAGE_CREATE");
        run.loses_nothing(2);
        assert!(successor.is_alive());
        assert_eq!(successor.count("MESSAGE_CREATE"), before);
    }

    fn the_new_process_of_a_deploy_leaves_a_slow_successor_its_trial(stage: &mut Stage) {
        let (run, _, at) = stage.hosts(3, "");
        run.edit(others(at), |habits| habits.start = seconds(20));
        // The deploy's process logs in before the successor, while that loads its guilds, or in its trial.
        let start = millis(19_000, 24_000);
        run.edit([at], |habits| habits.start = start);
        run.allow_repeats();
        run.deploy();

        run.suffer([Drained(at)]);

        run.moves_at_the_first_try(at, 35);
    }

    fn a_process_that_restarts_on_the_old_node_leaves_the_successor_its_trial(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.edit([at], |habits| habits.start = seconds(1));
        run.suffer([Drained(at)]);
        run.successor_of(bot);

        bot.crash();

        run.moves_at_the_first_try(at, 15);
    }

    fn a_process_that_restarts_on_the_old_node_takes_over_from_a_hung_successor(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.edit([at], |habits| habits.start = seconds(1));
        run.suffer([Drained(at)]);
        let successor = run.successor_of(bot);
        run.edit(others(at), |habits| habits.start = seconds(30));

        bot.crash();
        successor.hang();

        run.within(1, "the crash", |_| !bot.is_alive());
        let restarted = run.successor_of(successor);
        assert_eq!(restarted.machine(), Some(at));
        run.loses_nothing(5);
    }

    fn code_that_crashes_in_a_move_and_in_a_deploy_leaves_the_old_process(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.edit(0..3, |habits| habits.crashes_after = Some(seconds(2)));
        // The deploy's process logs in during the trial of either successor, or after both.
        let start = millis(2_000, 12_000);
        run.edit([at], |habits| habits.start = start);
        run.allow_repeats();
        run.deploy();

        run.suffer([Drained(at)]);

        assert!(run.deployed(30).is_err());
        run.within(30, "both successors fail", |run| {
            others(at)
                .iter()
                .all(|machine| run.states.newest.failure_of(run.id(*machine)).is_some())
        });
        assert_eq!(run.only_process(10).id, bot.id);
        assert_eq!((logged(FAILED_TRIAL), run.world.processes.lock().len()), (2, 4));
        run.loses_nothing(5);
    }

    fn with_stop_first_a_successor_has_no_trial(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "--deploy stop-first");

        run.suffer([Drained(at)]);

        let successor = run.successor_of(bot);
        assert!(!bot.is_alive());
        assert_eq!(run.only_process(2).id, successor.id);
    }
);
