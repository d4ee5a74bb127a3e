//! The eight most likely troubles on three machines. Each is one message, in a terminal and on the dashboard.
//!
//! With `SHOTS=FOLDER`, each is saved as a terminal shows it, and as a browser does at two widths.

use std::{env, path::Path, process::Command};

use apolo::simulator::{Fault, When};
use serde_json::Value;

use super::*;

/// The notes of a busy machine.
const BUSY: [&str; 3] = ["short of processor time", "was paused for", "is slow"];

/// What a command prints in a terminal of 100 columns, with these variables.
fn in_terminal(machines: &Machines, nth: usize, line: &str, variables: &[&str]) -> String {
    let typed = machines.typed(nth, line);
    let words = std::iter::once(typed.get_program()).chain(typed.get_args());
    let words: String = words.map(|word| format!(" '{}'", word.display())).collect();
    let mut script = Command::new("script");
    script.args(["-qec", &format!("stty cols 100 rows 50;{words}"), "/dev/null"]);
    script.env_clear().envs(typed.get_envs().filter_map(|(name, value)| Some((name, value?))));
    script.env("TERM", "xterm").envs(variables.iter().map(|name| (name, "1")));
    printed(script.current_dir(machines.folder(nth)))
}

fn printed(command: &mut Command) -> String {
    String::from_utf8_lossy(&command.output().expect("it starts").stdout).replace('\r', "")
}

/// The messages of a status, each on one line.
fn messages(status: &str) -> Vec<String> {
    let words = ["critical: ", "degraded: ", "warning: ", "note: "];
    let joined = status.replace("\n  NO", "\nNO").replace("\n  ", " ");
    let lines = joined.lines().filter(|line| words.iter().any(|word| line.starts_with(word)));
    lines
        .filter(|line| !BUSY.iter().any(|phrase| line.contains(phrase)))
        .map(str::to_owned)
        .collect()
}

/// The texts of the causes that the dashboard gets.
async fn on_dashboard(machines: &Machines, nth: usize) -> Vec<String> {
    let url = format!("http://{}/api/v1/status/stream", machines.nodes.addresses[nth].http);
    let mut stream = reqwest::get(url).await.expect("it answers");
    let mut text = String::new();
    let status: Value = loop {
        text += &String::from_utf8_lossy(&stream.chunk().await.expect("it reads").expect("more"));
        let data =
            text.split_once("event: status\ndata: ").and_then(|halves| halves.1.split_once('\n'));
        if let Some((json, _)) = data {
            break serde_json::from_str(json).expect("JSON");
        }
    };
    assert!(!text.contains("this version is broken"), "the stream needs no token");
    let causes = status["causes"].as_array().expect("a list").iter();
    let texts = causes.filter_map(|cause| cause["text"].as_str().map(str::to_owned));
    texts.filter(|text| !BUSY.iter().any(|phrase| text.contains(phrase))).collect()
}

/// Waits until both screens have only one message, with these parts in the terminal.
async fn tells(machines: &Machines, nth: usize, trouble: &str, parts: &[&str]) {
    let mut status = String::new();
    let mut page = Vec::new();
    let has_one = async || {
        page = on_dashboard(machines, nth).await;
        tokio::time::sleep(WRITE_EVERY).await;
        status = in_terminal(machines, nth, "apolo status", &["NO_COLOR"]);
        let ([only], [shown]) = (&messages(&status)[..], &page[..]) else { return false };
        let start =
            shown.split(|character: char| character.is_ascii_digit()).next().unwrap_or_default();
        only.starts_with(parts[0])
            && only.contains(start)
            && parts.iter().all(|part| only.contains(part))
    };
    let is_told = harness::holds_within(harness::DEADLINE, has_one).await;
    assert!(is_told, "{trouble}: {parts:?}\n{status}\n{page:#?}");
    assert_fits(&status, 23);
    save(machines, nth, trouble, &status);
}

fn assert_fits(status: &str, rows_max: usize) {
    let mut is_busy = false;
    let rows = status.lines().filter(|line| {
        is_busy =
            is_busy && line.starts_with("  ") || BUSY.iter().any(|phrase| line.contains(phrase));
        !is_busy
    });
    assert!(rows.count() <= rows_max, "{status}");
    assert!(status.lines().all(|line| line.chars().count() <= 100), "{status}");
}

