//! Bots that waiting commands could crash again and again (`tests/libraries/careless.*`). Each is killed once.

use apolo::simulator::world::EventKind;
use harness::until;

use super::*;

const HOLDS: &[&str] = &["--hold-commands=2min"];

/// Users send two commands a second.
const COMMAND_EVERY: Duration = Duration::from_millis(500);

/// A process that has answered for 12 s has outlived the commands that had waited for it.
const STEADY_ANSWERS: usize = 24;

/// The note of a command that was withheld.
const RETRY: &str = "The bot is back. Please try again.";

struct CarelessBot {
    nodes: Nodes,
    /// The node that has started its first process.
    host: usize,
    /// The ids of the commands since the kill.
    sent: Vec<u64>,
}

impl CarelessBot {
    /// Starts the nodes with their bot, and kills that once it is ready.
    async fn killed(
        (script, habit): (&'static str, &str),
        count: usize,
        settings: &[&str],
    ) -> Option<Self> {
        // Long enough for more than five held commands in each outage.
        let variables = [("HABIT", habit), ("START", if settings.is_empty() { "2" } else { "6" })];
        let mut this = Self {
            nodes: launch(script, count, settings, &variables).await?,
            host: 0,
            sent: vec![],
        };
        until("the bot is ready", async || !this.reported("ready").is_empty()).await;
        this.nodes.are_whole().await;
        this.host = (0..count).find(|nth| this.nodes.log(*nth).contains("\nready "))?;
        let bot = this.reported("ready")[0].parse().ok().and_then(Pid::from_raw);
        kill_process(bot.expect("a process id"), Signal::KILL).expect("it runs");
        Some(this)
    }

    /// The rest of each line that begins with this word, at any node.
    fn reported(&self, word: &str) -> Vec<String> {
        (0..self.nodes.count()).flat_map(|nth| reported(&self.nodes.log(nth), word)).collect()
    }

    fn log(&self) -> String {
        self.nodes.log(self.host)
    }

    /// How often the bot has crashed since the kill.
    fn crashes(&self) -> usize {
        let crashes = |nth| self.nodes.log(nth).matches("and will be started again").count();
        (0..self.nodes.count()).map(crashes).sum::<usize>().saturating_sub(1)
    }

    fn send(&mut self, name: &str) {
        let guilds = self.nodes.guilds();
        let number = self.sent.len();
        let guild = guilds[number * 11 % guilds.len()];
        let user = (1 << 40) + number as u64;
        self.sent.push(command(&self.nodes.discord, guild, user, name));
    }

    /// Sends commands until a process answers steadily. Checks the crashes until then, and that the copy has stayed.
    async fn recovers_after(&mut self, crashes: usize) {
        let mut pace = interval(COMMAND_EVERY);
        loop {
            let newest = reported(&self.log(), "ready").pop();
            let answers = self.reported("finished").into_iter();
            if answers.filter(|pid| Some(pid) == newest.as_ref()).count() >= STEADY_ANSWERS {
                break;
            }
            assert!(self.crashes() <= crashes && self.sent.len() < 300, "{}", self.log());
            pace.tick().await;
            self.send("ping");
        }
        assert_eq!(self.crashes(), crashes, "{}", self.log());
        assert_eq!(self.reported("ready"), reported(&self.log(), "ready"), "the copy has moved");
    }

    /// The commands whose users see this text.
    fn showing(&self, text: &str) -> Vec<u64> {
        let shows = |id: &u64| {
            let seen = self.nodes.discord.seen(*id).unwrap_or_default();
            seen.iter().any(|message| message["content"] == text)
        };
        self.sent.iter().copied().filter(shows).collect()
    }

    /// Checks that commands were withheld and counted, that their users were told, and that none of them has run.
    async fn has_withheld_commands(&self) {
        let failed = self.nodes.metric(r#"apolo_held_commands_total{outcome="failed"}"#).await;
        let told = self.showing(RETRY);
        let began = self.reported("began");
        assert!(failed > 0.0 && told.len() as f64 == failed, "{failed} {told:?}\n{}", self.log());
        assert!(!told.iter().any(|id| began.contains(&id.to_string())));
    }

    /// Waits until the status of each node has this text, or until none has it.
    async fn status_has(&self, text: &str, has: bool) {
        for nth in 0..self.nodes.count() {
            let status = || said(&self.nodes.apolo(nth, &["status"]));
            until(text, async || status().contains(text) == has).await;
        }
    }
}

async fn a_slow_bot_crashes_once_more(nodes: usize) {
    let Some(mut bot) = CarelessBot::killed(("careless.mjs", "slow"), nodes, &[]).await else {
        return;
    };

    bot.recovers_after(1).await;

    bot.status_has("has crashed after commands that had waited", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_commands_crash_a_slow_bot_only_once() {
    a_slow_bot_crashes_once_more(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn waiting_commands_crash_a_slow_bot_only_once_on_three_nodes() {
    a_slow_bot_crashes_once_more(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_minute_of_work_ends_the_warning_about_waiting_commands() {
    let Some(mut bot) = CarelessBot::killed(("careless.mjs", "slow"), 1, &[]).await else { return };
    bot.recovers_after(1).await;
    bot.status_has("commands that had waited", true).await;

    bot.status_has("commands that had waited", false).await;

    assert_eq!(bot.crashes(), 1);
}

async fn refused_answers_cost_two_crashes(nodes: usize) {
    let Some(mut bot) = CarelessBot::killed(("careless.mjs", "refused"), nodes, HOLDS).await else {
        return;
    };

    bot.recovers_after(2).await;

    bot.has_withheld_commands().await;
    bot.status_has("gets no held commands", true).await;
    let deploy = bot.nodes.apolo(bot.host, &["deploy"]);
    assert!(deploy.status.success(), "{}", said(&deploy));
    bot.status_has("gets no held commands", false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn held_commands_crash_a_bot_only_twice_until_a_deploy() {
    refused_answers_cost_two_crashes(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn held_commands_crash_a_bot_only_twice_until_a_deploy_on_three_nodes() {
    refused_answers_cost_two_crashes(3).await;
}

async fn a_bot_with_a_rest_proxy_gets_no_held_command(script: &'static str, nodes: usize) {
    let Some(mut bot) = CarelessBot::killed((script, "proxy"), nodes, HOLDS).await else { return };

    bot.recovers_after(0).await;

    bot.has_withheld_commands().await;
    bot.status_has("Remove its REST proxy", true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_discord_js_bot_with_a_rest_proxy_gets_no_held_command() {
    a_bot_with_a_rest_proxy_gets_no_held_command("careless.mjs", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_discord_py_bot_with_a_rest_proxy_gets_no_held_command_on_three_nodes() {
    a_bot_with_a_rest_proxy_gets_no_held_command("careless.py", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn one_fatal_held_command_spares_those_that_were_not_written_with_it() {
    let Some(mut bot) = CarelessBot::killed(("careless.mjs", ""), 1, HOLDS).await else { return };
    until("the node misses the bot", async || bot.log().contains("has broken")).await;
    bot.send("fatal");

    (0..12).for_each(|_| bot.send("ping"));

    // A process has four unanswered commands at most.
    let are_answered = async || bot.sent[4..].iter().all(|id| bot.showing("hello").contains(id));
    until("the others are answered", are_answered).await;
    assert_eq!((bot.crashes(), bot.showing(RETRY)), (1, vec![]), "{}", bot.log());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn an_event_that_crashes_the_bot_three_times_stops_no_held_command() {
    let settings = ["--hold-commands=2min", "--repeats=on"];
    let Some(mut bot) = CarelessBot::killed(("careless.mjs", "roles"), 1, &settings).await else {
        return;
    };
    until("the node misses the bot", async || bot.log().contains("has broken")).await;

    bot.nodes.discord.happen(bot.nodes.guilds()[0], EventKind::RoleCreate).expect("a guild");

    bot.recovers_after(3).await;
    assert!(!bot.log().contains("crashed again after commands"), "{}", bot.log());
    assert!(bot.showing(RETRY).is_empty(), "{}", bot.log());
}
