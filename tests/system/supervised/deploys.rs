//! Deploys that fail, and bots that can't run twice.

use std::os::unix::fs::symlink;

use super::*;

const WAS_READY: &str = "apolo-data/bot-was-ready";

/// Adds a coin to its file ten times a second, and reads that only at its start.
const HOLDS_FILE: &str = r#"
import { readFileSync, renameSync, writeFileSync } from "node:fs";
let coins = JSON.parse(readFileSync("coins.json"));
setInterval(() => {
  writeFileSync(`coins.${process.pid}`, JSON.stringify(++coins));
  renameSync(`coins.${process.pid}`, "coins.json");
  console.log(`paid ${coins}`);
}, 100);
await import(process.env.BOT);
"#;

/// Listens on the port in its argument once it has logged in.
const HOLDS_PORT: &str = r#"
import { createServer } from "node:net";
console.log(`server ${process.pid}`);
await import(process.env.BOT);
createServer().on("error", (it) => console.log(`port ${it.code}`)).listen(process.argv[2], () => console.log("port open"));
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_keeps_the_changes_of_a_file_that_the_bot_holds_in_memory() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("bot.mjs", HOLDS_FILE);
    bot.write("coins.json", "0");
    let line = bot.start(&format!("{RUN} node bot.mjs"));
    bot.pid("ready", 0).await;
    bot.says("paid 1\n").await;

    line.signal(Signal::HUP);

    bot.message_reaches(bot.pid("ready", 1).await).await;
    let paid: Vec<u32> = bot.reported("paid").iter().map(|id| id.parse().unwrap()).collect();
    assert!(paid.is_sorted_by(|one, next| one < next), "{paid:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn no_deploy_finds_the_port_of_the_bot_in_use() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("bot.mjs", HOLDS_PORT);
    let line = bot.start(&format!("{RUN} node bot.mjs {}", free_address().port()));
    bot.says("port open").await;

    for deploys in 1..=2 {
        line.signal(Signal::HUP);

        let done = || bot.said().matches("the deploy is done").count();
        until("the deploy", async || done() == deploys).await;
    }
    assert_eq!(bot.reported("port"), ["open"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn under_start_first_a_taken_port_fails_the_deploy_although_the_bot_catches_the_error() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("bot.mjs", HOLDS_PORT);
    let port = free_address().port();
    let line = bot.start(&format!("{START_FIRST} node bot.mjs {port}"));
    let old = bot.pid("ready", 0).await;
    bot.says("port open").await;

    line.signal(Signal::HUP);

    bot.says(&format!("the old process goes on: the new process needs port {port}")).await;
    assert!(bot.said().contains("`--deploy stop-first`, or share the port with SO_REUSEPORT"));
    has_ended(bot.pid("server", 1).await).await;
    bot.message_reaches(old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ready_listener_that_lacks_a_module_fails_the_deploy() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = bot.start(&format!("{START_FIRST} node $BOT"));
    let good = bot.pid("ready", 0).await;
    until("the node knows it", async || bot.folder.path().join(WAS_READY).exists()).await;
    bot.write("version", "incomplete");

    line.signal(Signal::HUP);

    bot.says("the old process goes on: a ready listener of the new process has failed").await;
    has_ended(bot.pid("ready", 1).await).await;
    bot.message_reaches(good).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_good_process_outlives_two_versions_that_throw_once_they_are_ready() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = bot.start(&format!("{START_FIRST} node $BOT"));
    let good = bot.pid("ready", 0).await;
    bot.write("version", "throws");

    for failures in 1..=2 {
        line.signal(Signal::HUP);

        let failed = || bot.said().matches("the old process goes on").count();
        until("the failure", async || failed() == failures).await;
        bot.message_reaches(good).await;
    }
    assert!(bot.reported("posted").is_empty() && !bot.said().contains("--deploy stop-first"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_warns_only_if_the_old_process_posts_beside_the_new_one() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    bot.write("version", "careless");
    let line = bot.start(&format!("{START_FIRST} node $BOT"));
    bot.pid("ready", 0).await;
    bot.write("version", "says goodbye");

    for deploys in 1..=2 {
        line.signal(Signal::HUP);

        let done = || bot.said().matches("the deploy is done").count();
        until("the deploy", async || done() == deploys).await;
        assert_eq!(bot.said().matches("has posted by itself").count(), deploys - 1);
        bot.message_reaches(bot.pid("ready", deploys).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_no_setting_the_new_process_reads_what_the_old_one_has_saved() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = bot.start(&format!("{RUN} node $BOT"));
    bot.message_reaches(bot.pid("ready", 0).await).await;

    line.signal(Signal::HUP);

    bot.message_reaches(bot.pid("ready", 1).await).await;
    bot.says("the deploy is done").await;
    assert_eq!(bot.reported("loaded"), ["0", "1"]);
    assert_eq!(bot.reported("posted"), ["SIGTERM"]);
    assert_eq!(bot.reported("message").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_start_follows_the_link_in_which_apolo_was_started() {
    for (link, like_systemd) in [("live", ""), ("current", "env -u PWD")] {
        let bot = BotFolder::new().await;
        let path = |name| bot.folder.path().join(name);
        for release in ["one", "two"] {
            fs::create_dir(path(release)).unwrap();
            bot.write(
                &format!("{release}/bot.sh"),
                &format!("echo release {release}; read -r line; exit 1"),
            );
        }
        symlink("one", path(link)).unwrap();
        let run = "$APOLO run --data-dir ../data -- sh bot.sh";
        let line = bot.start(&format!("sh -c 'cd {link}; exec {like_systemd} {run}'"));
        bot.says("release one").await;

        fs::remove_file(path(link)).unwrap();
        symlink("two", path(link)).unwrap();
        fs::remove_dir_all(path("one")).unwrap();
        line.type_in("crash\n");

        bot.says("release two").await;
        assert_eq!(bot.start("$APOLO logs --data-dir data").status().await, Some(0));
    }
}
