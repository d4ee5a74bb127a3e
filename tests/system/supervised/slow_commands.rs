//! A command that is still running when a deploy replaces its process.

use std::path::Path;

use serde_json::json;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_command_of_discord_js_is_answered_within_the_stop_delay() {
    if has_discord_js() {
        is_answered_within_the_stop_delay(Path::new("node"), "slow_command.mjs").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_slow_command_of_discord_py_is_answered_within_the_stop_delay() {
    if Script("slow_command.py").can_run() {
        is_answered_within_the_stop_delay(&place(".venv/bin/python"), "slow_command.py").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn under_stop_first_the_old_process_answers_within_the_delay_before_the_new_one_starts() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let script = place("slow_command.mjs");
    let line = bot.start(&format!("$APOLO run --stop-delay 1min -- node {}", script.display()));
    let old = bot.begin_slow_command().await;

    line.signal(Signal::HUP);
    bot.says("may finish its commands").await;
    bot.write("replaced", "");

    assert_eq!(bot.pid("answered", 0).await, old);
    assert_eq!(bot.reported("ready").len(), 1);
    kill_process(old, Signal::TERM).expect("it runs");
    bot.says("the deploy is done").await;
}

impl BotFolder {
    /// Returns the process that has deferred the command.
    async fn begin_slow_command(&self) -> Pid {
        self.pid("ready", 0).await;
        let guild = self.discord.guild_ids(ShardId(0), ShardTotal::ONE)[0];
        let data = json!({ "id": "77", "type": 1, "name": "slow" });
        self.discord.interact(guild, 1 << 40, &data, None).expect("the bot is in the guild");
        self.pid("deferred", 0).await
    }
}

async fn is_answered_within_the_stop_delay(program: &Path, script: &str) {
    let bot = BotFolder::new().await;
    let command = format!("{} {}", program.display(), place(script).display());
    let _line =
        bot.start(&format!("$APOLO run --deploy start-first --stop-delay 1min -- {command}"));
    let old = bot.begin_slow_command().await;

    let mut deploy = ShellLine::start(&mut bot.command("$APOLO deploy"));
    bot.pid("ready", 1).await;
    bot.write("replaced", "");

    assert_eq!(bot.pid("answered", 0).await, old);
    bot.says("has 60 s to finish its commands, because of --stop-delay").await;
    kill_process(old, Signal::TERM).expect("it runs");
    assert_eq!(deploy.status().await, Some(0));
    assert!(!bot.said().contains("has posted by itself"));
}
