//! `apolo deploy`, with code that works and code that does not.

use super::*;
use crate::simulation::plan::millis;

const STOP_FIRST: &str = "--deploy stop-first --bot-moves never --repeats off";

impl Run {
    /// Checks that the deploy fails within `limit`, and that the old process goes on.
    pub(super) fn deploy_blocking_code(&mut self, old: &Process, after: Duration, limit: u64) {
        self.edit(old.machine(), |habits| habits.hangs_after = Some(after));
        self.deploy();
        assert!(self.deployed(limit).is_err(), "code that hangs is deployed");
        assert_eq!(self.only_process(10).id, old.id);
    }

    /// Checks that a new session of the old process does not count for the new one. Returns that one.
    pub(super) fn deploy_stuck_code(&mut self, old: &Process) -> &'static Process {
        self.edit(old.machine(), |habits| habits.is_stuck = true);
        let new = self.deploy();
        old.identify_again();
        self.pass(seconds(15));
        assert!(old.is_alive(), "code that never logs in is deployed");
        new
    }

    /// Lets a random node replace its connections. The next node may do so before the channels have moved.
    pub(super) fn replace_connections(&mut self) {
        let machine = rand::random_range(0..self.world.plan.nodes);
        let node = self.world.node(machine).expect("it runs");
        self.cluster.machines[machine].spawn(async move { node.probe.replace_connections() });
        self.pass(millis(100, 1_500));
    }
}

fn replace_a_deploy(run: &mut Run) {
    run.edit(0..3, |habits| habits.is_stuck = true);
    run.deploy();
    run.pass(seconds(1));

    let second = run.deploy();

    assert_eq!((run.deployed(10), run.only_process(2).id), (Ok(()), second.id));
    assert_eq!(logged("a newer deploy has replaced it"), 1);
    run.loses_nothing(2);
}

/// Lets a deploy fail after its process has handled a new role in each guild. Returns the old process.
fn fail_after_changes<'a>(
    stage: &'a mut Stage,
    flags: &str,
    meanwhile: fn(&mut Run),
) -> (&'a mut Run, &'static Process) {
    let (run, old, _) = stage.hosts(3, flags);
    run.set_events_per_second(0.0);
    let new = run.deploy();
    run.serves(5, new);
    for guild in run.guilds() {
        run.world.discord.lock().cause(guild, true);
    }
    run.loses_nothing(1);
    meanwhile(run);
    run.pass(seconds(2));

    new.crash();

    assert!(run.deployed(10).is_err());
    run.loses_nothing(10);
    run.within(10, "the guilds are right", |run| run.guild_problem().is_none());
    (run, old)
}

