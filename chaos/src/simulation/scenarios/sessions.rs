//! A process continues its session at any node, and does not notice where its shards run.

use super::*;

scenarios!(
    fn a_broken_connection_is_resumed_at_any_node(stage: &mut Stage) {
        let run = stage.nodes(3, "");
        let process = run.connect(0, [0, 1]);

        for machine in [0, 1, 2, 2, 0] {
            *process.entry.lock() = Some(machine);
            process.cut.notify_one();
            run.loses_nothing(4);
            run.pass(seconds(1));
        }

        run.has_right_guilds();
        assert_eq!(["RESUMED", "op 9"].map(|name| process.count(name)), [5, 0]);
    }

    fn a_session_that_has_ended_is_not_resumed(stage: &mut Stage) {
        let run = stage.nodes(1, "");
        run.set_events_per_second(0.0);
        let first = run.connect(0, [0, 1]);
        run.pass(seconds(2));
        first.quit.notify_one();

        let second = run.launch(0, [0, 1]);
        let mut got = second.got.lock();
        got.session.clone_from(&first.got.lock().session);
        got.sequence = first.got.lock().sequence;
        drop(got);

        run.loses_nothing(3);
        assert_eq!(["RESUMED", "op 9"].map(|name| second.count(name)), [0, 1]);
    }

    fn a_process_that_has_to_identify_again_gets_no_event_twice(stage: &mut Stage) {
        let run = stage.nodes(1, "");
        let process = run.connect(0, [0, 1]);
        run.allow_repeats();
        run.world.discord.lock().end_a_session(0);
        run.pass(seconds(1));
        run.kill(0);
        run.suffer([]);
        run.within(5, "the RESUME", |_| process.count("RESUMED") == 1);

        // The process has resumed without one shard's guilds, and can't continue once these are known.
        run.set_events_per_second(100.0);

        run.within(20, "the op 9", |_| process.count("op 9") == 1);
        run.loses_nothing(10);
    }

    fn a_single_node_restarts_without_a_lost_or_repeated_event(stage: &mut Stage) {
        let run = stage.nodes(1, "");
        let all = [0, 1].map(|index| run.connect(0, [index, 2]));
        run.loses_nothing(2);

        run.stop(&[0]);
        all[1].got.lock().session = None;
        run.is_whole();

        run.loses_nothing(5);
        run.has_right_guilds();
        assert_eq!(
            (all.map(|process| process.count("READY")), run.identifies_spent()),
            ([1, 2], 0)
        );
    }

    fn no_event_repeats_after_all_nodes_have_stopped_at_once_even_if_one_is_slow(
        stage: &mut Stage,
    ) {
        let run = stage.nodes(3, "--profile wan");
        let all = [0, 1, 2].map(|index| run.connect(0, [index, 3]));
        run.set_events_per_second(0.0);
        run.pass(seconds(3));
        // The owner of this process's shard waits for it when it stops.
        all[0].block(FOREVER);
        run.set_events_per_second(20.0);
        run.pass(seconds(1));

        run.stop(&[0, 1, 2]);
        run.pass(seconds(2));
        all.iter().for_each(|process| process.kill());
        run.is_whole();
        (0..3).for_each(|index| _ = run.connect(0, [index, 3]));

        run.loses_nothing(5);
    }

    fn other_nodes_are_killed_stopped_and_frozen_without_a_lost_or_repeated_event(
        stage: &mut Stage,
    ) {
        let run = stage.nodes(3, "");
        let all = [0, 1, 2, 3, 4].map(|index| run.connect(0, [index, 5]));
        run.loses_nothing(2);

        run.kill(1);
        run.loses_nothing(5);
        run.is_whole();
        run.stop(&[2]);
        run.is_whole();
        run.suffer([Drained(0)]);
        run.pass(seconds(5));
        run.suffer([Drained(0), Frozen(1)]);
        run.loses_nothing(5);

        run.has_right_guilds();
        assert_eq!(all.map(|process| process.count("closed") + process.count("op 9")), [0; 5]);
    }

    fn a_process_gets_all_commands_after_a_false_loss_of_its_entry_node(stage: &mut Stage) {
        let run = stage.nodes(3, "");
        let [_, entry, _] = run.leader_first();
        let process = run.connect(entry, [0, 1]);
        run.loses_nothing(2);
        run.suffer([Frozen(entry)]);
        run.logs(3, NODE_IS_LOST);

        let guilds = run.guilds();
        guilds.iter().for_each(|guild| run.world.discord.lock().interact(*guild));
        run.suffer([]);

        run.within(2, "all commands come", |_| process.count("INTERACTION_CREATE") == guilds.len());
        run.loses_nothing(2);
        assert_eq!((process.count("closed"), dropped()), (0, 0));
    }

    fn a_node_without_its_peers_lets_its_process_go_and_keeps_its_sessions(stage: &mut Stage) {
        let run = stage.nodes(3, "");
        let process = run.connect(0, [0, 1]);
        let sockets = |run: &Run| {
            run.world
                .discord
                .lock()
                .sessions
                .iter()
                .map(|session| session.connection)
                .collect::<Vec<_>>()
        };
        let before = sockets(run);

        run.suffer([Frozen(1), Frozen(2)]);

        run.within(8, "the node lets go", |_| process.count("closed") == 1);
        *process.entry.lock() = Some(1);
        run.is_whole();
        run.loses_nothing(5);
        assert_eq!(sockets(run), before);
    }

    fn a_leader_that_gets_its_quorum_back_replaces_the_node_that_is_still_missing(
        stage: &mut Stage,
    ) {
        let run = stage.nodes(3, "");
        let [leader, back, missing] = run.leader_first();
        let process = run.connect(leader, [0, 1]);
        run.pass(seconds(3));
        run.allow_repeats();
        run.kill(back);
        run.kill(missing);
        run.within(8, "the node lets go", |_| process.count("closed") == 1);

        *process.entry.lock() = Some(back);
        run.suffer([Down(missing)]);

        run.loses_nothing(15);
        assert_eq!(process.count("op 9"), 0);
    }
);
