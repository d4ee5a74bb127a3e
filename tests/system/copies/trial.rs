//! Measures how soon the bot answers again after its machine has gone silent. `TRIAL_ROUNDS` changes the 20 rounds.

use std::{
    io::{Write as _, stderr},
    time::Duration,
};

use harness::nodes::name;
use tokio::time::Instant;

use super::machines::{Machines, is_isolated};
use crate::libraries::bot::{Script, place};

/// What a failover may take beyond the bot's own start.
const FAILOVER_MAX: Duration = Duration::from_secs(4);

const WRITE_EVERY: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn discord_js_answers_again_soon_after_its_machine_goes_silent() {
    trial("node", Script("answers.mjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn discord_py_answers_again_soon_after_its_machine_goes_silent() {
    trial(&place(".venv/bin/python").display().to_string(), Script("answers.py")).await;
}

async fn trial(program: &str, script: Script) {
    let _load = crate::LOAD.lock().await;
    if !script.can_run() || !is_isolated() {
        return;
    }
    let rounds = std::env::var("TRIAL_ROUNDS").map_or(20, |it| it.parse().expect("a number"));
    let bot = format!("-- '{program}' '{}'", place(script.0).display());
    let own_start = own_start(&bot).await;
    let mut machines = Machines::new().await;
    machines.form(&bot).await;
    machines.keep_writing(WRITE_EVERY);

    let mut gaps = Vec::new();
    for round in 0..rounds {
        // In every other round, the bot's machine is also the leader.
        let at = machines.places(0).await[0];
        machines.run(at, &format!("apolo transfer-leader {}", name((at + round % 2) % 3)));
        // The last failover is over once the bot has caught up. Its library may hold answers back for the rate limit.
        machines.assert_nothing_lost().await;
        machines.answers().await;
        let began = Instant::now();
        machines.set_silent(at, true);
        machines.answers().await;
        gaps.push(began.elapsed());
        machines.set_silent(at, false);
        machines.are_whole().await;
    }

    let _ = writeln!(stderr(), "{}: {gaps:.2?}", script.0);
    let messages = machines.assert_nothing_lost().await;
    gaps.sort_unstable();
    let [p50, p99, max] = [50, 99, 100].map(|rank: usize| gaps[(rank * rounds).div_ceil(100) - 1]);
    let _ = writeln!(
        stderr(),
        "{}: n = {rounds}, p50 {p50:.2?}, p99 {p99:.2?}, max {max:.2?}, with its own start of {own_start:.2?}; 0 of {messages} messages lost, 0 identifies",
        script.0
    );
    assert!(max <= FAILOVER_MAX + own_start);
}

/// The median time from the bot's start to its first answer, straight at Discord.
async fn own_start(bot: &str) -> Duration {
    let mut times = [Duration::ZERO; 3];
    for time in &mut times {
        let mut machines = Machines::new().await;
        machines.keep_writing(WRITE_EVERY);
        let line = format!("apolo exec --gateway http://{} {bot}", machines.discord.addr());
        let began = Instant::now();
        machines.start(0, &line);
        machines.answers().await;
        *time = began.elapsed();
    }
    times.sort_unstable();
    times[1]
}
