//! What a bot's exit means, how its memory is counted, and the loss of the data directory.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_token_names_its_file_and_key_but_not_its_value() {
    let mut bot = BotFolder::new().await;
    let options = Options { token: apolo::Token::parse(TOKEN), ..small_bot(1, 0.0) };
    bot.discord = Simulator::start(options).await.unwrap();
    let place = format!("DISCORD_BOT_TOKEN in {}/.env", bot.folder.path().display());
    let squeezed = |text: &str| text.replace([' ', '\n', '│'], "");

    for (value, words, status, expected) in [
        ("placeholder", "run -- sh bot.sh", 64, place.as_str()),
        ("placeholder", "doctor", 1, place.as_str()),
        ("encrypted:placeholder", "run -- sh bot.sh", 64, "DISCORD_BOT_TOKEN is encrypted"),
    ] {
        bot.write("output", "");
        bot.write(".env", &format!("DISCORD_BOT_TOKEN={value}"));

        let mut line = bot.start(&format!("env -u DISCORD_TOKEN $APOLO {words}"));

        assert_eq!(line.status().await, Some(status));
        let said = squeezed(&bot.said());
        assert!(said.contains(&squeezed(expected)) && !said.contains("placeholder"));
        assert!(said.contains("/.env"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_that_forked_workers_share_counts_once() {
    const FORKS: &str = "
import os, sys
cache = b'x' * (64 << 20)
all(os.fork() for _ in range(4))
os.write(1, b'worker %d\\n' % os.getpid())
sys.stdin.read()";
    if !works("test -e /proc/self/smaps_rollup && command -v python3") {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("bot.py", FORKS);
    let http = free_address();
    let _line = bot.start(&format!("$APOLO run --http-addr {http} -- python3 bot.py"));
    bot.pid("worker", 4).await;

    // The second new measurement has begun after the forks.
    let mut uptimes = Vec::new();
    let mut bytes = 0;
    until("two new measurements", async || {
        let answer = reqwest::get(format!("http://{http}/api/v1/status")).await.unwrap();
        let answer: serde_json::Value =
            serde_json::from_str(&answer.text().await.unwrap()).unwrap();
        let usage = &answer["gateway"]["copies"]["rows"][0]["usage"];
        bytes = usage["memoryBytes"].as_u64().unwrap_or(0);
        uptimes.extend(usage["uptimeMs"].as_u64());
        uptimes.dedup();
        uptimes.len() > 2
    })
    .await;

    assert!((64..128).contains(&(bytes >> 20)), "{bytes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_0_before_the_login_is_a_crash_once_the_same_command_has_been_ready() {
    const CRASH: &str = "exit status: 0, before its login";
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let run = "$APOLO run --restart on-failure -- sh bot.sh";
    let path = |name: &str| bot.folder.path().join(name);
    bot.write("bot.sh", "[ -e away ] || exec node $BOT");
    bot.write("away", "");
    assert_eq!(bot.start(run).status().await, Some(0), "it has never been ready");
    fs::remove_file(path("away")).unwrap();
    let mut line = bot.start(run);
    let first = bot.pid("ready", 0).await;
    until("the note", async || path("apolo-data/bot-was-ready").exists()).await;

    bot.write("away", "");
    kill_process(first, Signal::KILL).unwrap();
    bot.says(CRASH).await;

    line.signal(Signal::TERM);
    line.status().await;
    assert_eq!(bot.start(&format!("{RUN} true")).status().await, Some(0), "another command");

    bot.write("output", "");
    let mut line = bot.start(run);
    bot.says(CRASH).await;

    fs::remove_file(path("away")).unwrap();
    let last = bot.pid("ready", 0).await;
    bot.message_reaches(last).await;
    kill_process(last, Signal::TERM).unwrap();
    assert_eq!(line.status().await, Some(0), "it has logged in");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_0_restarts_a_bot_that_has_passed_a_trial_and_ends_the_run_of_a_script() {
    const SCRIPT: &str = "await import(process.env.BOT); process.exit(0);";
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let mut line = bot.start(&format!("{RUN} node $BOT"));
    let first = bot.pid("ready", 0).await;
    bot.has_passed_a_trial().await;
    bot.message_reaches(first).await;

    kill_process(first, Signal::TERM).unwrap();

    bot.message_reaches(bot.pid("ready", 1).await).await;
    assert!(bot.said().contains("the bot has ended, and starts again"));
    line.signal(Signal::TERM);
    line.status().await;
    bot.write("post.mjs", SCRIPT);
    assert_eq!(bot.start(&format!("{RUN} node post.mjs")).status().await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn git_ignores_the_data_directory_and_a_node_that_loses_it_ends_to_be_started_again() {
    if !works("git --version") {
        return;
    }
    let bot = BotFolder::new().await;
    let git = |words: &str| bot.command(&format!("git {words}")).status().unwrap().success();
    let mut line = bot.start(&format!("{RUN} sh bot.sh"));
    bot.pid("pid", 0).await;
    assert!(git("init --quiet") && git("check-ignore --quiet apolo-data/identity"));

    // The node may write a file while git removes the others.
    until("the removal", async || git("clean -fdxq apolo-data")).await;

    assert_eq!(line.status().await, Some(1));
    assert!(bot.said().contains("it was removed or replaced while the node ran"));
    assert_eq!(bot.reported("signal"), ["TERM"]);
    let _line = bot.start(&format!("{RUN} sh bot.sh"));
    bot.pid("pid", 1).await;
}
