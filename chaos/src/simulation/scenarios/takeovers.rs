//! Each event reaches one process while processes replace each other.

use super::*;

/// Returns the old process, and a new one that has taken over and does not read its guilds.
fn begin_takeover(
    stage: &mut Stage,
    nodes: usize,
) -> (&mut Run, &'static Process, &'static Process) {
    stage.habits.guild = Duration::from_millis(20);
    let run = stage.nodes(nodes, "");
    let old = run.connect(0, [0, 1]);
    run.set_events_per_second(0.0);
    run.loses_nothing(2);
    let new = run.launch(nodes - 1, [0, 1]);
    run.within(2, "the old process hands over", |_| new.count("READY") == 1);
    new.block(FOREVER);
    (run, old, new)
}

scenarios!(
    fn any_number_of_bot_shards_gets_each_event_once_by_discords_formula(stage: &mut Stage) {
        let run = stage.nodes(3, "");

        for total in [1, 3, 5, 16] {
            let all: Vec<_> =
                (0..total).map(|index| run.launch(index as usize % 3, [index, total])).collect();

            all.iter().for_each(|process| run.serves(10, process));
            run.loses_nothing(2);
            run.has_right_guilds();
            assert_eq!(
                all.iter().map(|process| process.count("GUILD_CREATE")).sum::<usize>(),
                run.guilds().len()
            );
        }
        assert_eq!(run.identifies_spent(), 0);
    }

    fn nothing_repeats_while_a_node_with_a_long_lease_is_frozen(stage: &mut Stage) {
        let run = stage.nodes(3, "--profile wan");
        let [leader, frozen, other] = run.leader_first();
        run.connect(leader, [0, 1]);
        run.loses_nothing(2);

        run.suffer([Frozen(frozen)]);
        run.connect(other, [0, 1]);

        run.loses_nothing(10);
    }

    fn the_old_process_answers_while_the_new_one_loads_and_returns_if_that_one_ends(
        stage: &mut Stage,
    ) {
        let (run, old, new) = begin_takeover(stage, 3);
        let guild = run.guilds()[0];

        let [message, role] =
            [false, true].map(|is_role| run.world.discord.lock().cause(guild, is_role));
        run.world.discord.lock().interact(guild);

        run.within(1, "the command comes", |_| old.count("INTERACTION_CREATE") == 1);
        assert_eq!(old.got.lock().events.last(), Some(&message));
        new.block(Duration::ZERO);
        run.within(3, "the change comes", |_| new.got.lock().events == [role]);
        assert_eq!(["INTERACTION_CREATE", "known role"].map(|name| new.count(name)), [0, 0]);
        new.kill();
        run.serves(5, old);
    }

    fn a_process_that_returns_after_a_failover_gets_no_lent_event_again(stage: &mut Stage) {
        let (run, old, new) = begin_takeover(stage, 3);
        // This change waits for the new process, so the next owner replays all later events.
        let guilds = run.guilds();
        let (changed, others) = guilds.split_at(run.world.plan.shards as usize);
        changed.iter().for_each(|guild| _ = run.world.discord.lock().cause(*guild, true));
        let lent: Vec<_> = others.iter().map(|guild| run.write(*guild)).collect();
        run.pass(seconds(2));
        assert!(
            run.has_shards(1) && lent.iter().all(|event| old.got.lock().events.contains(event))
        );

        run.kill(1);
        run.pass(seconds(4));
        new.kill();

        run.serves(10, old);
        run.loses_nothing(5);
        let events = old.got.lock().events.clone();
        assert_eq!(events.iter().filter(|event| lent.contains(event)).count(), lent.len());
    }

    fn a_process_that_returns_before_it_is_ready_gets_no_event_too_early(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.ignores) = (Some(seconds(8)), true);
        let run = stage.nodes(1, "");
        let old = run.launch(0, [0, 1]);
        run.within(2, "it has its guilds", |_| old.got.lock().ready_at.is_some());
        let new = run.launch(0, [0, 1]);
        run.within(2, "the old process hands over", |_| new.count("READY") == 1);

        new.kill();

        run.loses_nothing(10);
        assert_eq!(old.count("READY"), 1);
    }

    fn the_new_process_gets_the_events_that_the_old_one_hangs_with(stage: &mut Stage) {
        let (run, old, new) = begin_takeover(stage, 1);
        run.loses_nothing(1);

        old.hang();
        new.block(seconds(1));

        run.loses_nothing(10);
    }

    fn with_spares_one_of_three_replicas_gets_ready_and_the_next_when_it_dies(stage: &mut Stage) {
        let run = stage.nodes(3, "--spares true");
        let replicas = [0, 1, 2].map(|machine| run.launch(machine, [0, 1]));
        let ready = || replicas.iter().map(|replica| replica.count("READY")).sum::<usize>();
        run.pass(seconds(5));
        assert_eq!(ready(), 1);

        run.serving()[0].kill();

        run.loses_nothing(10);
        assert_eq!(ready(), 2);
    }

    fn old_processes_serve_while_another_number_of_shards_starts_one_by_one(stage: &mut Stage) {
        let run = stage.nodes(3, "");
        (0..3).for_each(|index| _ = run.connect(0, [index, 3]));

        for index in 0..4 {
            run.connect(1, [index, 4]);
            run.guilds()
                .into_iter()
                .for_each(|guild| _ = run.world.discord.lock().cause(guild, true));
            run.loses_nothing(3);
        }

        run.has_right_guilds();
    }

    fn a_version_that_crashes_soon_after_it_is_ready_costs_no_event(stage: &mut Stage) {
        stage.habits.handler = Duration::from_millis(800);
        let run = stage.nodes(1, "");

        (0..4).for_each(|_| run.connect(0, [0, 1]).kill());
        run.connect(0, [0, 1]);

        run.loses_nothing(30);
        assert_eq!(logged("crashed three times"), 0);
    }
);
