//! Processes that are away, slow or frozen, or get more than Discord could repeat.

use super::*;

/// A guild of the first of five bot shards.
const FLOODED: GuildId = GuildId(5 << 22);

impl Run {
    /// Lets the events wait in backlogs from now on.
    pub(super) fn come_and_go(&mut self) {
        self.set_events_per_second(0.0);
        let process = self.connect(0, [0, 1]);
        self.pass(seconds(2));
        process.quit.notify_one();
    }

    /// The machine that has this guild's shard.
    pub(super) fn owner_of(&self, guild: GuildId) -> usize {
        let shards = self.states.newest.shards();
        let shard = &shards[&shard_of(guild, shards.len())];
        let owns = |machine: &usize| {
            self.world.node(*machine).is_some_and(|node| shard.is_owned_by(node.probe.raft.id()))
        };
        (0..self.world.plan.nodes).find(owns).expect("the shard runs")
    }

    /// Causes 2,000 messages of 1 kB a second, with a new role among each hundred, and no other events.
    fn flood(&mut self, count: usize) -> Vec<u64> {
        self.set_events_per_second(0.0);
        self.world.discord.lock().content = "x".repeat(1_000);
        let cause = |nth: usize| {
            let is_role = nth.is_multiple_of(100);
            self.pass(LOOK_EVERY * u32::from(is_role));
            self.world.discord.lock().cause(FLOODED, is_role)
        };
        (0..count).map(cause).collect()
    }

    /// Checks that a new process gets at least so many of the last events, and that all others are counted.
    pub(super) fn gets_the_newest(
        &mut self,
        machine: usize,
        shard: [u64; 2],
        events: &[u64],
        least: usize,
    ) {
        let got = &self.connect(machine, shard).got;
        self.counts_each_loss();
        let got: Vec<_> =
            got.lock().events.iter().copied().filter(|event| *event >= events[0]).collect();
        assert!(
            (least..events.len()).contains(&got.len()) && events.ends_with(&got),
            "{}",
            got.len()
        );
    }

    fn counts_each_loss(&mut self) {
        self.within(15, "each loss is counted", |run| run.unhandled().len() as u64 == dropped());
        self.has_right_guilds();
        assert_eq!(self.identifies_spent(), 0);
    }
}

fn move_a_long_backlog(stage: &mut Stage, take_away: fn(&mut Run, usize)) {
    let run = stage.allow_floods().nodes(3, "");
    let owner = run.owner_of(FLOODED);
    (1..5).for_each(|index| _ = run.connect((owner + 1) % 3, [index, 5]));
    let events = run.flood(5_000);
    run.pass(seconds(2));

    take_away(run, owner);
    run.pass(seconds(10));

    run.gets_the_newest((owner + 1) % 3, [0, 5], &events, 1_740);
}

/// One of five processes is absent for a minute, which fills its backlogs, and a node is drained meanwhile.
fn stay_away(stage: &mut Stage, go: fn(&Process)) {
    let run = stage.nodes(3, "--backlog-size 1MiB");
    let [absent, others @ ..] =
        [0, 1, 2, 3, 4].map(|index| run.connect(index % 3, [index as u64, 5]));
    // An event of the process's last second would count as dropped, although it is handled.
    run.set_events_per_second(0.0);
    run.pass(seconds(3));
    run.world.discord.lock().content = "x".repeat(50_000);
    run.set_events_per_second(15.0);

    go(absent);
    run.pass(seconds(30));
    run.suffer([Drained(1)]);
    run.pass(seconds(30));
    run.set_events_per_second(0.0);
    run.connect(0, [0, 5]);

    run.counts_each_loss();
    let discord = run.world.discord.lock();
    let ledger = run.world.events.lock();
    for event in others.iter().flat_map(|process| process.got.lock().events.clone()) {
        let late = discord.happened_at[event as usize - 1] + seconds(15);
        assert!(ledger.delivered_at(event) <= Some(late), "event {event} is late");
    }
}