fn save(machines: &Machines, nth: usize, trouble: &str, status: &str) {
    let Some(folder) = env::var_os("SHOTS") else { return };
    let path = Path::new(&folder).join(trouble);
    fs::write(path.with_extension("txt"), status).expect("a file");
    let mut node = Command::new("node");
    node.arg(root().join("tests/dashboard/shots.mjs")).arg(path);
    node.arg(format!("http://{}/", machines.nodes.addresses[nth].http));
    assert!(node.status().expect("it starts").success());
}

/// Returns the status once it is healthy and has no message.
async fn is_well(machines: &Machines, nth: usize) -> String {
    let mut status = String::new();
    let is_healthy = async || {
        tokio::time::sleep(WRITE_EVERY).await;
        status = in_terminal(machines, nth, "apolo status", &["NO_COLOR"]);
        status.starts_with("healthy: ") && messages(&status).is_empty()
    };
    assert!(harness::holds_within(harness::DEADLINE, is_healthy).await, "{status}");
    status
}

/// Gives the bot a habit of `tests/libraries/answers.mjs` on some machines, and ends it on the others.
fn set_habit(machines: &Machines, habit: &str, on: &[usize]) {
    for nth in 0..3 {
        let file = machines.folder(nth).join(habit);
        drop(if on.contains(&nth) { fs::write(file, "0") } else { fs::remove_file(file) });
    }
}

