//! Processes that report when they are ready.

use super::*;

scenarios!(
    fn a_bot_with_a_ready_listener_handles_every_event_of_a_crash_a_deploy_and_a_lost_machine(
        stage: &mut Stage,
    ) {
        (stage.habits.prepares, stage.habits.ignores) = (Some(seconds(2)), true);
        let (run, bot, at) = stage.hosts(3, "");

        bot.crash();
        run.loses_nothing(5);
        run.deploy();
        assert_eq!(run.deployed(12), Ok(()));
        run.kill(at);

        run.loses_nothing(10);
    }

    fn without_a_report_commands_come_at_once_and_messages_after_ten_seconds(stage: &mut Stage) {
        stage.habits.prepares = Some(FOREVER);
        let run = stage.nodes(1, "");
        let process = run.launch(0, [0, 1]);
        let guild = run.guilds()[0];
        run.within(5, "it has its guilds", |_| process.got.lock().ready_at.is_some());
        run.pass(seconds(1));

        run.world.discord.lock().interact(guild);

        run.within(1, "the command comes", |_| process.count("INTERACTION_CREATE") == 1);
        run.pass(seconds(8));
        assert_eq!((process.count("MESSAGE_CREATE"), run.serving().len()), (0, 0));
        run.loses_nothing(2);
    }

    fn messages_wait_while_another_connection_loads_its_guilds(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.ignores) = (Some(seconds(20)), true);
        let run = stage.nodes(1, "");
        run.launch(0, [0, 2]);
        let slow =
            Habits { guild: seconds(1) / 50, prepares: Some(seconds(2)), ..Habits::default() };
        let slow = Process::start(run.world, [1, 2], None, slow);
        run.within(5, "it begins to load", |_| slow.count("READY") == 1);

        slow.block(seconds(15));

        run.loses_nothing(22);
    }

    fn the_old_process_answers_for_as_long_as_a_ready_listener_blocks(stage: &mut Stage) {
        stage.habits.prepares = Some(seconds(2));
        let (run, ..) = stage.hosts(1, "");
        run.set_events_per_second(0.0);
        run.edit([0], |habits| habits.hangs_after = Some(seconds(1)));

        run.deploy();

        for _ in 0..18 {
            run.loses_nothing(1);
            run.pass(seconds(1));
        }
        assert!(run.deployed(10).is_err());
    }

    fn a_child_that_crashes_in_its_ready_listener_fails_the_deploy(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.has_manager) = (Some(seconds(2)), true);
        let (run, old, _) = stage.hosts(1, "");
        run.edit([0], |habits| habits.crashes_after = Some(seconds(1)));

        run.deploy();

        assert!(run.deployed(10).is_err_and(|error| error.contains("before it got ready")));
        assert_eq!(run.only_process(5).id, old.id);
    }

    fn a_handoff_during_a_deploy_gives_no_event_to_a_process_that_is_not_ready(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.ignores) = (Some(seconds(4)), true);
        let (run, _, at) = stage.hosts(3, "");
        let new = run.deploy();
        run.within(5, "it has its guilds", |_| new.got.lock().ready_at.is_some());

        run.suffer([Drained((at + 1) % 3)]);

        assert_eq!(run.deployed(15), Ok(()));
        run.loses_nothing(2);
    }

    fn a_drain_gives_no_message_to_a_restarted_process_that_is_not_ready(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.ignores) = (Some(seconds(2)), true);
        let (run, bot, at) = stage.hosts(3, "");
        bot.crash();
        run.logs(5, "the bot has received its guilds");

        run.suffer([Drained((at + 1) % 3)]);

        run.loses_nothing(4);
    }

    fn shards_are_balanced_only_after_a_restarted_process_is_ready(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.ignores) = (Some(seconds(4)), true);
        let (run, bot, at) = stage.hosts(3, "");
        let emptied = (at + 1) % 3;
        run.suffer([Drained(emptied)]);
        run.within(5, "its shards have moved", |run| !run.has_shards(emptied));
        run.suffer([]);
        // They are due to move back 30 s later.
        run.pass(seconds(26));

        bot.crash();

        run.within(10, "the shards are balanced", |run| run.has_shards(emptied));
        run.loses_nothing(5);
    }

    fn a_manager_whose_child_keeps_crashing_in_its_ready_listener_is_replaced(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.has_manager) = (Some(seconds(2)), true);
        let (run, bot, at) = stage.hosts(3, "");

        run.edit([at], |habits| habits.crashes_after = Some(seconds(1)));
        bot.crash();

        assert_ne!(run.only_process(20).machine(), Some(at));
    }
);
