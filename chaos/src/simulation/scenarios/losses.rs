//! Events that could be lost: those of a shard without guilds, and all under `--repeats off`.

use std::path::Path;

use super::*;
use crate::simulation::discord::Outage;

/// Restarts a single node without the guilds of its first shard, and with so many identifies left.
fn lose_guilds(stage: &mut Stage, identifies: u32) -> &mut Run {
    let folder = stage.folder.clone();
    let run = stage.nodes(1, "");
    run.come_and_go();
    run.stop(&[0]);
    let file = folder.join(run.cluster.machines[0].name()).join("guilds/0");
    std::fs::remove_file(file).expect("the node has written it");
    run.world.discord.lock().foreign_identifies = 1_000 - identifies;
    run.is_whole();
    run
}

/// Connects a process while Discord can't be reached, so that no survey brings the guilds of the first shard.
fn start_without_guilds(stage: &mut Stage) -> (&mut Run, &'static Process) {
    let run = lose_guilds(stage, 400);
    run.set_events_per_second(0.0);
    run.pass(seconds(3));
    // A process gets READY only if the node has just heard Discord. This is a guild of the second shard.
    run.write(GuildId(1 << 22));
    run.pass(seconds(1));
    run.suffer([Effect::NoDiscord(0, Outage::Dropped)]);
    let process = run.launch(0, [0, 1]);
    run.within(15, "it hears of the outage", |_| process.count("GUILD_DELETE") > 0);
    (run, process)
}

/// What a node logs when a process has to wait for Discord.
const NO_READY_YET: &str = "the bot gets no READY yet";

/// Takes Discord from every machine, for longer than an answer counts. A single node has not noticed that yet.
fn cut_lines(run: &mut Run) {
    run.set_events_per_second(0.0);
    run.pass(seconds(2));
    run.suffer(
        (0..run.world.plan.nodes).map(|machine| Effect::NoDiscord(machine, Outage::Dropped)),
    );
    run.pass(seconds(6));
}

/// Whether a process from this one on has got READY.
fn has_ready(run: &Run, first: usize) -> bool {
    run.world.processes.lock()[first..].iter().any(|process| process.count("READY") > 0)
}

/// The bot crashes while the line is down, which lasts for another 45 s.
fn crash_without_a_line(stage: &mut Stage, nodes: usize) {
    let (run, bot, at) = stage.hosts(nodes, "--hang-timeout 10s");
    cut_lines(run);
    let next = run.world.processes.lock().len();

    bot.kill();
    run.pass(seconds(45));

    assert!(!has_ready(run, next));
    assert_eq!(logged(NO_READY_YET), 1);
    let returns = (at + 1) % nodes;
    let others = (0..nodes).filter(|machine| *machine != returns);
    run.suffer(others.map(|machine| Effect::NoDiscord(machine, Outage::Dropped)));
    run.within(if nodes == 1 { 7 } else { 90 }, "it is ready", |run| has_ready(run, next));
    run.is_whole();
    run.loses_nothing(10);
    assert_eq!(run.world.processes.lock().len(), next + 1);
}

/// The two of five machines that alone have some shard's guilds: its owner and its standby.
fn only_holders(run: &mut Run, folder: &Path) -> Vec<usize> {
    let folders: Vec<_> =
        run.cluster.machines.iter().map(|machine| folder.join(machine.name())).collect();
    let holders = |shard| {
        let has_copy = |machine: &usize| folders[*machine].join(format!("guilds/{shard}")).exists();
        (0..5).filter(has_copy).collect::<Vec<_>>()
    };
    let pair = || (0..3).map(holders).find(|machines| machines.len() == 2);
    run.within(30, "only two machines have a shard's guilds", |_| pair().is_some());
    pair().expect("no time has passed")
}