async fn restarts(machines: &Machines, nth: usize) -> usize {
    machines.places(nth).await;
    machines.copies(nth).await.expect("it answers").rows[0].bot_restarts as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_at_each_start_a_lost_machine_and_no_quorum_are_one_message_each() {
    let Some((mut machines, _)) = cluster_with(Library::DiscordJs, &[], PATIENT).await else {
        return;
    };
    let well = is_well(&machines, 0).await;
    assert_fits(&well, 12);
    save(&machines, 0, "well", &well);
    assert!(in_terminal(&machines, 0, "apolo status", &[]).starts_with("\u{1b}[32m"));
    assert!(in_terminal(&machines, 0, "apolo status --verbose", &[]).contains("  ok  lease"));

    set_habit(&machines, "broken", &[0, 1, 2]);
    machines.suffer(&[(0, Trouble::BotCrashes)]).await;
    let cause = "critical: the bot crashes at each start, on node-1, node-2 and node-3 Error: this version is broken ";
    tells(&machines, 0, "crashes", &[cause, " crashes in ", "run `apolo deploy`."]).await;
    let piped = printed(&mut machines.typed(1, "apolo status"));
    assert!(piped.contains("\n  Error: this version") && piped.contains("entry node"), "{piped}");
    assert_eq!(messages(&piped).len(), 2, "the verdict and the cause: {piped}");
    let url = format!("http://{}/api/v1/status", machines.nodes.addresses[0].http);
    assert!(!reqwest::get(url).await.unwrap().text().await.unwrap().contains("lastError"));
    let logged = || machines.nodes.log(2).matches("the bot crashes at each start").count();
    until("the cause is in the log once", async || logged() == 1).await;

    set_habit(&machines, "broken", &[]);
    machines.succeed(0, "apolo deploy");
    is_well(&machines, 0).await;
    let at = machines.places(0).await[0];
    let counted = restarts(&machines, 0).await;
    assert!(counted >= 7, "three on each of two machines, and one on the third: {counted}");

    let next = (at + 1) % 3;
    let last = (at + 2) % 3;
    machines.suffer(&[(0, Trouble::PowerOff(at))]).await;
    let lost = format!("degraded: {} is lost, and has not answered", name(at));
    tells(&machines, last, "lost", &[&lost, "Start it"]).await;
    assert_eq!(restarts(&machines, last).await, counted + 1);

    machines.suffer(&[(0, Trouble::PowerOff(next))]).await;
    tells(&machines, last, "quorum", &["critical: no quorum: ", &name(at), &name(next)]).await;
    for line in ["apolo status".to_owned(), format!("apolo remove {}", name(at))] {
        assert!(said(&machines.run(last, &line)).contains("`apolo recover"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_has_never_logged_in_is_the_cause_of_its_waiting_shards() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };

    machines.start(0, "apolo run -- node missing.mjs");

    until("the node", async || machines.copies(0).await.is_some()).await;
    let parts = ["critical: the bot crashes at each start", "Error: Cannot find module"];
    tells(&machines, 0, "first", &parts).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a hang's timeout, and for a warning to become a note"]
async fn a_failed_deploy_one_broken_machine_and_a_hang_are_one_message_each() {
    let flags = format!("{PATIENT} --hang-timeout 30s");
    let Some((mut machines, at)) = cluster_with(Library::DiscordJs, &[], &flags).await else {
        return;
    };
    is_well(&machines, 0).await;

    // A hang drops the last events, which is a message of its own.
    machines.stop_writing();
    set_habit(&machines, "blocks", &[at]);
    assert!(said(&machines.run(0, "apolo deploy")).contains("hang-timeout"));
    tells(&machines, 0, "deploy", &["note: the last deploy has failed", "--hang-timeout"]).await;
    set_habit(&machines, "blocks", &[]);
    machines.succeed(0, "apolo deploy");

    set_habit(&machines, "broken", &[at]);
    machines.suffer(&[(0, Trouble::BotCrashes)]).await;
    let failed = format!("the last copy of the bot on {} has failed", name(at));
    tells(&machines, 0, "failed", &[&format!("degraded: {failed}, so do not continue")]).await;
    tells(&machines, 0, "failed-earlier", &[&format!("note: {failed}: ")]).await;
    assert!(printed(&mut machines.typed(0, "apolo status")).contains("\nhealthy: "));

    machines.succeed(0, "apolo deploy");
    is_well(&machines, 0).await;
    let at = name(machines.places(0).await[0]);
    machines.keep_writing(WRITE_EVERY);
    machines.suffer(&[(0, Trouble::BotHangs)]).await;
    let hang = format!("degraded: a process of the bot at {at} has answered nothing");
    tells(&machines, 0, "hang", &[&hang, "`apolo logs`"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits until the nodes give up on Discord, and return"]
async fn an_outage_of_discord_and_a_reset_token_are_one_message_each() {
    let Some((machines, _)) = cluster_with(Library::DiscordJs, &[], PATIENT).await else { return };
    is_well(&machines, 0).await;

    machines.nodes.discord.inject(Fault::Down).unwrap();
    let outage = "critical: node-1, node-2 and node-3 cannot reach Discord's gateway";
    tells(&machines, 0, "discord", &[outage, "discordstatus.com"]).await;
    machines.nodes.discord.clear_faults();
    is_well(&machines, 0).await;

    machines.nodes.discord.inject(Fault::Handshake { status: 503 }).unwrap();
    machines.nodes.discord.inject(Fault::Close { code: Some(4000), when: When::Now }).unwrap();
    tells(&machines, 0, "handshake", &["critical: shards on ", "to connect to Discord: ", "503"])
        .await;
    assert!((0..3).any(|nth| machines.nodes.log(nth).contains("keep failing to connect")));
    machines.nodes.discord.clear_faults();
    is_well(&machines, 0).await;

    machines.nodes.discord.inject(Fault::Close { code: Some(4004), when: When::Now }).unwrap();
    tells(&machines, 0, "token", &["critical: identifies are halted", "4004", "token"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_warns_if_its_old_process_is_killed() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    machines.start(0, "apolo run -- node answers.mjs");
    machines.places(0).await;
    let old = machines.bots(0).remove(0);
    let mut deploy = machines.typed(0, "apolo deploy");
    let deploy = tokio::task::spawn_blocking(move || deploy.output().unwrap());
    until("the new process", async || machines.bots(0).len() == 2).await;

    assert!(Command::new("kill").args(["-KILL", &old]).status().unwrap().success());

    let told = said(&deploy.await.unwrap());
    assert!(told.contains("deployed") && told.contains("`--deploy stop-first`"), "{told}");
    assert!(!machines.succeed(0, "apolo deploy").contains("was killed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_library_that_the_script_does_not_recognise_is_one_note() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    let bot = "const { REST } = require('@discordjs/rest');
        const token = process.env.BOTS_OWN_TOKEN, rest = new REST().setToken(token);
        new (require('@discordjs/ws').WebSocketManager)({ token, intents: 1, rest }).connect();";
    fs::write(machines.folder(0).join("core.cjs"), bot).unwrap();

    machines.start(0, "apolo run -- node core.cjs");

    machines.places(0).await;
    tells(
        &machines,
        0,
        "library",
        &["note: the bot on node-1 uses a library that", "ready listeners"],
    )
    .await;
    assert_eq!(machines.nodes.log(0).matches("does not recognise").count(), 1);
}
