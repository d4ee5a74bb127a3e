//! Discord forgets what a heartbeat names, and keeps few events. Each session has four guilds, and so keeps 300.

use super::*;
use crate::simulation::checks::events::omitted;
use crate::simulation::troubles::no_links;

/// The first guild.
const WRITTEN: GuildId = GuildId(1 << 22);

impl Stage {
    fn with_small_buffers(&mut self, heartbeat_seconds: u64) -> &mut Self {
        (self.guilds_per_shard, self.buffers.heartbeat_every) = (4, seconds(heartbeat_seconds));
        self
    }
}

impl Stage {
    /// The nodes assume 3,500 events, and Discord keeps 400.
    fn with_wrong_guess(&mut self, when_full: WhenFull) -> &mut Self {
        (self.guilds_per_shard, self.buffers.size_max) = (47, Some(400));
        self.buffers.when_full = when_full;
        self
    }
}

impl Run {
    /// Sends op 1 on each connection.
    fn ask_for_heartbeats(&self) {
        let mut discord = self.world.discord.lock();
        let connections: Vec<_> =
            discord.sessions.iter().filter_map(|session| session.connection).collect();
        assert!(connections.into_iter().all(|connection| discord.ask(connection)));
    }

    /// Writes messages in one guild at this interval, and causes no other events.
    fn chat(&mut self, count: usize, every_ms: u64) -> Vec<u64> {
        self.set_events_per_second(0.0);
        let write = |_| {
            self.pass(Duration::from_millis(every_ms));
            self.write(WRITTEN)
        };
        (0..count).map(write).collect()
    }

    /// Lets a process hang with more messages than the checkpoint waits for. `entry` gets the owner of their shard.
    fn hang_behind_messages(&mut self, entry: fn(usize) -> usize) -> (&'static Process, Vec<u64>) {
        self.set_events_per_second(0.0);
        let hung = self.connect(entry(self.owner_of(WRITTEN)), [0, 1]);
        self.pass(seconds(3));
        hung.hang();
        let events = self.chat(200, 25);
        self.pass(seconds(4));
        self.allow_repeats();
        (hung, events)
    }
}

/// The bot is away while so many messages are written, and its node restarts after a heartbeat.
fn restart_with_a_backlog(stage: &mut Stage, count: usize) -> (&mut Run, Vec<u64>) {
    let run = stage.with_small_buffers(41).nodes(1, "");
    run.come_and_go();
    let events = run.chat(count, 50);
    run.pass(seconds(45));
    run.stop(&[0]);
    run.is_whole();
    (run, events)
}

/// The entry node of a hung process owns the shard of its messages, and is taken away.
fn lose_a_hung_process(stage: &mut Stage, take_away: fn(&mut Run, usize)) {
    let run = stage.with_small_buffers(41).nodes(3, "");
    let owner = run.owner_of(WRITTEN);
    let (hung, events) = run.hang_behind_messages(|owner| owner);

    take_away(run, owner);
    run.pass(seconds(10));
    hung.kill();

    run.gets_the_newest((owner + 1) % 3, [0, 1], &events, 100);
}

