//! A bot and a second client, in every order. The bot stays, and must miss no event.

use super::clients::{MESSAGES, REACTIONS};
use super::*;
use crate::simulation::load::second_client::{Place, SecondClient};

const FEWER: u64 = 0;
const EQUAL: u64 = MESSAGES;
const MORE: u64 = MESSAGES | REACTIONS;

/// How long a second client that comes first logs in before the bot.
const LEAD: Duration = seconds(3);

/// When the second client leaves. If it comes first, one of these is before the bot's login.
const SOON: Option<Duration> = Some(seconds(1));
const LATER: Option<Duration> = Some(seconds(4));

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Occasion {
    FirstStart,
    Crash,
    Deploy,
    StopAndStart,
}

#[derive(Clone, Copy, Debug)]
struct Pair {
    is_first: bool,
    intents: u64,
    place: Place,
    stays: Option<Duration>,
    crashes: bool,
    occasion: Occasion,
}

impl Pair {
    const PLAIN: Self = Self {
        is_first: true,
        intents: FEWER,
        place: Place::Process,
        stays: None,
        crashes: false,
        occasion: Occasion::Deploy,
    };

    /// The seeds from 0 to 479 give all combinations.
    fn of_seed(seed: u64) -> Self {
        fn next<T: Copy, const N: usize>(rest: &mut usize, all: [T; N]) -> T {
            all[std::mem::replace(rest, *rest / N) % N]
        }
        use {Occasion::*, Place::*};
        let rest = &mut (seed as usize);
        let ends = [(None, false), (SOON, false), (SOON, true), (LATER, false), (LATER, true)];
        let (stays, crashes) = next(rest, ends);
        Self {
            stays,
            crashes,
            is_first: next(rest, [true, false]),
            intents: next(rest, [FEWER, EQUAL, MORE]),
            place: next(rest, [Process, Thread, Fork, Program]),
            occasion: next(rest, [Crash, FirstStart, Deploy, StopAndStart]),
        }
    }

    fn leaves_before_the_bot(self) -> bool {
        self.is_first && self.stays == SOON
    }

    /// Whether the bot looks like the second client's next login, or like its replacement.
    fn is_unclear(self) -> bool {
        let is_elsewhere = self.place != Place::Process;
        let is_alike = self.intents == EQUAL;
        let is_same_code = if self.leaves_before_the_bot() {
            is_elsewhere || is_alike
        } else {
            is_elsewhere && is_alike
        };
        self.is_first && self.place != Place::Program && is_same_code
    }

    /// Whether the client that crashes in the trial may well be the bot.
    fn fails_deploy(self) -> bool {
        let may_be_the_bot = self.intents == MORE || self.leaves_before_the_bot();
        self.occasion == Occasion::Deploy && self.crashes && may_be_the_bot
    }

    fn client(self) -> SecondClient {
        let Self { intents, place, stays, crashes, .. } = self;
        let (after_ready, leads_by) =
            if self.is_first { (None, LEAD) } else { (Some(seconds(1)), Duration::ZERO) };
        let answers = self.is_unclear() || self.fails_deploy();
        SecondClient { intents, after_ready, leads_by, stays, crashes, place, answers }
    }

