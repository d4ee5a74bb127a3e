//! Commands that wait for real bots (`tests/libraries/held*`), judged by what their users finally see.

mod crashes;
mod machine;
mod shares;

use std::{cell::Cell, collections::BTreeMap, env, fs, time::Duration};

use apolo::{
    GuildId,
    api::HeldView,
    simulator::{Options, RestLimits, Simulator},
};
use harness::{
    DEADLINE, apolo,
    discord::small_bot,
    holds_within,
    nodes::{Nodes, PATIENT, TOKEN},
    said,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::interval;

use crate::libraries::bot::{Script, place};

const COMMANDS: [&str; 11] = [
    "public", "private", "later", "hidden", "fetch", "delete", "upload", "stash", "layout",
    "counter", "form",
];

/// The text of a note whose answer is in another message.
const DONE: &str = "Fertig.";

/// A node with its bot.
struct HeldBot {
    nodes: Nodes,
    folder: TempDir,
    guilds: Vec<GuildId>,
    /// The last user who has done something.
    user: Cell<u64>,
}

/// One use of each command and of each button of the menu, each by a user of its own.
struct Round {
    commands: [u64; COMMANDS.len()],
    menu: u64,
    /// The buttons `update`, `whisper` and `buy`.
    clicks: [u64; 3],
    /// The user who has clicked `buy`.
    buyer: u64,
}

impl HeldBot {
    async fn start(script: &'static str, settings: &[&str]) -> Option<Self> {
        let folder = TempDir::new().expect("a folder");
        let slow = folder.path().join("slow").display().to_string();
        let nodes = launch(script, 1, settings, &[("SLOW", &slow)]).await?;
        let mut this = Self { nodes, folder, guilds: Vec::new(), user: Cell::new(1 << 40) };
        this.until("the bot is ready", async || !this.reported("ready").is_empty()).await;
        this.guilds = this.nodes.guilds();
        Some(this)
    }

    async fn until(&self, what: &str, holds: impl AsyncFnMut() -> bool) {
        assert!(holds_within(DEADLINE, holds).await, "not in time: {what}\n{}", self.nodes.log(0));
    }

    fn reported(&self, word: &str) -> Vec<String> {
        reported(&self.nodes.log(0), word)
    }

    /// Kills the bot, whose next starts take so many seconds.
    async fn kill(&self, seconds: u32) {
        fs::write(self.folder.path().join("slow"), seconds.to_string()).expect("a file");
        self.signal(Signal::KILL);
        let is_gone = async || {
            self.nodes
                .view(0)
                .await
                .and_then(|view| view.gateway)
                .is_some_and(|gateway| gateway.connected == 0)
        };
        self.until("the node misses the bot", is_gone).await;
    }

    fn signal(&self, signal: Signal) {
        let bot = self.reported("ready").pop().and_then(|pid| Pid::from_raw(pid.parse().ok()?));
        kill_process(bot.expect("a process id"), signal).expect("it runs");
    }

    async fn held(&self) -> HeldView {
        self.nodes.view(0).await.and_then(|view| view.gateway?.held).unwrap_or_default()
    }

    fn next_user(&self) -> u64 {
        self.user.set(self.user.get() + 1);
        self.user.get()
    }

    fn command(&self, name: &str, guild: GuildId) -> u64 {
        command(&self.nodes.discord, guild, self.next_user(), name)
    }

    /// Clicks a button on the last message of an interaction in the first guild.
    fn click(&self, user: u64, button: &str, on: u64) -> u64 {
        let message =
            self.nodes.discord.seen(on).and_then(|mut messages| messages.pop()).expect("a message");
        let data = json!({ "custom_id": button, "component_type": 2, "id": 2 });
        self.nodes.discord.interact(self.guilds[0], user, &data, Some(&message)).expect("a guild")
    }

    fn begin_round(&self, menu: u64) -> Round {
        let guilds = [self.guilds[0], self.guilds[self.guilds.len() - 1]];
        let commands =
            COMMANDS.map(|name| self.command(name, guilds[usize::from(name.len() == 6)]));
        let clicks =
            ["update", "whisper", "buy"].map(|button| self.click(self.next_user(), button, menu));
        Round { commands, menu, clicks, buyer: self.user.get() }
    }

    async fn dismiss_note(&self, id: u64) {
        self.until("the note", async || self.seen(id).contains("restarting")).await;
        let note = self.nodes.discord.seen(id).and_then(|mut all| all.pop()).expect("a note");
        let note = note["id"].as_str().and_then(|id| id.parse().ok()).expect("an id");
        assert!(self.nodes.discord.dismiss(note));
        assert_eq!(self.seen(id), "");
    }

    async fn finishes(&self, ids: &[u64]) {
        let are_finished = async || {
            assert_eq!(self.reported("failed"), [""; 0], "{}", self.nodes.log(0));
            let finished = self.reported("finished");
            ids.iter().all(|id| finished.contains(&id.to_string()))
        };
        self.until("the handlers finish", are_finished).await;
    }

    /// What the users of a round see in the end, without the notes that only say that it is done.
    async fn end_round(&self, round: &Round) -> Vec<String> {
        let all = [&round.commands[..], &round.clicks[..]].concat();
        self.finishes(&all).await;
        let has_note = |id: &u64| self.seen(*id).contains("restarting");
        let is_quiet = async || self.held().await.waiting == 0 && !all.iter().any(has_note);
        self.until("no command waits", is_quiet).await;
        // The collector or the view of the answer still works, for the user of the command.
        let counter = round.commands[9];
        let answer = self
            .nodes
            .discord
            .seen(counter)
            .and_then(|mut messages| messages.pop())
            .expect("an answer");
        let user =
            answer["interaction_metadata"]["user"]["id"].as_str().and_then(|id| id.parse().ok());
        self.click(user.expect("an id"), "count", counter);
        self.until("the counter counts", async || self.seen(counter).starts_with("public 1")).await;
        assert!(self.seen(round.menu).starts_with(&format!("public updated {}", round.clicks[0])));
        all.into_iter().map(|id| self.seen(id)).collect()
    }

    fn seen(&self, id: u64) -> String {
        let Some(messages) = self.nodes.discord.seen(id) else { return "no response".to_owned() };
        let shown = messages.iter().filter(|message| message["content"] != DONE).map(|message| {
            let is_private = message["flags"].as_u64().expect("flags") & 64 != 0;
            let count = |list: &str| message[list].as_array().map_or(0, Vec::len);
            format!(
                "{} {}, {} files, {} components",
                if is_private { "private" } else { "public" },
                message["content"].as_str().expect("a text"),
                count("attachments"),
                count("components"),
            )
        });
        shown.collect::<Vec<_>>().join(" + ")
    }
}

/// Starts nodes that run a script. `None` if that can't run here.
pub(crate) async fn launch(
    script: &'static str,
    count: usize,
    settings: &[&str],
    variables: &[(&str, &str)],
) -> Option<Nodes> {
    Script(script).can_run().then_some(())?;
    let options = Options { tiny_guilds: true, ..small_bot(2, 0.0) };
    let shards = options.recommended_shards;
    let discord = Simulator::start(options).await.expect("it starts");
    discord.set_rest_limits(Some(RestLimits::default()));
    let program = if script.ends_with(".py") { place(".venv/bin/python") } else { "node".into() };
    let [program, script] = [program, place(script)].map(|path| path.display().to_string());
    let command = [PATIENT, "--log-level=info", "--", program.as_str(), script.as_str()];
    let path = env::var("PATH").expect("every shell sets it");
    let variables = [&[("PATH", path.as_str()), ("BOTS_OWN_TOKEN", TOKEN)], variables].concat();
    let moves: &[_] = if count > 1 { &["--bot-moves=always"] } else { &[] };
    Some(Nodes::launch_on(
        discord,
        shards,
        count,
        &[settings, moves, &command].concat(),
        &variables,
    ))
}

/// The rest of each line of the bot that begins with this word.
pub(crate) fn reported(log: &str, word: &str) -> Vec<String> {
    let start = format!("{word} ");
    log.lines().filter_map(|line| line.strip_prefix(&start)).map(str::to_owned).collect()
}

pub(crate) fn command(discord: &Simulator, guild: GuildId, user: u64, name: &str) -> u64 {
    let data: Value = json!({ "id": "77", "type": 1, "name": name });
    discord.interact(guild, user, &data, None).expect("the bot is in the guild")
}

async fn users_see_the_same_as_with_a_bot_that_stays_up(script: &'static str) {
    let settings = ["--hold-commands=60s", "--hold-notes=done=Fertig.", "--deploy=stop-first"];
    let Some(bot) = HeldBot::start(script, &settings).await else { return };
    let menu = bot.command("menu", bot.guilds[0]);
    bot.finishes(&[menu]).await;
    let mut expected = bot.end_round(&bot.begin_round(menu)).await;
    assert_eq!(
        expected[2],
        "public hello, 0 files, 0 components + private secret, 0 files, 0 components"
    );
    let requests = bot.nodes.discord.rest_records();
    let callbacks =
        requests.iter().filter(|request| request.request.ends_with("/callback")).count();
    assert!(callbacks <= 16, "apolo has sent a callback for a healthy bot: {requests:#?}");
    assert_eq!(bot.held().await, HeldView::default());
    "private The bot is back. Please try again., 0 files, 0 components"
        .clone_into(&mut expected[10]);

    bot.kill(8).await;
    let round = bot.begin_round(menu);
    let repeats = [(); 4].map(|()| bot.click(round.buyer, "buy", menu));
    // These two answer privately, the second after a deferral.
    for id in [round.commands[1], round.commands[3]] {
        bot.dismiss_note(id).await;
    }
    assert_eq!(bot.end_round(&round).await, expected, "{}", bot.nodes.log(0));
    assert!(repeats.iter().all(|id| bot.seen(*id).starts_with("private Your earlier command")));

    bot.nodes.signal(0, "HUP");
    bot.until("the old process ends", async || !bot.reported("ending").is_empty()).await;
    assert_eq!(bot.end_round(&bot.begin_round(menu)).await, expected, "{}", bot.nodes.log(0));

    let began = bot.reported("began");
    assert!(
        began.iter().all(|id| began.iter().filter(|other| *other == id).count() == 1),
        "{began:?}"
    );
    assert!(!repeats.iter().any(|id| began.contains(&id.to_string())));
    let status = said(&bot.nodes.apolo(0, &["status"]));
    assert!(
        status.contains("0 wait, 28 answered, 0 unanswered, 0 expired, 4 refused, 0 failed"),
        "{status}"
    );
    assert_eq!(bot.nodes.metric(r#"apolo_held_commands_total{outcome="answered"}"#).await, 28.0);
    let in_time = bot
        .nodes
        .view(0)
        .await
        .and_then(|view| view.commands)
        .map_or(0, |commands| commands.in_time);
    assert!(
        in_time <= 18,
        "only the first round, the menu and the counters were in time: {status}"
    );
    assert!(!bot.nodes.log(0).contains("aW50ZXJhY3Rpb246"), "a token is in the log");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_outlive_a_crash_and_a_deploy_of_discord_js() {
    users_see_the_same_as_with_a_bot_that_stays_up("held.mjs").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_outlive_a_crash_and_a_deploy_of_discord_py() {
    users_see_the_same_as_with_a_bot_that_stays_up("held_discordpy.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_outlive_a_crash_and_a_deploy_of_hikari() {
    users_see_the_same_as_with_a_bot_that_stays_up("held_hikari.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_five_users_who_click_for_two_places_two_get_one() {
    let Some(bot) = HeldBot::start("held.mjs", &["--hold-commands=60s"]).await else { return };
    let team = bot.command("team", bot.guilds[0]);
    bot.finishes(&[team]).await;
    bot.kill(4).await;

    let clicks = [(); 5].map(|()| bot.click(bot.next_user(), "join", team));

    let is_told = |id: &u64| bot.seen(*id).starts_with("private The message has changed");
    bot.until("the others are told", async || clicks[2..].iter().all(is_told)).await;
    assert_eq!(bot.seen(team), "public team + +, 0 files, 0 components");
    assert_eq!(bot.reported("began").len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn each_of_forty_clicks_in_a_channel_runs_or_fails_visibly() {
    let Some(bot) = HeldBot::start("held.mjs", &["--hold-commands=2min"]).await else { return };
    let menu = bot.command("menu", bot.guilds[0]);
    bot.finishes(&[menu]).await;
    bot.kill(8).await;

    let clicks = [(); 40].map(|()| bot.click(bot.next_user(), "whisper", menu));
    bot.until("the limit is reached", async || bot.held().await.failed > 0).await;
    let command = bot.command("public", bot.guilds[bot.guilds.len() - 1]);

    bot.finishes(&[command]).await;
    let held: Vec<_> = clicks.into_iter().filter(|id| bot.seen(*id) != "no response").collect();
    for id in &held {
        bot.until("the answer", async || bot.seen(*id).contains("private secret")).await;
    }
    let requests = bot.nodes.discord.rest_records();
    let refused = requests.iter().filter(|request| request.status == 429).count();
    eprintln!("{} of 40 clicks have run, with {refused} answers of status 429", held.len());
    assert!(held.len() >= 30 && refused > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_setting_commands_fail_and_the_log_names_it() {
    let Some(bot) = HeldBot::start("held.mjs", &[]).await else { return };
    bot.kill(4).await;

    let failed = [(); 2].map(|()| bot.command("public", bot.guilds[0]));

    let hint = || {
        bot.nodes.log(0).lines().find(|line| line.contains("--hold-commands")).map(str::to_owned)
    };
    bot.until("the hint", async || hint().is_some()).await;
    assert!(hint().is_some_and(|line| line.contains("commands=2")), "{:?}", hint());
    assert_eq!(failed.map(|id| bot.seen(id)), ["no response"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_tells_users_that_their_commands_did_not_run() {
    let Some(mut bot) = HeldBot::start("held.mjs", &["--hold-commands=60s"]).await else { return };
    bot.kill(600).await;
    let id = bot.command("public", bot.guilds[0]);
    bot.until("the note", async || bot.seen(id).contains("If nothing happens by <t:")).await;

    bot.nodes.signal(0, "TERM");

    assert!(bot.nodes.ended(0).await.success());
    assert!(bot.seen(id).contains("did not run"), "{}", bot.seen(id));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn ten_thousand_commands_in_an_outage_take_bounded_memory_and_few_requests() {
    let Some(bot) = HeldBot::start("held.mjs", &["--hold-commands=5min"]).await else { return };
    bot.kill(600).await;
    let memory =
        async || bot.nodes.metric("process_resident_memory_bytes").await / f64::from(1 << 20);
    let before = memory().await;
    let earlier = bot.nodes.discord.rest_records().len();

    let mut pace = interval(Duration::from_millis(5));
    for guild in bot.guilds.iter().cycle().take(10_000) {
        pace.tick().await;
        bot.command("public", *guild);
    }
    bot.until("the room is full", async || bot.held().await.failed >= 8_900).await;

    let held = bot.held().await;
    let grown = memory().await - before;
    let requests = bot.nodes.discord.rest_records().split_off(earlier);
    let mut statuses = BTreeMap::<u16, usize>::new();
    requests.iter().for_each(|request| *statuses.entry(request.status).or_default() += 1);
    eprintln!("{held:?}, requests by status {statuses:?}, {grown:.0} MiB more");
    assert_eq!(held.waiting, 1_024);
    assert!(!requests.iter().any(|request| [401, 403, 429].contains(&request.status)));
    assert!(requests.len() < 1_100);
    assert!(grown < 16.0 + 2.0 * 32.0, "the held commands, and two backlogs");
}

#[test]
fn the_setting_is_refused_where_apolo_does_not_start_the_bot() {
    for words in [&["run"][..], &["join", "127.0.0.1:7400"], &["dev"]] {
        let mut command = apolo();
        command.args(words).arg("--hold-commands=60s").env("DISCORD_TOKEN", TOKEN);
        // If it were not refused, it would reach no Discord.
        command.env("DISCORD_API", format!("http://{}/api/v10", harness::free_address()));

        let output = command.output().expect("it starts");

        assert_eq!(output.status.code(), Some(64), "{}", said(&output));
        assert!(said(&output).contains("hold-commands"), "{}", said(&output));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_wait_for_a_bot_that_hangs_until_it_wakes_or_is_replaced() {
    let Some(bot) = HeldBot::start("held.mjs", &["--hold-commands=60s"]).await else { return };
    bot.finishes(&[bot.command("public", bot.guilds[0])]).await;

    for end in [Signal::CONT, Signal::KILL] {
        let is_noticed = async || {
            bot.nodes
                .view(0)
                .await
                .is_some_and(|view| view.troubles.iter().any(|trouble| trouble.kind == "botSilent"))
        };
        bot.until("no earlier hang shows", async || !is_noticed().await).await;
        bot.signal(Signal::STOP);
        bot.until("the node notices the hang", is_noticed).await;
        let ids = [(); 3].map(|()| bot.command("public", bot.guilds[0]));
        bot.until("they are held", async || {
            ids.iter().all(|id| bot.seen(*id).contains("restarting"))
        })
        .await;

        bot.signal(end);

        bot.finishes(&ids).await;
        assert!(
            ids.iter().all(|id| bot.seen(*id).contains("public")),
            "{:?}",
            ids.map(|id| bot.seen(id))
        );
    }
    assert_eq!(bot.reported("began").len(), 7);
}