scenarios!(
    fn a_bot_that_is_up_before_its_router_gets_no_ready_until_discord_answers(stage: &mut Stage) {
        let (run, ..) = stage.hosts(1, "--hang-timeout 10s");
        run.set_events_per_second(0.0);
        run.stop(&[0]);
        let next = run.world.processes.lock().len();

        run.suffer([Effect::NoDiscord(0, Outage::Dropped)]);
        run.pass(seconds(45));

        let bot = run.world.processes.lock()[next];
        assert!(bot.is_alive() && bot.count("READY") == 0);
        run.suffer([]);
        run.within(15, "it is ready", |_| bot.count("READY") == 1);
        run.is_whole();
        run.loses_nothing(10);
        assert_eq!(run.world.processes.lock().len(), next + 1);
    }

    fn a_bot_that_crashes_while_the_line_is_down_gets_no_ready_until_it_is_back(stage: &mut Stage) {
        crash_without_a_line(stage, 1);
    }

    fn a_bot_that_crashes_while_no_node_has_a_line_gets_no_ready_until_one_has(stage: &mut Stage) {
        crash_without_a_line(stage, 3);
    }

    fn a_bot_that_crashes_on_the_only_node_without_a_line_gets_ready_at_once(stage: &mut Stage) {
        let (run, bot, at) = stage.hosts(3, "");
        run.suffer([Effect::NoDiscord(at, Outage::Dropped)]);
        run.pass(seconds(15));
        let next = run.world.processes.lock().len();

        bot.kill();

        run.within(5, "the next process is ready", |run| has_ready(run, next));
        assert_eq!(logged(NO_READY_YET), 0);
    }

    fn a_spare_that_takes_over_while_the_line_is_down_gets_no_ready(stage: &mut Stage) {
        let run = stage.nodes(1, "--spares true");
        let first = run.connect(0, [0, 1]);
        let spare = run.launch(0, [0, 1]);
        run.pass(seconds(5));
        cut_lines(run);

        first.kill();
        run.pass(seconds(40));

        assert_eq!((spare.count("READY"), logged(NO_READY_YET)), (0, 1));
        run.suffer([]);
        run.serves(15, spare);
    }

    fn a_deploy_outlasts_twenty_minutes_without_a_line(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, "");
        cut_lines(run);

        let new = run.deploy();
        run.pass(seconds(20 * 60));

        assert!(old.is_alive() && new.is_alive() && new.count("READY") == 0);
        run.suffer([]);
        run.set_events_per_second(5.0);
        assert_eq!(run.deployed(180), Ok(()));
        assert!(new.is_alive());
    }

    fn a_node_that_restarts_during_a_stop_first_deploy_drops_nothing(stage: &mut Stage) {
        (stage.habits.start, stage.habits.cleanup) = (seconds(12), seconds(1));
        let (run, _, at) = stage.hosts(3, "--repeats off --deploy stop-first");
        run.cluster.machines[at].deploy();
        run.pass(Duration::from_millis(rand::random_range(0..8_000)));

        run.stop(&[(at + 1) % 3]);
        run.is_whole();

        assert_eq!(run.deployed(60), Ok(()));
        run.loses_nothing(5);
        assert_eq!(dropped(), 0);
    }

    fn a_failover_during_a_deploy_repeats_no_event_of_the_old_process(stage: &mut Stage) {
        stage.habits.prepares = Some(seconds(4));
        let (run, _, at) = stage.hosts(3, "--repeats off");
        run.set_events_per_second(50.0);
        let new = run.deploy();
        run.within(5, "it has its guilds", |_| new.got.lock().ready_at.is_some());
        run.pass(seconds(1));

        run.kill((at + 1) % 3);

        assert_eq!(run.deployed(15), Ok(()));
        assert_eq!(run.only_process(5).id, new.id);
    }

    fn a_failover_repeats_no_event_of_an_old_process_that_crashed_in_a_deploy(stage: &mut Stage) {
        stage.habits.prepares = Some(seconds(6));
        let (run, old, at) = stage.hosts(3, "--repeats off");
        run.set_events_per_second(50.0);
        let new = run.deploy();
        run.within(5, "it has its guilds", |_| new.got.lock().ready_at.is_some());
        run.pass(seconds(3));
        [old, new].iter().for_each(|process| process.kill());
        let is_loaded =
            |process: &&Process| process.id > new.id && process.got.lock().ready_at.is_some();
        run.within(10, "the next has its guilds", |run| run.world.living().iter().any(is_loaded));

        run.kill((at + 1) % 3);

        run.only_process(20);
        run.pass(seconds(5));
    }

    fn a_deploy_that_fails_during_a_failover_repeats_no_event_of_the_old_process(
        stage: &mut Stage,
    ) {
        stage.habits.prepares = Some(seconds(6));
        let (run, old, at) = stage.hosts(3, "--repeats off");
        run.set_events_per_second(50.0);
        let new = run.deploy();
        run.within(5, "it has its guilds", |_| new.got.lock().ready_at.is_some());
        run.pass(seconds(1));

        run.kill((at + 1) % 3);
        new.kill();

        assert!(run.deployed(20).is_err());
        assert_eq!(run.only_process(20).id, old.id);
        run.pass(seconds(5));
    }

    fn a_single_node_that_was_dead_drops_only_what_it_had_sent(stage: &mut Stage) {
        let (run, ..) = stage.hosts(1, "--repeats off");
        run.pass(seconds(3));
        let last = run.write(run.guilds()[0]);
        run.within(1, "the bot reads", |run| !run.unhandled().contains(&last));

        run.kill(0);
        let last = run.world.discord.lock().events;
        run.pass(seconds(20));
        run.is_whole();

        run.within(30, "the later events come", |run| {
            run.unhandled().iter().all(|event| *event <= last)
        });
        run.has_right_guilds();
    }

    fn a_survey_that_the_bot_waits_for_runs_with_few_identifies_left(stage: &mut Stage) {
        let run = lose_guilds(stage, 400);
        run.pass(seconds(15));
        assert_eq!(run.identifies_spent(), 0);

        run.launch(0, [0, 1]);

        run.loses_nothing(10);
        run.within(5, "the guilds are right", |run| run.guild_problem().is_none());
        assert_eq!((run.identifies_spent(), dropped()), (1, 0));
    }

    fn late_guilds_that_were_unread_when_the_entry_node_died_come_again(stage: &mut Stage) {
        let (run, process) = start_without_guilds(stage);
        run.pass(seconds(1));
        process.block(FOREVER);
        run.suffer([]);
        run.logs(40, "a survey has brought the shard's guilds");
        run.pass(seconds(2));

        run.kill(0);
        process.cut.notify_one();
        process.block(Duration::ZERO);
        run.is_whole();

        run.within(30, "the guilds are right", |run| run.guild_problem().is_none());
    }

    fn a_process_that_went_on_without_a_shards_guilds_gets_them_after_its_node_died(
        stage: &mut Stage,
    ) {
        let (run, _) = start_without_guilds(stage);
        run.pass(seconds(35));

        run.kill(0);
        run.is_whole();

        run.within(30, "the guilds are right", |run| run.guild_problem().is_none());
    }

    fn a_bot_gets_every_event_after_two_of_five_machines_took_its_guilds_along(stage: &mut Stage) {
        let folder = stage.folder.clone();
        stage.foreign_identifies = 600;
        let (run, bot, _) = stage.hosts(5, "");
        let holders = only_holders(run, &folder);
        run.allow_repeats();

        holders.into_iter().for_each(|machine| run.kill(machine));
        bot.kill();

        run.only_process(20);
        run.loses_nothing(15);
        run.within(5, "the guilds are right", |run| run.guild_problem().is_none());
        assert_eq!(dropped(), 0);
        assert!(run.identifies_spent() > 0, "a survey has run");
    }

    fn a_node_that_dies_just_after_it_has_got_a_shard_costs_no_identify(stage: &mut Stage) {
        let run = stage.nodes(3, "");
        let [entry, next, _] = run.leader_first();
        run.connect(entry, [0, 1]);
        // Without events that wait for the bot, the checkpoint passes RESUMED at once.
        run.set_events_per_second(0.0);
        run.stop(&[next]);
        run.is_whole();
        run.within(40, "balancing gives it a shard", |run| run.has_shards(next));
        run.pass(Duration::from_millis(rand::random_range(400..1_200)));

        run.kill(next);

        run.loses_nothing(10);
        run.pass(seconds(15));
        assert_eq!(run.identifies_spent(), 0);
        run.has_right_guilds();
    }

    fn nodes_that_leave_together_pass_their_guilds_on(stage: &mut Stage) {
        let folder = stage.folder.clone();
        let run = stage.nodes(5, "");
        run.connect(0, [0, 1]);
        let holders = only_holders(run, &folder);
        run.allow_repeats();

        for machine in holders {
            run.cluster.machines[machine].is_leaving = true;
            run.world.node(machine).expect("it runs").probe.leave.notify_one();
        }

        run.within(30, "both have left", |run| {
            !run.cluster.machines.iter().any(|machine| machine.is_leaving)
        });
        run.pass(seconds(30));
        assert_eq!(run.identifies_spent(), 0);
        run.is_whole();
    }

    fn a_shard_without_guilds_delays_no_other_and_its_events_are_counted(stage: &mut Stage) {
        let run = lose_guilds(stage, 50);
        let [lacking, _] = [3, 4].map(|nth| run.write(GuildId(nth << 22)));

        let process = run.launch(0, [0, 1]);

        run.within(6, "the other shards go on", |run| run.unhandled() == [lacking]);
        assert_eq!(process.count("GUILD_DELETE"), 5);
        run.within(35, "the event is counted", |_| dropped() == 1);
        // Only a new session can bring the guilds today.
        let session =
            run.world.discord.lock().sessions.iter().position(|session| session.shard.0 == 0);
        run.world.discord.lock().end(session.expect("the shard has one"));
        run.within(5, "the guilds are right", |run| run.guild_problem().is_none());
    }
);
