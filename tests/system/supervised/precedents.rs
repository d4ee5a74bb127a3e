//! An error at the bot's start fails a trial only if the last process that has passed one on the machine had none.

use super::*;

const HARMLESS: &str = r#"
process.on("unhandledRejection", (error) => console.log(`logged ${error.name}`));
(async () => misspelt())();
await import(process.env.BOT);
"#;
const CLEAN: &str = "await import(process.env.BOT);";
const CRASHES: &str = "process.exit(1);";

const REJECTION: &str = "a ready listener of the new process has failed with ReferenceError";
const WARNING: &str = "a ready listener of the bot has failed";

fn start(bot: &BotFolder, code: &str) -> ShellLine {
    bot.write("bot.mjs", code);
    bot.start(&format!("{RUN} node bot.mjs"))
}

/// Waits until the data directory has this note about the last ready process.
async fn is_noted(bot: &BotFolder, note: &str) {
    let path = bot.folder.path().join("apolo-data/bot-code-errors.json");
    until(note, async || fs::read_to_string(&path).is_ok_and(|text| text.contains(note))).await;
}

/// Deploys code with the harmless error in place of code that crashes before its login. Returns whether that passes.
async fn passes_after_crash(bot: &BotFolder, line: &ShellLine) -> bool {
    bot.says("the bot has crashed").await;
    // A restart could run the new code before the deploy does, so only the deploy's process gets it.
    let is_deployed =
        "(await import('node:fs')).readFileSync('output').includes('deploying a new')";
    bot.write("bot.mjs", &format!("if (!{is_deployed}) {CRASHES}{HARMLESS}"));

    line.signal(Signal::HUP);

    let ends = ["the deploy is done", "the deploy has failed"];
    until("the deploy's end", async || ends.iter().any(|end| bot.said().contains(end))).await;
    bot.said().contains(ends[0])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fix_of_a_crash_passes_with_an_error_that_the_bot_has_always_had() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = start(&bot, HARMLESS);
    is_noted(&bot, "had_code_error").await;
    bot.write("bot.mjs", CRASHES);
    kill_process(bot.pid("ready", 0).await, Signal::KILL).unwrap();

    assert!(passes_after_crash(&bot, &line).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_only_warns_if_no_process_has_been_ready() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = start(&bot, CRASHES);

    assert!(passes_after_crash(&bot, &line).await);

    assert!(bot.said().contains(WARNING));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_error_fails_although_the_clean_process_has_ended_before_the_nodes_start() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let mut line = start(&bot, CLEAN);
    is_noted(&bot, "clean").await;
    line.signal(Signal::TERM);
    line.status().await;
    let line = start(&bot, CRASHES);

    assert!(!passes_after_crash(&bot, &line).await);

    assert!(bot.said().contains(REJECTION));
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_code_fails_its_second_deploy_too() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = start(&bot, CLEAN);
    is_noted(&bot, "clean").await;
    bot.write("bot.mjs", HARMLESS);

    for failures in 1..=2 {
        line.signal(Signal::HUP);

        let failed = || bot.said().matches(REJECTION).count();
        until("the failure", async || failed() == failures).await;
    }
    assert!(!bot.said().contains("the deploy is done"));
}
