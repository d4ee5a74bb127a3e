//! Measures how soon the bot answers again after its machine has gone silent. `TRIAL_ROUNDS` changes the 20 rounds.

use std::{
    io::{Write as _, stderr},
    time::Duration,
};

use harness::{
    machines::{Library, Machines, Trouble},
    nodes::name,
};
use tokio::time::Instant;

/// What a failover may take beyond the bot's own start.
const FAILOVER_MAX: Duration = Duration::from_secs(4);

const WRITE_EVERY: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn discord_js_answers_again_soon_after_its_machine_goes_silent() {
    trial(Library::DiscordJs).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn discord_py_answers_again_soon_after_its_machine_goes_silent() {
    trial(Library::DiscordPy).await;
}

async fn trial(library: Library) {
    let Some(mut machines) = Machines::allowing_all(library).await else { return };
    let rounds = std::env::var("TRIAL_ROUNDS").map_or(20, |text| text.parse().expect("a number"));
    let own_start = own_start(library).await;
    machines.form("").await;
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
        machines.suffer(&[(0, Trouble::Cut(at))]).await;
        machines.answers().await;
        gaps.push(began.elapsed());
        machines.suffer(&[(0, Trouble::Return(at))]).await;
        machines.are_whole().await;
    }

    let _ = writeln!(stderr(), "{library:?}: {gaps:.2?}");
    let messages = machines.assert_nothing_lost().await;
    gaps.sort_unstable();
    let [p50, p99, max] = [50, 99, 100].map(|rank: usize| gaps[(rank * rounds).div_ceil(100) - 1]);
    let _ = writeln!(
        stderr(),
        "{library:?}: n = {rounds}, p50 {p50:.2?}, p99 {p99:.2?}, max {max:.2?}, with its own start of {own_start:.2?}; 0 of {messages} messages lost, 0 identifies"
    );
    assert!(max <= FAILOVER_MAX + own_start);
}

/// The median time from the bot's start until it is ready and has answered, straight at Discord.
async fn own_start(library: Library) -> Duration {
    let mut times = [Duration::ZERO; 3];
    for time in &mut times {
        let mut machines = Machines::allowing_all(library).await.expect("the test has its network");
        machines.keep_writing(WRITE_EVERY);
        let discord = machines.nodes.discord.addr();
        let bot = library.command();
        let line = format!("apolo exec --gateway http://{discord} -- {bot}");
        let began = Instant::now();
        machines.start(0, &line);
        machines.answers().await;
        harness::until("the bot is ready", async || !machines.bots(0).is_empty()).await;
        *time = began.elapsed();
    }
    times.sort_unstable();
    times[1]
}