scenarios!(
    fn the_old_process_answers_again_within_a_second_of_the_crash_of_the_new_one(
        stage: &mut Stage,
    ) {
        let (run, old, _) = stage.hosts(1, "");
        let new = run.deploy();
        run.serves(5, new);
        run.pass(seconds(2));

        new.crash();

        run.within(1, "the crash", |_| !new.is_alive());
        run.loses_nothing(1);
        assert_eq!(run.only_process(2).id, old.id);
    }

    fn the_old_process_gets_the_changes_of_a_failed_trial_and_no_outage(stage: &mut Stage) {
        let (run, old) = fail_after_changes(stage, "", |_| ());

        run.has_right_guilds();
        assert_eq!(old.count("GUILD_CREATE"), run.guilds().len());
    }

    fn without_repeats_the_old_process_gets_its_guilds_anew(stage: &mut Stage) {
        let (run, old) = fail_after_changes(stage, "--repeats off", |_| ());

        assert_eq!(old.count("GUILD_CREATE"), 2 * run.guilds().len());
    }

    fn a_shard_that_moves_during_a_failed_trial_sends_its_guilds_anew(stage: &mut Stage) {
        let (run, old) = fail_after_changes(stage, "", |run| {
            let host = run.world.living()[0].machine();
            let other = (0..3).find(|machine| Some(*machine) != host && run.has_shards(*machine));
            run.suffer(other.map(Drained));
        });

        assert!(old.count("GUILD_CREATE") > run.guilds().len());
    }

    fn the_old_process_goes_on_while_slow_connections_are_replaced_again_and_again(
        stage: &mut Stage,
    ) {
        let (run, old, at) = stage.hosts(3, "--profile wan");
        // No event is lent after a change of its guild, so there are only messages at first.
        run.set_events_per_second(0.0);
        run.loses_nothing(2);
        run.suffer([Effect::Links { round_trip: Duration::from_millis(600), loss_percent: 0 }]);
        run.edit([at], |habits| habits.guild = Duration::from_millis(600));
        run.edit([at], |habits| habits.prepares = Some(seconds(10)));
        let new = run.deploy();

        for guild in run.guilds() {
            run.write(guild);
            run.replace_connections();
        }

        run.loses_nothing(5);
        assert!(old.is_alive() && new.count("MESSAGE_CREATE") == 0, "only the old one gets events");
        run.set_events_per_second(5.0);
        assert_eq!(run.deployed(60), Ok(()));
        run.loses_nothing(5);
    }

    fn new_code_that_blocks_after_ready_fails_and_the_old_process_goes_on(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, "");

        for after_ms in [0, 200, 4_000] {
            run.deploy_blocking_code(old, Duration::from_millis(after_ms), 30);
            run.loses_nothing(10);
        }
    }

    fn an_old_process_that_takes_over_again_gets_none_of_its_last_events_twice(stage: &mut Stage) {
        stage.habits.prepares = Some(seconds(2));
        let (run, old, _) = stage.hosts(1, "--hang-timeout 12s");
        run.set_events_per_second(0.0);
        run.edit(old.machine(), |habits| habits.hangs_after = Some(Duration::ZERO));
        let new = run.deploy();
        run.within(20, "the new process is ended", |_| !new.is_alive());

        for _ in 0..1_000 {
            run.write(run.guilds()[0]);
            run.pass(Duration::from_millis(4));
        }

        run.loses_nothing(10);
        assert_eq!(old.count("READY"), 1);
    }

    fn new_code_that_never_logs_in_fails_although_the_old_process_identifies(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(1, "");
        run.set_events_per_second(0.5);

        run.deploy_stuck_code(old);

        assert!(run.deployed(900).is_err_and(|error| error.contains("did not get ready")));
        assert_eq!(run.only_process(5).id, old.id);
        run.loses_nothing(1);
    }

    fn a_bot_that_holds_a_file_never_has_two_processes(stage: &mut Stage) {
        stage.habits.holds_file = true;
        let (run, old, _) = stage.hosts(1, STOP_FIRST);
        old.save_file();

        let new = run.deploy();

        assert!(!old.is_alive());
        assert_eq!((run.deployed(15), run.only_process(2).id), (Ok(()), new.id));
        run.loses_nothing(2);
    }

    fn broken_code_stops_a_bot_that_holds_a_file(stage: &mut Stage) {
        stage.habits.holds_file = true;
        let (run, old, at) = stage.hosts(1, STOP_FIRST);
        old.save_file();
        run.edit([at], |habits| habits.is_broken = true);

        run.deploy();

        assert!(run.deployed(5).is_err() && !old.is_alive());
        run.edit([at], |habits| habits.is_broken = false);
        run.loses_nothing(30);
    }

    fn code_that_never_logs_in_fails_soon_without_an_old_process_and_goes_on(stage: &mut Stage) {
        let (run, _, at) = stage.hosts(1, STOP_FIRST);
        run.pass(seconds(6));
        run.edit([at], |code| code.is_stuck = true);

        let new = run.deploy();

        assert!(run.deployed(50).is_err_and(|why| why.contains("not logged in within 45 s")));
        run.pass(seconds(90));
        assert!(new.is_alive());
        run.deploy();
        run.loses_nothing(15);
    }

    fn code_that_blocks_fails_soon_without_an_old_process_and_is_not_killed(stage: &mut Stage) {
        let (run, _, at) = stage.hosts(1, STOP_FIRST);
        run.edit([at], |code| code.hangs_after = Some(seconds(1)));

        let new = run.deploy();

        assert!(run.deployed(30).is_err_and(|why| why.contains("answered nothing for 20 s")));
        run.pass(seconds(90));
        assert!(new.is_alive());
        assert_eq!(logged("the bot hangs"), 1);
        run.edit([at], |code| code.hangs_after = None);
        run.deploy();
        assert_eq!(run.deployed(30), Ok(()));
    }

    fn a_takeover_within_the_new_start_begins_its_trial_anew(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, old, _) = stage.hosts(1, "");
        let new = run.deploy();
        run.serves(5, new);
        run.pass(seconds(2));

        let second = Process::start(run.world, new.shard, new.host, run.world.plan.habits);
        *second.child.lock() = 1;
        run.serves(2, second);
        run.pass(seconds(4));

        assert!(old.is_alive(), "the second child has had no trial of its own");
        assert_eq!((run.deployed(5), old.is_alive()), (Ok(()), false));
        run.loses_nothing(2);
    }

    fn new_code_that_is_busy_for_a_while_passes(stage: &mut Stage) {
        let (run, ..) = stage.hosts(1, "");
        let new = run.deploy();
        run.serves(5, new);

        new.block(seconds(15));

        assert_eq!((run.deployed(17), run.only_process(2).id), (Ok(()), new.id));
    }

    fn a_restarted_child_of_the_old_process_does_not_displace_the_new_one(stage: &mut Stage) {
        stage.habits.has_manager = true;
        let (run, old, _) = stage.hosts(1, "");
        let new = run.deploy();
        run.serves(5, new);

        old.crash();

        assert_eq!((run.deployed(10), old.count("READY")), (Ok(()), 0));
    }

    fn a_deploy_replaces_a_bot_that_hangs(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(3, "");
        old.hang();
        run.pass(seconds(4));

        let new = run.deploy();

        assert_eq!((run.deployed(15), run.only_process(2).id), (Ok(()), new.id));
        run.loses_nothing(2);
    }

    fn a_new_deploy_replaces_one_that_hangs_after_the_old_process_has_ended(stage: &mut Stage) {
        replace_a_deploy(stage.hosts(3, "--deploy stop-first").0);
    }

    fn a_new_deploy_replaces_one_that_hangs_beside_the_old_process(stage: &mut Stage) {
        replace_a_deploy(stage.hosts(3, "--deploy start-first").0);
    }

    fn a_process_whose_deploy_is_replaced_gets_no_event_while_it_cleans_up(stage: &mut Stage) {
        (stage.habits.prepares, stage.habits.cleanup) = (Some(seconds(1)), seconds(3));
        let (run, ..) = stage.hosts(3, "");
        run.set_events_per_second(20.0);
        let first = run.deploy();
        run.within(5, "it has its guilds", |_| first.got.lock().ready_at.is_some());

        let second = run.deploy();

        assert_eq!((run.deployed(15), run.only_process(5).id), (Ok(()), second.id));
        run.loses_nothing(2);
    }

    fn a_process_whose_deploy_is_replaced_during_the_handover_gets_no_event(stage: &mut Stage) {
        stage.habits.cleanup = seconds(2);
        let (run, _, at) = stage.hosts(3, "");
        run.set_events_per_second(10.0);
        // The handover waits for the old process's pong. In some round, it ends just after the deploy is replaced.
        for pong_after in (0..200).step_by(25).map(Duration::from_millis) {
            let old = run.only_process(5);
            let replaced = run.deploy();
            run.logs(5, "a process of the bot has identified");
            old.block(pong_after);

            run.cluster.machines[at].deploy();

            run.logs(1, "a newer deploy has replaced it");
            assert_eq!((run.deployed(20), replaced.count("MESSAGE_CREATE")), (Ok(()), 0));
        }
        run.loses_nothing(2);
    }

    fn a_new_process_that_a_move_displaces_during_its_trial_finishes_its_handlers(
        stage: &mut Stage,
    ) {
        stage.habits.handler = Duration::from_millis(600);
        let (run, _, at) = stage.hosts(3, "");
        run.set_events_per_second(20.0);
        let new = run.deploy();
        run.serves(5, new);

        run.suffer([Drained(at)]);

        run.logs(5, "has disconnected soon after it got ready");
        assert_ne!(run.only_process(10).machine(), Some(at));
        run.loses_nothing(2);
    }

    fn bot_shards_are_spread_outlast_a_failed_deploy_and_leave_a_node_before_it_stops(
        stage: &mut Stage,
    ) {
        let run = stage.start(
            3,
            BotKind::Supervised(CopyPlacement::Cluster(ShardTotal::new(2).ok())),
            "",
        );
        let places = |run: &Run| {
            run.serving().iter().filter_map(|process| process.machine()).collect::<Vec<_>>()
        };
        run.within(
            20,
            "the copies are spread",
            |run| matches!(places(run)[..], [one, other] if one != other),
        );
        let first = places(run)[0];
        let second = places(run)[1];
        run.edit([first], |habits| habits.is_broken = true);

        run.deploy();
        assert!(run.deployed(5).is_err());
        run.stop(&[first]);

        assert_eq!((places(run), run.world.living().len()), (vec![3 - first - second, second], 2));
        run.loses_nothing(2);
    }

    fn an_old_process_that_begins_to_hang_during_a_failed_deploy_is_restarted(stage: &mut Stage) {
        let (run, old, _) = stage.hosts(3, "--hang-timeout 12s");
        let new = run.deploy();
        run.serves(5, new);
        run.pass(seconds(2));

        old.hang();
        new.crash();

        run.within(25, "the old process ends", |_| !old.is_alive());
        run.loses_nothing(10);
    }
);
