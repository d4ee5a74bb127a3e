//! What a discord.js bot finds when it returns: after a crash without a line to Discord, and after changes of its members.

use std::time::Duration;

use apolo::simulator::Fault;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;

impl BotFolder {
    /// Starts the bot with this habit, alone or under apolo.
    fn start_with_habit(&self, way: &str, habit: &str) -> ShellLine {
        self.write("habit", habit);
        self.start(&format!("{way} node {}", place("roles_discordjs.mjs").display()))
    }

    /// Runs a command of apolo in the folder, and returns its output.
    fn apolo(&self, words: &str) -> String {
        let output = self.command(&format!("$APOLO {words}")).stdout(Stdio::piped()).output();
        String::from_utf8(output.expect("it starts").stdout).expect("it is text")
    }

    /// The ids of the guild and the member that the bot has fetched for the nth time, and those of that member's roles.
    async fn fetched(&self, nth: usize) -> Vec<String> {
        until("the members", async || self.reported("member").len() > nth).await;
        self.reported("member")[nth].split(' ').map(str::to_owned).collect()
    }

    /// Changes a guild at Discord, as a moderator would.
    async fn moderate(&self, method: reqwest::Method, path: &str) -> Value {
        let url = format!("{}/guilds/{path}", self.discord.api_url());
        let request = reqwest::Client::new().request(method, url).json(&json!({}));
        let answer = request.header("authorization", format!("Bot {TOKEN}")).send().await;
        let answer = answer.and_then(reqwest::Response::error_for_status).expect("it is allowed");
        answer.json().await.unwrap_or_default()
    }

    async fn new_role(&self, guild: &str) -> String {
        let role = self.moderate(reqwest::Method::POST, &format!("{guild}/roles")).await;
        role["id"].as_str().expect("an id").to_owned()
    }

    /// Gives the fetched member two new roles in turn. Returns them, and a third one that marks the end.
    async fn give_two_roles(&self) -> [String; 3] {
        let fetched = self.fetched(0).await;
        let guild = &fetched[0];
        let member = &fetched[1];
        let [first, second] = [self.new_role(guild).await, self.new_role(guild).await];
        for role in [&first, &second] {
            let path = format!("{guild}/members/{member}/roles/{role}");
            self.moderate(reqwest::Method::PUT, &path).await;
        }
        [first, second, self.new_role(guild).await]
    }

    /// Stops the bot, gives the roles, and starts the bot with this habit.
    async fn return_after_two_roles(&self, habit: &str) -> [String; 3] {
        self.fetched(0).await;
        self.apolo("stop");
        has_ended(self.pid("ready", 0).await).await;
        let roles = self.give_two_roles().await;
        self.write("habit", habit);
        self.apolo("start");
        roles
    }

    async fn assert_sees_only(&self, [first, second, last]: [String; 3], case: &str) {
        self.says(&format!("role {last}")).await;
        let added = [first, second].map(|role| format!("added {role}"));
        assert_eq!(self.reported("change"), added, "{case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_fetches_its_members_when_ready_sees_the_changes_that_it_sees_alone() {
    if !has_discord_js() {
        return;
    }
    let alone = BotFolder::new().await;
    let _line = alone.start_with_habit("", "awaits");
    alone.assert_sees_only(alone.give_two_roles().await, "alone").await;

    for habit in ["awaits", "forgets", "lags"] {
        let bot = BotFolder::new().await;
        let _line = bot.start_with_habit(RUN, "awaits");

        let roles = bot.return_after_two_roles(habit).await;

        bot.assert_sees_only(roles, habit).await;
        assert_eq!(bot.discord.truth().member_requests, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_fetches_its_members_after_its_first_event_gets_the_current_ones() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let _line = bot.start_with_habit(RUN, "awaits");

    let [first, second, _] = bot.return_after_two_roles("late").await;

    let fetched = bot.fetched(1).await;
    assert!(fetched.contains(&first) && fetched.contains(&second), "{fetched:?}");
}

/// The bot crashes when the line has been down for a while, and the line returns once the new process has waited so long.
async fn crash_without_a_line(wait: Duration) {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    let _line = bot.start_with_habit("$APOLO run --hang-timeout 10s --", "menu");
    bot.says("menu loaded").await;
    bot.discord.inject(Fault::Down).expect("it can strike");
    bot.says("cannot reach Discord's gateway").await;

    kill_process(bot.pid("ready", 0).await, Signal::KILL).expect("it runs");

    bot.says("the bot gets no READY yet").await;
    let began = Instant::now();
    let is_shown = || bot.apolo("status").contains("gets no READY yet, because no node reaches");
    until("the status names the cause", async || is_shown()).await;
    until("the end of the outage", async || began.elapsed() >= wait).await;
    assert!(is_shown());
    assert_eq!(bot.reported("ready").len(), 1);
    bot.discord.clear_faults();
    until("the menu", async || bot.reported("menu").len() == 2).await;
    assert_eq!(bot.reported("menu"), ["loaded"; 2]);
    assert_eq!(bot.said().matches("the bot gets no READY yet").count(), 1);
    assert!(!bot.said().contains("the bot hangs"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_crashes_while_the_line_is_down_loads_its_menu_when_it_is_back() {
    crash_without_a_line(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: discord.js connects again after each 15 s without READY"]
async fn a_bot_waits_for_the_line_for_longer_than_its_library_waits_for_ready() {
    crash_without_a_line(Duration::from_secs(45)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn alone_a_bot_that_starts_while_the_line_is_down_is_not_ready_either() {
    if !has_discord_js() {
        return;
    }
    let bot = BotFolder::new().await;
    bot.discord.inject(Fault::Down).expect("it can strike");

    let status = bot.start_with_habit("", "menu").status().await;

    assert_eq!((status, bot.reported("ready").len()), (Some(1), 0));
}
