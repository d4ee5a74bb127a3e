//! Bots without apolo's scripts, with the habits of libraries in other languages.

use std::time::Duration;

use apolo::simulator::RestLimits;
use harness::until_within;

use super::*;

const HAS_PYTHON: &str = "python3 -I -c pass";

/// A step of a build that lacks the scripts. It calls Discord's API on one connection until there is a file `built`.
const CALLS_THE_API: &str = r#"
import http.client, os, time, urllib.parse
api = urllib.parse.urlsplit(os.environ["DISCORD_API"])
connection = http.client.HTTPConnection(api.netloc)
while not os.path.exists("built"):
    connection.request("GET", "/api/v10/users/@me", headers={"Authorization": "Bot " + os.environ["DISCORD_TOKEN"]})
    connection.getresponse().read()
    time.sleep(0.5)
"#;

/// Starts a bot that reaches the node. Returns its line, its process and its command.
async fn with_start_script(bot: &BotFolder, flags: &str) -> (ShellLine, Pid, String) {
    let command = format!("python3 -I {} late-guilds", place("other_language.py").display());
    bot.write("start.sh", &format!("exec {command}"));
    let line = bot.start(&format!("$APOLO run {flags} -- sh start.sh"));
    (line, bot.pid("ready", 0).await, command)
}

/// Deploys a start script whose child connects to Discord itself.
fn deploy_past_the_node(bot: &BotFolder, command: &str) -> ShellLine {
    // The pause outlasts Discord's limit of one IDENTIFY in five seconds.
    bot.write("start.sh", &format!("sleep 6; APOLO_GATEWAY_ADDR={} {command}", bot.discord.addr()));
    ShellLine::start(&mut bot.command("$APOLO deploy"))
}

fn with_habit(bot: &BotFolder, habit: &str) -> ShellLine {
    bot.start(&format!("{RUN} python3 -I {} {habit}", place("other_language.py").display()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_never_runs_two_processes_of_a_bot_that_bypasses_the_node() {
    let bot = BotFolder::new().await;
    let line = bot.start(&format!("{START_FIRST} sh bot.sh"));
    let old = bot.pid("pid", 0).await;

    line.signal(Signal::HUP);

    bot.pid("pid", 1).await;
    assert_eq!(process_status(old), None);
    bot.says("has never connected to the node's gateway").await;
    bot.says("docs/other-libraries.md").await;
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
#[ignore = "long"]
async fn a_deploy_ends_a_new_version_that_talks_to_discord_itself() {
    if !works(HAS_PYTHON) {
        return;
    }
    let bot = BotFolder::new().await;
    let (_line, old, command) = with_start_script(&bot, "--deploy start-first").await;

    let mut deploy = deploy_past_the_node(&bot, &command);

    let new = bot.pid("ready", 1).await;
    until_within(Duration::from_secs(30), "its end", async || !is_running(new)).await;
    assert_eq!(deploy.status().await, Some(1));
    bot.says("the old process goes on: the new process talks to Discord itself").await;
    assert!(is_running(old));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn with_stop_first_such_a_version_fails_its_deploy_and_runs_on() {
    if !works(HAS_PYTHON) {
        return;
    }
    let bot = BotFolder::new().await;
    let (_line, _, command) = with_start_script(&bot, "").await;

    let mut deploy = deploy_past_the_node(&bot, &command);

    assert_eq!(deploy.status().await, Some(1));
    bot.says("the old process has ended: the new process talks to Discord itself").await;
    assert!(is_running(bot.pid("ready", 1).await));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_slow_build_that_calls_discords_api_is_deployed() {
    if !works(HAS_PYTHON) {
        return;
    }
    let bot = BotFolder::new().await;
    let (_line, old, command) = with_start_script(&bot, "--deploy start-first").await;
    bot.write("build.py", CALLS_THE_API);
    bot.write("start.sh", &format!("python3 -I build.py && exec {command}"));
    let looks = || {
        let requests = bot.discord.rest_records().into_iter();
        requests.filter(|request| request.request == "GET /gateway/bot").count()
    };
    // Only now are requests recorded.
    bot.discord.set_rest_limits(Some(RestLimits::default()));

    let mut deploy = ShellLine::start(&mut bot.command("$APOLO deploy"));
    until("the node has looked for over 30 s", async || looks() >= 8).await;
    bot.write("built", "");

    assert_eq!(deploy.status().await, Some(0));
    has_ended(old).await;
    assert!(!bot.said().contains("another program has logged in"));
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