scenarios!(
    fn waiting_messages_outlast_a_heartbeat_and_a_restart(stage: &mut Stage) {
        let (run, _) = restart_with_a_backlog(stage, 30);

        run.connect(0, [0, 1]);

        run.loses_nothing(5);
        assert_eq!((run.identifies_spent(), dropped()), (0, 0));
    }

    fn of_more_messages_than_discord_keeps_the_newest_outlast_a_restart(stage: &mut Stage) {
        let (run, events) = restart_with_a_backlog(stage, 400);

        run.gets_the_newest(0, [0, 1], &events, 150);
    }

    fn a_machine_that_dies_just_after_a_heartbeat_costs_nothing(stage: &mut Stage) {
        let (run, ..) = stage.with_small_buffers(1).hosts(3, "");
        run.chat(100, 50);

        run.allow_repeats();
        run.kill(run.owner_of(WRITTEN));
        run.chat(100, 50);

        run.loses_nothing(15);
        assert_eq!((run.identifies_spent(), dropped()), (0, 0));
    }

    fn a_machine_that_dies_just_after_op_1_costs_nothing(stage: &mut Stage) {
        let (run, ..) = stage.with_wrong_guess(WhenFull::AsksAndEnds).hosts(3, "");
        run.chat(200, 50);
        run.ask_for_heartbeats();
        run.chat(4, 50);

        run.allow_repeats();
        run.kill(run.owner_of(WRITTEN));
        run.chat(100, 50);

        run.loses_nothing(15);
        assert_eq!((run.identifies_spent(), dropped()), (0, 0));
    }

    fn a_busy_bot_keeps_its_sessions_if_a_smaller_buffer_asks_for_heartbeats(stage: &mut Stage) {
        let (run, ..) = stage.with_wrong_guess(WhenFull::AsksAndEnds).hosts(3, "");

        for _ in 0..400 {
            run.chat(1, 20);
            (0..5).for_each(|_| _ = run.write(WRITTEN));
        }

        run.loses_nothing(15);
        assert_eq!((run.identifies_spent(), dropped()), (0, 0));
    }

    fn a_smaller_buffer_that_gives_no_warning_costs_two_sessions(stage: &mut Stage) {
        let run = stage.with_wrong_guess(WhenFull::EndsSession).nodes(1, "");
        run.come_and_go();

        run.chat(1_500, 125);

        assert_eq!(
            (run.identifies_spent(), logged("Discord has ended a session with many")),
            (2, 1)
        );
        run.connect(0, [0, 1]);
        run.loses_nothing(10);
    }

    fn a_session_that_discord_ends_for_its_own_reasons_costs_no_later_messages(stage: &mut Stage) {
        let run = stage.allow_floods().nodes(1, "");
        let process = run.connect(0, [0, 1]);
        run.chat(100, 1);
        run.loses_nothing(5);
        let session =
            run.world.discord.lock().sessions.iter().position(|session| session.has(WRITTEN));
        run.world.discord.lock().end(session.expect("it has one"));
        run.within(30, "a new session begins", |run| run.identifies_spent() == 1);
        run.is_whole();
        run.loses_nothing(10);
        run.pass(seconds(3));
        process.kill();

        let events = run.chat(400, 50);
        run.pass(seconds(45));
        run.stop(&[0]);
        run.is_whole();

        let next = run.connect(0, [0, 1]);
        run.loses_nothing(10);
        assert!(events.iter().all(|event| next.got.lock().events.contains(event)));
        assert_eq!(dropped(), 0);
    }

    fn the_messages_of_a_hung_process_are_counted_if_its_machine_dies(stage: &mut Stage) {
        lose_a_hung_process(stage, Run::kill);
    }

    fn the_messages_of_a_hung_process_are_counted_once_if_its_node_is_drained(stage: &mut Stage) {
        lose_a_hung_process(stage, |run, owner| run.suffer([Drained(owner)]));
    }

    fn a_hung_process_misses_messages_without_a_count_if_its_entry_node_and_their_owner_die(
        stage: &mut Stage,
    ) {
        let run = stage.with_small_buffers(41).nodes(3, "");
        let (hung, _) = run.hang_behind_messages(|owner| (owner + 1) % 3);

        (0..3).for_each(|machine| run.kill(machine));
        hung.kill();
        run.is_whole();
        run.connect(0, [0, 1]);
        run.pass(seconds(15));

        assert!(run.unhandled().len() as u64 > dropped());
        assert_eq!(run.event_problem(), None);
        run.has_right_guilds();
    }

    fn without_a_quorum_heartbeats_pass_the_checkpoint_and_keep_the_session(stage: &mut Stage) {
        let (run, ..) = stage.with_small_buffers(41).hosts(3, "");
        run.allow_repeats();

        run.suffer(no_links(run.world));
        run.chat(900, 35);
        run.suffer([]);

        run.loses_nothing(30);
        assert_eq!((run.identifies_spent(), dropped()), (0, 0));
        assert!(logged("has passed the checkpoint") > 0);
    }

    fn events_that_a_replay_leaves_out_are_counted_and_the_guilds_are_fetched_again(
        stage: &mut Stage,
    ) {
        stage.buffers.shortens = true;
        let run = stage.with_small_buffers(41).nodes(1, "");
        run.come_and_go();
        run.pass(seconds(2));
        run.stop(&[0]);
        let role = run.world.discord.lock().cause(WRITTEN, true);
        run.chat(349, 1);

        run.is_whole();
        run.within(10, "the loss is counted", |_| omitted() == 50);
        let process = run.connect(0, [0, 1]);

        run.loses_nothing(10);
        let reader = crate::simulation::checks::events::Reader::Process(process.id);
        assert!(run.world.events.lock().caches[&reader][&WRITTEN].contains(&role));
        assert_eq!(run.identifies_spent(), 1, "a survey");
    }

    fn a_guild_with_75000_members_reaches_a_process_at_another_node(stage: &mut Stage) {
        let run = stage.nodes(3, "");
        run.set_events_per_second(0.0);
        let owner = run.owner_of(WRITTEN);
        let process = run.connect((owner + 1) % 3, [0, 1]);
        let member = format!(r#"{{"user":{{"id":"9","username":"{}"}}}}"#, "x".repeat(470));
        let mut discord = run.world.discord.lock();
        discord.members = vec![member; 75_000].join(",");
        let session = discord.sessions.iter().position(|session| session.has(WRITTEN));
        let before = process.count("GUILD_CREATE");

        discord.end(session.expect("it has one"));
        drop(discord);

        run.within(30, "its shard's guilds come", |_| process.count("GUILD_CREATE") == before + 5);
        let message = run.write(WRITTEN);
        run.within(5, "its message comes", |_| process.got.lock().events.contains(&message));
        assert_eq!((run.identifies_spent(), process.count("closed")), (1, 0));
    }
);