scenarios!(
    fn a_process_that_was_away_for_more_events_than_discord_keeps_gets_all(stage: &mut Stage) {
        let run = stage.allow_floods().nodes(1, "--backlog-size 128MiB");
        run.come_and_go();

        run.flood(12_000);
        run.connect(0, [0, 1]);

        run.loses_nothing(10);
        run.has_right_guilds();
    }

    fn beyond_the_backlog_a_process_gets_the_newest_events_and_the_others_are_counted(
        stage: &mut Stage,
    ) {
        let run = stage.allow_floods().nodes(1, "--backlog-size 1MiB");
        run.come_and_go();

        let events = run.flood(3_000);

        run.gets_the_newest(0, [0, 1], &events, 100);
        assert!(logged("events were dropped") > 0);
    }

    fn a_process_that_hangs_loses_its_session_and_holds_up_no_other_for_long(stage: &mut Stage) {
        let run = stage.allow_floods().nodes(3, "--backlog-size 1MiB");
        let all = [0, 1, 2, 3, 4].map(|index| run.connect(index % 3, [index as u64, 5]));
        all[0].hang();

        run.flood(3_000);

        let neighbours = run.write(GuildId(2 << 22));
        run.within(12, "the shard goes on", |run| !run.unhandled().contains(&neighbours));
        run.allow_repeats();
        all[0].block(Duration::ZERO);
        run.has_right_guilds();
        assert_eq!(
            (all.map(|process| process.count("op 9")), run.identifies_spent()),
            ([1, 0, 0, 0, 0], 0)
        );
    }

    fn a_long_backlog_keeps_its_session_through_a_drain_and_counts_the_loss(stage: &mut Stage) {
        move_a_long_backlog(stage, |run, owner| run.suffer([Drained(owner)]));
    }

    fn a_long_backlog_keeps_its_session_through_a_crash_and_counts_the_loss(stage: &mut Stage) {
        move_a_long_backlog(stage, Run::kill);
    }

    fn a_new_interaction_overtakes_the_backlog_and_an_old_one_is_dropped(stage: &mut Stage) {
        let run = stage.allow_floods().nodes(1, "");
        let process = run.connect(0, [0, 1]);
        process.block(FOREVER);
        run.flood(4_000);

        run.world.discord.lock().interact(FLOODED);
        process.block(seconds(1));

        run.loses_nothing(10);
        let at = process.got.lock().names.iter().position(|name| name == "INTERACTION_CREATE");
        assert!(at.is_some_and(|at| at < 2_000), "{at:?}");
        process.kill();
        run.world.discord.lock().interact(FLOODED);
        run.pass(seconds(4));
        let next = run.connect(0, [0, 1]);
        run.loses_nothing(15);
        assert_eq!(next.count("INTERACTION_CREATE"), 0);
    }

    fn a_process_that_is_away_holds_up_no_other_and_returns_with_the_right_cache(
        stage: &mut Stage,
    ) {
        stay_away(stage, Process::kill);
    }

    fn a_process_that_is_frozen_holds_up_no_other_and_returns_with_the_right_cache(
        stage: &mut Stage,
    ) {
        stay_away(stage, Process::hang);
    }

    fn a_process_that_reads_its_guilds_slowly_keeps_its_connection(stage: &mut Stage) {
        (stage.guilds_per_shard, stage.habits.guild) = (40, Duration::from_millis(400));
        let run = stage.nodes(1, "");

        let process = run.launch(0, [0, 1]);

        run.serves(60, process);
        assert_eq!(process.count("closed"), 0);
    }

    fn a_process_that_reads_a_new_sessions_guilds_slowly_keeps_its_connection(stage: &mut Stage) {
        (stage.guilds_per_shard, stage.habits.guild) = (40, Duration::from_millis(700));
        let run = stage.nodes(1, "");
        let process = run.launch(0, [0, 1]);
        run.serves(100, process);
        let before = process.count("GUILD_CREATE");

        run.world.discord.lock().end_a_session(0);

        run.within(45, "it has them again", |_| process.count("GUILD_CREATE") >= before + 40);
        assert_eq!(process.count("closed"), 0);
    }

    fn a_loading_process_gets_a_new_sessions_guilds_although_it_misses_an_owner(stage: &mut Stage) {
        (stage.guilds_per_shard, stage.habits.guild) = (20, Duration::from_millis(400));
        let run = stage.nodes(5, "");
        let of_first_shard = GuildId(3 << 22);
        let owner = run.owner_of(of_first_shard);
        let entry = (owner + 1) % 5;
        let process = run.launch(entry, [0, 1]);
        run.within(15, "it has the first shard", |_| process.count("GUILD_CREATE") > 20);
        run.world.discord.lock().end_a_session(owner);
        run.world.discord.lock().cause(of_first_shard, true);
        run.pass(seconds(2));

        run.suffer([Effect::StalledBot(entry)]);
        run.kill(owner);
        run.pass(seconds(6));
        let missed = run.owner_of(of_first_shard);
        if missed != entry {
            run.kill(missed);
        }
        run.pass(seconds(4));
        run.cluster.effects.remove(&Effect::StalledBot(entry));
        run.suffer(run.cluster.effects.clone());

        run.serves(90, process);
        run.within(30, "the guilds are right", |run| run.guild_problem().is_none());
    }
);
