//! Bots without apolo's scripts, with the habits of libraries in other languages.

use super::*;

const HAS_PYTHON: &str = "python3 -I -c pass";

fn with_habit(bot: &BotFolder, habit: &str) -> ShellLine {
    bot.start(&format!("{RUN} python3 -I {} {habit}", place("other_language.py").display()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_never_runs_two_processes_of_a_bot_that_bypasses_the_node() {
    for order in ["auto", "start-first"] {
        let bot = BotFolder::new().await;
        let line = bot.start(&format!("$APOLO run --deploy {order} -- sh bot.sh"));
        let old = bot.pid("pid", 0).await;

        line.signal(Signal::HUP);

        bot.pid("pid", 1).await;
        assert_eq!(process_status(old), None);
        bot.says("has never connected to the node's gateway").await;
        bot.says("docs/other-libraries.md").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deploy_command_says_why_such_a_bot_does_not_get_ready() {
    let bot = BotFolder::new().await;
    let _line = bot.start(&format!("{RUN} sh bot.sh"));
    bot.pid("pid", 0).await;

    // It fails while the node is still starting.
    let mut again = bot.command("sh -c 'until $APOLO deploy; do sleep 0.2; done'");
    let _deploy = ShellLine::start(&mut again);

    bot.says("the bot has never connected to a node's gateway").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_library_that_prepares_its_guilds_in_the_background_drops_no_waiting_message() {
    if !works(HAS_PYTHON) {
        return;
    }
    let bot = BotFolder::new().await;
    let _line = with_habit(&bot, "late-guilds");
    let first = bot.pid("ready", 0).await;
    bot.write("away", "");
    kill_process(first, Signal::KILL).unwrap();
    has_ended(first).await;
    let guilds = bot.discord.guild_ids(ShardId(0), ShardTotal::ONE);
    for guild in &guilds {
        happen(&bot.discord, *guild, EventKind::MessageCreate);
    }

    fs::remove_file(bot.folder.path().join("away")).unwrap();

    let got = || bot.reported("message").len() + bot.reported("dropped").len();
    until("the messages", async || got() == guilds.len()).await;
    assert_eq!(bot.reported("dropped"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_and_the_status_name_a_library_that_answers_no_ping() {
    if !works(HAS_PYTHON) {
        return;
    }
    let bot = BotFolder::new().await;

    let _line = with_habit(&bot, "no-pongs");

    bot.says("the bot's library answers no WebSocket ping").await;
    let is_in_status = async || {
        ShellLine::start(&mut bot.command("$APOLO status")).status().await;
        bot.said().contains("because its library answers no WebSocket ping")
    };
    until("the status names it", is_in_status).await;
    assert_eq!(bot.said().matches("the bot's library answers no").count(), 1);
}
