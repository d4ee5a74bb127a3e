//! The seeded trial: real bots with bad habits, on machines that have two troubles at a time.
//!
//! `plan` says what happens in a seed, this file makes it happen, and `record` judges what the users have got.
//! `TRIAL_SEEDS`, such as `7` or `0..20,31`, chooses the seeds of the long test, and `TRIAL_AT_ONCE` how many run at once.

mod record;

use std::{
    env, fs,
    io::{Write as _, stderr},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use harness::{
    DEADLINE, http,
    machines::{
        Machines, PendingTroubles, Trouble,
        plan::{FRAGILE_FOR, Habit, Plan, Role, Round, Step},
    },
    nodes::name,
};
use record::Record;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

/// Together they have each library and setting, and each habit with each kind of trouble.
const LONG_SEEDS: [u64; 10] = [13, 16, 19, 22, 29, 30, 38, 52, 85, 92];
const AT_ONCE: usize = 4;

const WRITE_EVERY: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A process that has been ready for this long is not fragile.
const STEADY_AFTER: Duration = Duration::from_secs(FRAGILE_FOR + 2);

/// How long the last messages may take.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(10);

#[tokio::test]
#[ignore = "long"]
async fn discord_js_is_kept_up_in_the_first_round_of_a_seed() {
    run(46, 1).await;
}

#[tokio::test]
#[ignore = "long"]
async fn discord_py_is_kept_up_in_the_first_round_of_a_seed() {
    run(25, 1).await;
}

/// Each seed needs a network of its own, so this test starts itself once for each.
#[tokio::test]
#[ignore = "long"]
async fn the_bot_is_kept_up_in_every_seed() {
    let seeds = env::var("TRIAL_SEEDS").map_or_else(|_| LONG_SEEDS.into(), |text| parse(&text));
    if let [seed] = seeds[..] {
        return run(seed, usize::MAX).await;
    }
    let at_once = env::var("TRIAL_AT_ONCE").map_or(AT_ONCE, |text| text.parse().expect("a number"));
    let thread = std::thread::current();
    let start = |seed: u64| {
        let mut test = Command::new(env::current_exe().expect("a path"));
        test.args(["--include-ignored", "--nocapture", "--exact"]).args(thread.name());
        test.env("TRIAL_SEEDS", seed.to_string());
        async move {
            let output = test.output().await.expect("it starts");
            let _ = stderr().write_all(&output.stderr);
            (!output.status.success()).then_some(seed)
        }
    };

    let results: Vec<_> = stream::iter(seeds).map(start).buffer_unordered(at_once).collect().await;

    let failed: Vec<_> = results.into_iter().flatten().collect();
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

fn parse(seeds: &str) -> Vec<u64> {
    let number = |text: &str| text.parse::<u64>().expect("TRIAL_SEEDS is like `7` or `0..20,31`");
    let range = |part: &str| match part.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(part)..number(part) + 1,
    };
    seeds.split(',').flat_map(range).collect()
}

/// Runs at most so many rounds of a seed, and prints its figures.
async fn run(seed: u64, rounds: usize) {
    let mut plan = Plan::of(seed);
    plan.rounds.truncate(rounds);
    let Some(mut machines) = Machines::allowing_all(plan.library).await else { return };
    let began = Instant::now();
    let _named = NamedOnPanic(seed, &plan);
    (0..3).for_each(|nth| give(&machines, nth, "slow", plan.start));
    (0..3).for_each(|nth| give(&machines, nth, "prepares", 2));
    machines.form(&plan.flags()).await;
    machines.keep_writing(WRITE_EVERY);
    let record = Record::new(&machines);
    let pending = PendingTroubles::default();
    let mut trial = Trial { plan: &plan, machines, record, pending };

    let result = trial.run().await;

    let library = plan.library;
    let record = &trial.record;
    let seconds = began.elapsed().as_secs();
    let outcome = if result.is_ok() { "passed" } else { "FAILED" };
    let _ = writeln!(stderr(), "seed {seed} {outcome} in {seconds} s: {library:?}; {record}");
    if let Err(failure) = result {
        let statuses = trial.statuses().await;
        panic!("seed {seed}: {failure}\n{}\n{statuses}", trial.record.timeline());
    }
}

/// Prints the seed and its plan, also if the rig fails. The rig then says where it keeps the logs.
struct NamedOnPanic<'a>(u64, &'a Plan);