    fn play(self, stage: &mut Stage) {
        record::tell(&format!("{self:?}"));
        let second_client = Some(self.client());
        if self.occasion == Occasion::FirstStart {
            stage.habits.second_client = second_client;
        }
        let (run, first, _) =
            stage.hosts(1, "--intents GUILDS,GUILD_MESSAGES,GUILD_MESSAGE_REACTIONS");
        run.edit(0..1, |habits| habits.second_client = second_client);
        let bot = match self.occasion {
            Occasion::FirstStart => first,
            Occasion::Crash => {
                first.crash();
                run.within(5, "it ends", |_| !first.is_alive());
                run.only_process(20)
            }
            Occasion::Deploy => run.deploy(),
            Occasion::StopAndStart => run.stop_bot_during(|_| {}),
        };
        if self.fails_deploy() {
            // The old process gets the last events of the client that has crashed.
            run.world.events.lock().allow_repeats(now() + seconds(5));
            assert!(run.deployed(30).is_err());
            return run.loses_nothing(3);
        }

        run.within(20, "the bot gets events", |_| bot.got.lock().read_at.is_some());
        for count in bot.count("INTERACTION_CREATE") + 1..=20 {
            let guild = run.guilds()[0];
            run.world.discord.lock().interact(guild);
            run.within(1, "a command comes at once", |_| bot.count("INTERACTION_CREATE") == count);
            run.pass(Duration::from_millis(500));
        }

        if self.occasion == Occasion::Deploy {
            assert_eq!(run.deployed(15), Ok(()));
        }
        run.loses_nothing(1);
        assert_eq!(["READY", "GUILD_DELETE", "closed"].map(|name| bot.count(name)), [1, 0, 0]);
        let lacks_events = {
            // A deploy's old process gets the changes that it has missed, if it returns meanwhile.
            let mut handled = bot.got.lock().events.clone();
            handled.extend(&first.got.lock().events);
            bot.second_got.lock().events.iter().any(|event| !handled.contains(event))
        };
        let has_warned = logged("so it does not get that one's events") > 0;
        assert!(!lacks_events || self.is_unclear() && has_warned);
    }
}

scenarios!(
    fn the_bot_misses_no_event_beside_any_second_client(stage: &mut Stage) {
        Pair::of_seed(stage.seed).play(stage);
    }

    fn a_logger_that_logs_in_first_costs_no_event_in_a_deploy(stage: &mut Stage) {
        Pair::PLAIN.play(stage);
    }

    fn a_dashboard_in_a_fork_does_not_silence_the_bot(stage: &mut Stage) {
        Pair { is_first: false, place: Place::Fork, ..Pair::PLAIN }.play(stage);
    }

    fn a_module_with_equal_intents_that_logs_out_fails_no_deploy(stage: &mut Stage) {
        Pair { intents: EQUAL, stays: LATER, ..Pair::PLAIN }.play(stage);
    }

    fn a_script_that_logs_out_before_the_bot_logs_in_fails_no_deploy(stage: &mut Stage) {
        Pair { place: Place::Program, stays: SOON, ..Pair::PLAIN }.play(stage);
    }

    fn a_fork_without_messages_that_logs_out_first_costs_no_message(stage: &mut Stage) {
        let occasion = Occasion::StopAndStart;
        Pair { place: Place::Fork, stays: SOON, occasion, ..Pair::PLAIN }.play(stage);
    }

    fn a_deploy_fails_if_the_client_with_the_most_intents_crashes(stage: &mut Stage) {
        let place = Place::Program;
        let crashes = true;
        Pair { is_first: false, intents: MORE, place, stays: LATER, crashes, ..Pair::PLAIN }
            .play(stage);
    }

    fn a_deploy_just_after_the_crash_of_a_job_repeats_nothing(stage: &mut Stage) {
        let place = Place::Program;
        let occasion = Occasion::FirstStart;
        let job =
            Pair { is_first: false, intents: MORE, place, stays: LATER, crashes: true, occasion };
        stage.habits.second_client = Some(job.client());
        let (run, ..) = stage.hosts(1, "--intents GUILDS,GUILD_MESSAGES,GUILD_MESSAGE_REACTIONS");
        run.edit(0..1, |habits| habits.second_client = None);
        run.logs(10, "has broken");
        run.pass(seconds(2));

        run.deploy();

        assert_eq!(run.deployed(15), Ok(()));
        run.loses_nothing(2);
    }

    fn a_job_with_more_intents_that_crashes_costs_no_command(stage: &mut Stage) {
        let place = Place::Program;
        let occasion = Occasion::StopAndStart;
        Pair { is_first: false, intents: MORE, place, stays: LATER, crashes: true, occasion }
            .play(stage);
    }
);
