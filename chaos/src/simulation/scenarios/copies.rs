//! Bots that hang, crash, or can't start on some machines.

use super::*;
use crate::simulation::troubles::no_links;

impl Run {
    /// Waits until the bot has left a machine, and has lost nothing. Returns its new machine.
    #[track_caller]
    fn moves_from(&mut self, from: usize, limit: u64) -> usize {
        self.within(limit, "the bot moves", |run| {
            run.serving().iter().any(|process| process.machine() != Some(from))
        });
        self.loses_nothing(15);
        self.only_process(15).machine().expect("a node has started it")
    }

    /// A guild whose events reach this machine through the relay.
    fn guild_at_another_node(&self, machine: usize) -> GuildId {
        let is_elsewhere = |guild: &GuildId| {
            let shard = shard_of(*guild, self.world.plan.shards as usize);
            !self.states.newest.shards()[&shard].is_owned_by(self.id(machine))
        };
        self.guilds().into_iter().find(is_elsewhere).expect("each node has shards")
    }
}

scenarios!(
    fn a_bot_that_hangs_is_restarted_after_a_minute(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");

        bot.hang();

        run.pass(seconds(59));
        assert!(bot.is_alive());
        assert_eq!(run.only_process(15).machine(), Some(at));
        run.loses_nothing(10);
    }

    fn a_single_node_only_warns_of_a_bot_that_hangs(stage: &mut Stage) {
        stage.settings = "";
        let (run, bot, _) = stage.hosts(1, "");

        bot.hang();

        run.logs(65, "or a debugger");
        bot.block(seconds(15));
        assert_eq!(run.only_process(30).id, bot.id);
    }

    fn a_bot_that_keeps_crashing_once_it_is_ready_moves(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.edit([at], |habits| habits.crashes_after = Some(seconds(2)));

        bot.crash();

        run.moves_from(at, 20);
    }

    fn a_fatal_event_costs_three_crashes_while_connections_are_replaced(stage: &mut Stage) {
        let (run, _, at) = stage.hosts(3, "--profile wan");
        run.set_events_per_second(0.0);
        // Events of the last second would be dropped with the fatal one.
        run.pass(seconds(3));
        run.suffer([Effect::Links { round_trip: Duration::from_millis(200), loss_percent: 0 }]);
        let fatal = run.write(run.guild_at_another_node(at));
        run.world.events.lock().fatal = Some(fatal);

        let late = now() + seconds(90);
        while dropped() == 0 && now() < late {
            run.replace_connections();
        }

        let processes = run.world.processes.lock().clone();
        let crashed = processes.iter().filter(|process| process.got.lock().events.contains(&fatal));
        assert_eq!((crashed.count(), dropped()), (3, 1));
        run.set_events_per_second(5.0);
        assert_eq!(run.only_process(15).machine(), Some(at));
    }

    fn a_copy_that_cleans_up_after_a_cut_does_not_displace_its_successor(stage: &mut Stage) {
        stage.habits.cleanup = seconds(9);
        let (run, bot, at) = stage.hosts(3, "--deploy stop-first");
        run.allow_repeats();
        run.suffer(run.faults.isolate(at));
        run.logs(15, "is cut off");

        run.suffer([]);

        assert_eq!([bot, run.only_process(15)].map(|process| process.count("READY")), [1, 1]);
    }

    fn a_new_leader_soon_declares_a_loss_although_a_node_has_just_returned(stage: &mut Stage) {
        let (run, _, mut at) = stage.hosts(3, "");
        for round in 0..4 {
            let leader = (at + round % 2) % 3;
            run.ask_to_lead(leader);
            run.within(5, "it leads", |run| {
                run.states.newest.lead().is_some_and(|lead| lead.node == run.id(leader))
            });
            run.pass(Duration::from_millis(rand::random_range(50..300)));
            run.allow_repeats();

            run.suffer(run.faults.isolate(at));

            run.logs(3, NODE_IS_LOST);
            run.within(10, "the bot moves", |run| {
                run.serving().iter().any(|process| process.machine() != Some(at))
            });
            run.is_whole();
            at = run.only_process(15).machine().expect("a node has started it");
        }
    }

    fn a_manager_whose_child_crashed_during_a_cut_does_not_end_its_successor(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, bot, at) = stage.hosts(3, "");
        run.let_lead((at + 1) % 3);
        run.edit(0..3, |habits| habits.start = seconds(8));
        run.edit([at], |habits| habits.is_stuck = true);
        run.allow_repeats();
        run.suffer(run.faults.isolate(at));
        bot.crash();
        run.pass(seconds(4));

        run.is_whole();

        assert_ne!(run.only_process(10).machine(), Some(at));
    }

    fn the_bot_is_paused_without_a_quorum_and_answers_soon_after_its_return(stage: &mut Stage) {
        let (run, bot, _) = stage.hosts(3, "");
        run.suffer(no_links(run.world));
        run.pass(seconds(30));
        assert!(*bot.is_paused.lock());

        run.is_whole();

        run.loses_nothing(3);
        assert_eq!((run.only_process(2).id, bot.count("READY")), (bot.id, 1));
    }

    fn a_paused_copy_ends_without_waking_if_it_has_a_successor(stage: &mut Stage) {
        stage.habits.cleanup = seconds(9);
        let (run, bot, at) = stage.hosts(3, "");
        run.allow_repeats();
        run.suffer(run.faults.isolate(at));
        run.within(13, "the pause", |_| *bot.is_paused.lock());

        run.is_whole();

        assert!(run.only_process(5).id != bot.id && *bot.is_paused.lock());
    }

    fn a_pause_ends_the_copy_after_two_minutes(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.allow_repeats();

        (1..3).for_each(|nth| run.kill((at + nth) % 3));

        run.within(135, "the end", |_| !bot.is_alive());
    }

    fn a_bot_that_never_moves_runs_on_while_its_node_is_cut_off(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "--bot-moves never");
        run.allow_repeats();

        run.suffer(run.faults.isolate(at));

        run.pass(seconds(25));
        assert!(bot.is_alive() && !*bot.is_paused.lock());
    }

    fn a_manager_that_gives_up_after_a_crash_on_repeated_events_is_restarted(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, bot, _) = stage.hosts(1, "");
        bot.crash();
        run.only_process(5);
        run.edit([0], |habits| habits.is_stuck = true);

        bot.crash();

        assert_ne!(run.only_process(40).id, bot.id);
    }

    fn on_a_single_node_a_process_without_its_connection_counts_as_hung(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, bot, _) = stage.hosts(1, "");
        run.edit([0], |habits| habits.start = seconds(70));

        bot.crash();

        run.logs(62, "or a debugger");
        assert_eq!(run.only_process(15).id, bot.id);
    }

    fn a_bot_that_never_moves_is_restarted_if_its_connection_stays_away(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, bot, at) = stage.hosts(3, "--bot-moves never --hang-timeout 60s");
        run.edit([at], |habits| habits.is_stuck = true);

        bot.crash();

        run.pass(seconds(59));
        assert!(bot.is_alive());
        assert_eq!(run.only_process(15).machine(), Some(at));
        run.loses_nothing(10);
    }

    fn a_bot_without_its_connection_is_restarted_if_no_other_machine_can_run_it(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, bot, at) = stage.hosts(3, "");
        run.edit([(at + 1) % 3, (at + 2) % 3], |habits| habits.is_broken = true);
        run.edit([at], |habits| habits.is_stuck = true);

        bot.crash();

        run.pass(seconds(119));
        assert!(bot.is_alive());
        assert_eq!(run.only_process(20).machine(), Some(at));
    }

    fn a_successor_that_hangs_before_it_logs_in_is_replaced(stage: &mut Stage) {
        let (run, _, at) = stage.hosts(3, "");
        run.edit(0..3, |habits| habits.is_stuck = true);

        run.kill(at);

        run.within(5, "a successor starts", |run| run.world.living().len() == 1);
        run.pass(seconds(40));
        run.edit(0..3, |habits| habits.is_stuck = false);
        assert_eq!(run.only_process(15).id, 2);
        run.loses_nothing(10);
    }

    fn a_manager_whose_child_keeps_crashing_is_replaced(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, bot, at) = stage.hosts(3, "");
        run.edit([at], |habits| habits.is_broken = true);

        bot.crash();

        run.moves_from(at, 70);
    }

    fn a_bot_that_starts_on_one_machine_only_returns_there_when_it_is_mended(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.edit(0..3, |habits| habits.is_broken = true);
        bot.crash();
        let has_tried = |run: &Run, nth| {
            run.world.processes.lock().iter().any(|process| process.machine() == Some(nth))
        };
        run.within(30, "all machines try", |run| (0..3).all(|nth| has_tried(run, nth)));

        run.edit([at], |habits| habits.is_broken = false);

        assert_eq!(run.only_process(45).machine(), Some(at));
        run.loses_nothing(10);
    }

    fn a_bot_that_has_become_slow_to_start_is_not_stopped(stage: &mut Stage) {
        let (run, bot, _) = stage.hosts(3, "");
        run.edit(0..3, |habits| habits.start = seconds(70));

        bot.crash();

        run.within(65, "a second copy starts", |run| run.world.living().len() == 2);
        assert_eq!(run.only_process(35).id, bot.id + 1);
        run.loses_nothing(10);
    }

    fn the_bot_outlasts_a_short_lapse_and_leaves_nodes_that_are_drained_or_leave(
        stage: &mut Stage,
    ) {
        let (run, bot, at) = stage.hosts(3, "");

        run.suffer([1, 2].map(|nth| Frozen((at + nth) % 3)));
        run.within(3, "the lease ends", |run| !run.cluster.machines[at].has_lease());
        run.is_whole();
        assert_eq!(run.only_process(10).id, bot.id);
        run.suffer([Drained(at)]);
        let second = run.moves_from(at, 10);
        run.suffer([]);
        run.world.votes.lock().forget_quorum();
        run.cluster.machines[second].is_leaving = true;

        run.moves_from(second, 10);
    }

    fn a_node_ends_its_bot_before_it_leaves_if_the_successor_is_late(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.set_events_per_second(20.0);
        run.edit(0..3, |habits| habits.start = seconds(55));
        run.world.votes.lock().forget_quorum();
        run.cluster.machines[at].is_leaving = true;

        run.logs(55, "left the cluster");

        assert!(!bot.is_alive());
        run.loses_nothing(60);
    }

    fn the_bot_answers_after_a_restart_of_its_node_a_crash_and_a_power_cut(stage: &mut Stage) {
        let (run, _, first) = stage.hosts(3, "");

        run.stop(&[first]);
        let second = run.moves_from(first, 0);
        run.is_whole();
        run.pass(seconds(10));
        run.serving()[0].crash();
        run.pass(seconds(1));
        run.kill(second);

        run.moves_from(second, 10);
        assert_eq!(run.identifies_spent(), 0);
    }
);
