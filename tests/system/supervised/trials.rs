//! A deploy's trial while the old process has ended, so that the bot is down.

use super::*;

/// Runs good code until it has passed, and then deploys this code. Returns the node and the deploy.
async fn deploy(bot: &BotFolder, flags: &str, code: &str, command: &str) -> [ShellLine; 2] {
    bot.write("bot.mjs", "await import(process.env.BOT);");
    bot.write("version", "careless");
    let node = bot.start(&format!("$APOLO run {flags} -- node bot.mjs"));
    bot.has_passed_a_trial().await;
    bot.write("bot.mjs", code);
    [node, ShellLine::start(&mut bot.command(&format!("$APOLO {command}")))]
}

#[tokio::test(flavor = "multi_thread")]
async fn code_that_exits_with_status_0_fails_the_deploy_and_does_not_end_the_node() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let exits = "await import(process.env.BOT); setTimeout(process.exit, 1000);";

    let [_node, mut deploy] = deploy(&bot, "--restart on-failure", exits, "deploy").await;

    assert_eq!(deploy.status().await, Some(1));
    bot.says("exit status: 0, in its trial").await;
    bot.write("bot.mjs", "await import(process.env.BOT);");
    assert_eq!(ShellLine::start(&mut bot.command("$APOLO deploy")).status().await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_after_the_timeout_fails_the_deploy_and_the_process_goes_on() {
    const MIGRATES: &str = r#"
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
console.log(`migrates ${process.pid}`);
while (!existsSync("migrated")) await sleep(50);
await import(process.env.BOT);
"#;
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;

    let [_node, mut deploy] = deploy(&bot, "", MIGRATES, "deploy --timeout 2s").await;

    assert_eq!(deploy.status().await, Some(1));
    assert!(bot.said().contains("has not logged in within 2 s"));
    bot.write("migrated", "");
    let migrating = bot.pid("migrates", 0).await;
    assert_eq!(bot.pid("ready", 1).await, migrating);
    bot.message_reaches(migrating).await;
}
