//! Deploys that fail, and bots that can't run twice.

use std::os::unix::fs::symlink;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_good_process_outlives_two_versions_that_throw_once_they_are_ready() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = bot.start(&format!("{RUN} node $BOT"));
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
async fn with_stop_first_the_new_process_reads_what_the_old_one_has_saved() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let line = bot.start("$APOLO run --deploy stop-first -- node $BOT");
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
