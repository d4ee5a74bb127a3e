//! The greeting, and logs that fail or block.

use std::os::{fd::OwnedFd, unix::net::UnixStream};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn run_greets_with_the_name_the_shards_and_the_dashboard() {
    let bot = BotFolder::new().await;

    let _line = bot.start("$APOLO run --intents GUILDS -- cat");

    bot.says("dashboard  http://127.").await;
    let said = bot.said();
    assert!(said.contains("\nshards     1\n") && bot.reported("bot").len() == 1);
    assert!(!said.contains("INFO") && !said.contains("openraft"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_short_log_says_who_has_asked_for_a_change() {
    let bot = BotFolder::new().await;
    let _line = bot.start("$APOLO run --intents GUILDS -- cat");
    bot.says("dashboard  http://127.").await;

    bot.start("$APOLO respawn 0").status().await;

    bot.says("apolo::audit: asked for a change").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_has_no_reader_any_more_shows_in_the_status() {
    let (bot, (_, log)) = (BotFolder::new().await, std::io::pipe().unwrap());
    let mut command = bot.command("$APOLO run --log-level info -- sh bot.sh");

    let _line = ShellLine::start(command.envs(free_ports()).stderr(log));

    bot.pid("pid", 0).await;
    bot.start("$APOLO status").status().await;
    assert!(bot.said().contains("lines were dropped"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_blocked_log_starts_serves_and_stops() {
    let (bot, (_unread, mut log)) = (BotFolder::new().await, UnixStream::pair().unwrap());
    log.set_nonblocking(true).unwrap();
    while log.write(&[0; 1024]).is_ok() {}
    log.set_nonblocking(false).unwrap();
    let mut command = bot.command("$APOLO run --wait-for none");

    let mut line = ShellLine::start(command.envs(free_ports()).stderr(OwnedFd::from(log)));

    until("a session", async || bot.discord.truth().identifies_accepted == 1).await;
    line.signal(Signal::TERM);
    assert_eq!(line.status().await, Some(0));
}