impl Drop for NamedOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = writeln!(stderr(), "the plan of seed {}: {}", self.0, self.1);
        }
    }
}

struct Trial<'a> {
    plan: &'a Plan,
    machines: Machines,
    record: Record,
    pending: PendingTroubles,
}

impl Trial<'_> {
    async fn run(&mut self) -> Result<(), String> {
        let plan = self.plan;
        let mut home = self.settle().await?;
        for (nth, round) in plan.rounds.iter().enumerate() {
            let mut places = [0, 1, 2];
            places[..=home].rotate_right(1);
            let hangs = self.record.hangs;
            self.begin(round, places).await?;
            self.suffer(round, places, Duration::from_secs(plan.allowed(nth))).await?;
            for machine in 0..3 {
                self.mend(machine);
                self.machines.cause(Trouble::Return(machine), &mut self.pending);
            }
            home = self.settle().await?;
            if self.record.hangs > hangs && !plan.may_end_as_hung(round) {
                return Err("a bot that was merely slow was ended as hung".to_owned());
            }
        }
        self.machines.stop_writing();
        let stopped = Instant::now();
        self.look().await?;
        while self.record.unanswered().next().is_some() && stopped.elapsed() < CATCHES_UP_WITHIN {
            self.look().await?;
        }
        self.statuses().await;
        self.record.judge(plan.rounds.len())
    }

    /// Chooses the leader, and gives the bot its habit. `places` has the machine of each role.
    async fn begin(&mut self, round: &Round, places: [usize; 3]) -> Result<(), String> {
        let leader = places[round.leader as usize];
        let path = format!("/api/v1/transfer-leader/{}", name(leader));
        // It is refused if that node leads already.
        http::post(self.machines.nodes.addresses[leader].http, &path).await;
        self.record.note(format_args!("a round begins on {:?}", places.map(name)));
        let Some((habit, roles)) = &round.habit else { return self.look().await };
        let (file, seconds) = match *habit {
            Habit::Slow(more) => ("slow", self.plan.start + more),
            Habit::Stuck => ("stuck", 0),
            // A manager starts its child again at once.
            Habit::Broken => ("broken", 1),
            Habit::Fragile => ("fragile", FRAGILE_FOR),
        };
        roles.iter().for_each(|role| give(&self.machines, places[*role as usize], file, seconds));
        self.look().await
    }

    /// Takes the round's steps. The bot must then answer within `allowed`, and go on answering.
    async fn suffer(
        &mut self,
        round: &Round,
        places: [usize; 3],
        allowed: Duration,
    ) -> Result<(), String> {
        let began = Instant::now();
        for &(at, step) in &round.steps {
            while began.elapsed().as_secs() < at {
                self.look().await?;
            }
            self.take(step, places);
        }
        while self.pending.has_restarts() || began.elapsed().as_secs() < round.ends_at() {
            if began.elapsed() > Duration::from_secs(round.ends_at()) + DEADLINE {
                return Err("a node has not stopped".to_owned());
            }
            self.look().await?;
        }
        let calm = Instant::now();
        while self.pending.has_deploys() || !self.record.is_steady(STEADY_AFTER, calm + WRITE_EVERY)
        {
            if calm.elapsed() > allowed + STEADY_AFTER {
                let what = if self.pending.has_deploys() {
                    "a deploy has not ended"
                } else {
                    "the bot is not back"
                };
                return Err(format!("{what} {allowed:?} after the last step"));
            }
            self.look().await?;
        }
        self.record.note("the bot is back");
        Ok(())
    }

    fn take(&mut self, step: Step, places: [usize; 3]) {
        self.record.note(format_args!("== {step:?}"));
        let place = |role: Role| places[role as usize];
        let trouble = match step {
            Step::Hang => {
                (0..3).for_each(|nth| take_away(&self.machines, nth, "busy"));
                Trouble::BotHangs
            }
            Step::Block(seconds) => {
                (0..3).for_each(|nth| give(&self.machines, nth, "busy", seconds));
                Trouble::BotHangs
            }
            Step::Crash => Trouble::BotCrashes,
            Step::Deploy(role) => Trouble::Deploy(place(role)),
            Step::Restart(role) => Trouble::Restart(place(role)),
            Step::Cut(role) => Trouble::Cut(place(role)),
            Step::PowerOff(role) => Trouble::PowerOff(place(role)),
            Step::Return(role) => Trouble::Return(place(role)),
            Step::Mend(role) => return self.mend(place(role)),
        };
        self.machines.cause(trouble, &mut self.pending);
    }

    fn mend(&self, nth: usize) {
        give(&self.machines, nth, "slow", self.plan.start);
        for habit in ["stuck", "broken", "fragile"] {
            take_away(&self.machines, nth, habit);
        }
    }

    /// Waits until the cluster is whole, and a single process of the bot answers. Returns its machine.
    async fn settle(&mut self) -> Result<usize, String> {
        let began = Instant::now();
        while began.elapsed() < DEADLINE {
            self.look().await?;
            if !self.record.is_steady(Duration::ZERO, began) {
                continue;
            }
            if let Some(home) = self.home().await {
                return Ok(home);
            }
            for _ in 0..4 {
                self.look().await?;
            }
        }
        Err("the cluster is not whole again, with one process of the bot".to_owned())
    }

    async fn home(&self) -> Option<usize> {
        let copies = self
            .machines
            .copies(0)
            .await
            .filter(|copies| copies.ready == 1 && copies.hosts.len() == 3)?;
        let [row] = &copies.rows[..] else { return None };
        let home = self.machines.nodes.index_of(&row.node)?;
        let is_alone = (0..3).all(|nth| self.machines.bots(nth).len() == usize::from(nth == home));
        (is_alone && self.machines.nodes.is_whole().await).then_some(home)
    }

    /// Lets a moment pass.
    async fn look(&mut self) -> Result<(), String> {
        sleep(LOOK_EVERY).await;
        self.machines.continue_restarts(&mut self.pending);
        self.record.look(&self.machines);
        if self.pending.has_restarts() {
            return Ok(());
        }
        let ended = (0..3).find_map(|nth| Some((nth, self.machines.nodes.take_exit(nth)?)));
        ended.map_or(Ok(()), |(nth, status)| Err(format!("{} has ended: {status}", name(nth))))
    }

    /// Asks each node for its status, and returns what they say about the bot.
    async fn statuses(&mut self) -> String {
        let mut lines = Vec::new();
        for nth in 0..3 {
            let Some(view) = self.machines.nodes.view(nth).await else { continue };
            self.record.take_status(Instant::now(), nth, &view);
            let troubles: Vec<_> = view.troubles.iter().map(|trouble| &trouble.text).collect();
            lines.push(format!(
                "{}: leader {:?}, {troubles:?}, {:?}",
                name(nth),
                view.leader,
                view.gateway
            ));
        }
        lines.join("\n")
    }
}

/// Gives the bot on a machine a habit of `tests/libraries/answers.mjs`.
fn give(machines: &Machines, nth: usize, habit: &str, seconds: u64) {
    fs::write(machines.folder(nth).join(habit), seconds.to_string()).expect("a file");
}

fn take_away(machines: &Machines, nth: usize, habit: &str) {
    drop(fs::remove_file(machines.folder(nth).join(habit)));
}
