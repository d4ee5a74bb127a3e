//! The plans of the seeded trial, which `tests/system/copies/seeded` plays with real bots, and then a bad deploy.

use super::*;
use crate::simulation::plan::millis;
use harness::machines::plan::{FRAGILE_FOR, Habit, Plan as TrialPlan, Role, Round, Step};

/// A process that has been ready for this long is not fragile.
const STEADY_AFTER: u64 = FRAGILE_FOR + 2;

impl Run {
    /// `places` has the machine of each role.
    fn play_round(&mut self, round: &Round, places: [usize; 3]) {
        let place = |role: Role| places[role as usize];
        self.let_lead(place(round.leader));
        if let Some((habit, roles)) = &round.habit {
            self.edit(roles.iter().copied().map(place), |habits| match *habit {
                Habit::Slow(more) => habits.start += seconds(more),
                Habit::Stuck => habits.is_stuck = true,
                Habit::Broken => habits.is_broken = true,
                Habit::Fragile => habits.crashes_after = Some(seconds(FRAGILE_FOR)),
            });
        }
        let began = now();
        let mut lasting = [vec![], vec![], vec![]];
        let ends_at = began + seconds(round.ends_at());
        self.world.events.lock().allow_repeats(ends_at);
        for &(at, step) in &round.steps {
            self.pass((began + seconds(at)).saturating_sub(now()));
            record::tell(&format!("{step:?}, on the machines {places:?}"));
            let bots = self
                .world
                .living()
                .into_iter()
                .filter(|process| process.got.lock().ready_at.is_some());
            match step {
                Step::Hang => bots.for_each(Process::hang),
                Step::Block(span) => bots.for_each(|bot| bot.block(seconds(span))),
                Step::Crash => bots.for_each(Process::crash),
                Step::Deploy(role) => self.cluster.machines[place(role)].deploy(),
                Step::Restart(role) => self.cluster.machines[place(role)].stop(),
                Step::Cut(role) => lasting[place(role)] = self.faults.isolate(place(role)),
                Step::PowerOff(role) => {
                    self.kill(place(role));
                    lasting[place(role)] = vec![Down(place(role))];
                }
                Step::Return(role) => lasting[place(role)].clear(),
                Step::Mend(role) => {
                    self.edit([place(role)], |habits| *habits = self.world.plan.habits)
                }
            }
            self.suffer(lasting.concat());
        }
        self.pass(ends_at.saturating_sub(now()));
        self.within(90, "no node stops", |run| {
            !run.cluster.machines.iter().any(|machine| machine.is_stopping())
        });
    }

    /// Checks that the bot answers within the limit, and goes on answering.
    fn is_back(&mut self, limit: u64) {
        let calm = now();
        let is_steady = |bot: &Process| {
            let got = bot.got.lock();
            got.ready_at.is_some_and(|at| got.read_at > Some(calm.max(at) + seconds(STEADY_AFTER)))
        };
        self.within(limit + STEADY_AFTER, "the bot is back", |run| {
            run.states.newest.copies().deploying().is_none()
                && run.serving().into_iter().any(is_steady)
        });
    }
}

scenarios!(
    fn the_bot_is_kept_up_through_two_troubles_at_a_time(stage: &mut Stage) {
        let plan = TrialPlan::of(stage.seed);
        record::describe_run(plan.to_string());
        (stage.habits.start, stage.habits.has_manager) = (seconds(plan.start), plan.has_manager());
        (stage.habits.prepares, stage.habits.ignores) =
            (rand::random::<bool>().then_some(seconds(2)), true);
        let (run, mut bot, _) = stage.hosts(3, &plan.flags());

        for (nth, round) in plan.rounds.iter().enumerate() {
            let mut places = [0, 1, 2];
            let hangs = logged("the bot hangs");
            places[..=bot.machine().expect("a node has started it")].rotate_right(1);
            run.play_round(round, places);
            run.is_back(plan.allowed(nth));
            run.edit(0..3, |habits| *habits = run.world.plan.habits);
            run.is_whole();
            bot = run.only_process(90);
            let is_fair = logged("the bot hangs") == hangs || plan.may_end_as_hung(round);
            assert!(is_fair, "a bot that was merely slow was ended as hung");
        }

        if rand::random() {
            bot = run.stop_bot_during(|run| {
                run.allow_repeats();
                run.kill(rand::random_range(0..3));
                run.pass(millis(0, 10_000));
                run.is_whole();
            });
        }
        if plan.flags().contains("stop-first") {
            return;
        }
        if rand::random() {
            run.deploy_blocking_code(bot, millis(0, 4_000), 90);
        } else {
            run.deploy_stuck_code(bot).kill();
            assert!(run.deployed(5).is_err());
        }
    }
);
