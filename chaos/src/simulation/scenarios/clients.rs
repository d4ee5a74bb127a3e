//! A bot that logs in more than once, and one whose connection changes its role.

use super::*;
use crate::simulation::{checks::events::Reader, load::second_client::SecondClient};

/// `GUILD_MESSAGES`, which the bot has too, and `GUILD_MESSAGE_REACTIONS`.
pub(super) const MESSAGES: u64 = 1 << 9;
pub(super) const REACTIONS: u64 = 1 << 10;

impl Process {
    fn second_count(&self, name: &str) -> usize {
        self.second_got.lock().names.iter().filter(|other| *other == name).count()
    }
}

impl Run {
    /// Checks that both clients get a new role of each guild, and then have Discord's guilds.
    #[track_caller]
    fn both_follow(&mut self, limit: u64, process: &Process) {
        let count = self.guilds().len();
        self.within(limit, "the second client has its guilds", |_| {
            process.second_count("GUILD_CREATE") >= count
        });
        self.guilds()
            .into_iter()
            .for_each(|guild| _ = self.world.discord.lock().cause(guild, true));
        self.loses_nothing(limit);
        self.within(limit, "both clients have Discord's guilds", |run| {
            let discord = run.world.discord.lock();
            let ledger = run.world.events.lock();
            [Reader::Process(process.id), Reader::SecondClient(process.id)]
                .iter()
                .all(|reader| ledger.caches.get(reader) == Some(&discord.guilds))
        });
        assert_eq!([process.count("READY"), process.second_count("READY")], [1, 1]);
    }
}

scenarios!(
    fn two_clients_both_get_events_through_a_crash_and_two_deploys(stage: &mut Stage) {
        let after_ready = Some(Duration::ZERO);
        stage.habits.second_client =
            Some(SecondClient { intents: MESSAGES, after_ready, ..SecondClient::default() });
        let (run, bot, _) = stage.hosts(3, "");
        run.both_follow(3, bot);

        bot.crash();
        run.within(5, "it ends", |_| !bot.is_alive());
        let bot = run.only_process(10);
        run.both_follow(3, bot);
        run.deploy();
        assert_eq!(run.deployed(15), Ok(()));
        let bot = run.only_process(2);
        run.both_follow(3, bot);
        run.edit(0..3, |habits| habits.crashes_after = Some(seconds(2)));
        run.deploy();
        assert!(run.deployed(15).is_err());

        run.both_follow(5, bot);
        assert_eq!(run.identifies_spent(), 0);
    }

    fn two_clients_that_log_in_together_need_one_ready_each(stage: &mut Stage) {
        stage.habits.second_client = Some(SecondClient::default());
        let (run, ..) = stage.hosts(1, "");
        run.set_events_per_second(0.0);

        for _ in 0..10 {
            let new = run.deploy();

            assert_eq!(run.deployed(15), Ok(()));
            run.both_follow(3, new);
        }
    }

    fn a_client_with_more_intents_that_logs_in_and_out_costs_the_bot_no_event(stage: &mut Stage) {
        let after_ready = Some(seconds(5));
        let stays = Some(seconds(3));
        stage.habits.second_client = Some(SecondClient {
            intents: MESSAGES | REACTIONS,
            after_ready,
            stays,
            ..SecondClient::default()
        });
        let (run, bot, _) =
            stage.hosts(1, "--intents GUILDS,GUILD_MESSAGES,GUILD_MESSAGE_REACTIONS");

        run.logs(10, "this client gets the events of another");
        run.logs(1, "so this one takes over");
        run.loses_nothing(1);
        run.logs(10, "so this one takes over");

        run.loses_nothing(2);
        run.within(2, "the guilds are right", |run| run.guild_problem().is_none());
        assert_eq!(["READY", "op 9", "closed"].map(|name| bot.count(name)), [1, 0, 0]);
    }

    fn after_a_failed_deploy_the_old_process_gets_the_changes_but_no_second_ready(
        stage: &mut Stage,
    ) {
        let (run, old, _) = stage.hosts(3, "");
        run.edit(0..3, |habits| habits.crashes_after = Some(seconds(4)));
        let new = run.deploy();
        run.serves(5, new);
        run.guilds().into_iter().for_each(|guild| _ = run.world.discord.lock().cause(guild, true));

        assert!(run.deployed(15).is_err());

        run.loses_nothing(2);
        run.within(2, "the guilds are right", |run| run.guild_problem().is_none());
        assert_eq!(["READY", "op 9", "closed"].map(|name| old.count(name)), [1, 0, 0]);
    }

    fn without_a_backlog_a_new_process_gets_only_the_events_after_its_login(stage: &mut Stage) {
        (stage.habits.start, stage.habits.prepares) = (seconds(2), Some(seconds(4)));
        let (run, bot, _) = stage.hosts(1, "--backlog-time 0");
        run.set_events_per_second(0.0);
        run.pass(seconds(3));
        let before = dropped();
        bot.crash();
        run.within(1, "it ends", |_| !bot.is_alive());
        run.write(run.guilds()[0]);
        run.within(10, "the next process has its guilds", |run| {
            run.world.living().first().is_some_and(|process| process.got.lock().ready_at.is_some())
        });

        let later = run.write(run.guilds()[0]);

        run.within(1, "only the later one comes", |run| {
            run.world.living()[0].got.lock().events == [later]
        });
        run.within(2, "the earlier one is counted", |_| dropped() == before + 1);
    }

    fn without_a_backlog_an_old_process_gets_only_commands_while_the_new_one_loads(
        stage: &mut Stage,
    ) {
        (stage.habits.guild, stage.habits.prepares) =
            (Duration::from_millis(400), Some(seconds(4)));
        let (run, old, _) = stage.hosts(1, "--backlog-time 0");
        run.set_events_per_second(0.0);
        let new = run.deploy();
        let guild = run.guilds()[0];
        run.within(2, "the old process hands over", |_| new.count("READY") == 1);

        let message = run.write(guild);
        run.world.discord.lock().interact(guild);

        run.within(1, "the command comes", |_| old.count("INTERACTION_CREATE") == 1);
        run.within(20, "the new process has its guilds", |_| new.got.lock().ready_at.is_some());
        run.within(1, "it gets the message", |_| new.got.lock().events.contains(&message));
        assert_eq!(run.deployed(15), Ok(()));
    }
);
