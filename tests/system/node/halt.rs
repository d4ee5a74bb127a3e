//! Tests fatal close codes, from the first attempt to the operator's `apolo unhalt`.

use std::{process::Output, sync::Arc};

use apolo::{
    HealthStatus, Node, Notice, ShardId,
    bot::ClosureBot,
    config::Intents,
    node::Options,
    simulator::{self, Fault, Injection, Simulator, When},
};
use harness::{DEADLINE, embedded::config, until};
use tempfile::TempDir;
use tokio::time::timeout;

use super::{discord, ready, start};

#[tokio::test(flavor = "multi_thread")]
async fn a_fatal_close_code_costs_one_attempt_and_waits_for_the_operator() {
    let discord = discord(4).await;
    discord
        .inject(Fault::Close { code: Some(4004), when: When::Identify })
        .expect("it can be injected");
    let directory = TempDir::new().expect("a directory");
    let (told, mut dead) = tokio::sync::mpsc::unbounded_channel();
    let bot = ClosureBot::default().on_notice(move |context, notice| {
        if matches!(notice, Notice::ShardDead { .. }) {
            let _ = told.send(context.shard());
        }
        async {}
    });

    let node = start(&discord, directory.path(), bot).await.expect("it starts");
    let first = timeout(DEADLINE, dead.recv()).await.expect("it is told").expect("open");
    until("the halt is known", async || node.state().ledger().halted().is_some()).await;

    assert_eq!(node.state().ledger().halted().map(|halted| halted.shard), Some(first));
    assert_eq!(node.state().ledger().granted(), 1, "the first IDENTIFY goes alone");

    discord.clear_faults();
    let lifted = unhalt(&directory).await;
    until("four shards ready", async || ready(&node) == 4).await;
    let again = unhalt(&directory).await;

    assert!(
        lifted.contains(&format!("lifted: shard {first} had been closed with 4004")),
        "{lifted}"
    );
    assert!(again.contains("nothing was halted"), "{again}");
    assert_eq!(node.state().ledger().halted(), None);
    assert_eq!(discord.truth().identifies.len(), 5, "one that was refused, and one for each shard");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_start_with_an_accepted_token_lifts_the_halt_of_a_wrong_one_once() {
    let discord = discord(1).await;
    discord.inject(Fault::Close { code: Some(4004), when: When::Identify }).expect("it is valid");
    let directory = TempDir::new().expect("a directory");

    for attempts in 1..=2 {
        let node =
            start(&discord, directory.path(), ClosureBot::default()).await.expect("it starts");
        let is_refused = async || {
            discord.truth().identifies.len() == attempts && node.state().ledger().halted().is_some()
        };
        until("the gateway refuses the token", is_refused).await;
        node.shutdown().await;
    }
    discord.clear_faults();
    let node = start(&discord, directory.path(), ClosureBot::default()).await.expect("it starts");

    until("the shard is ready", async || ready(&node) == 1).await;
    assert_eq!(discord.truth().identifies.len(), 3);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fatal_close_code_halts_identifies_while_handlers_still_run() {
    let discord = discord(2).await;
    let directory = TempDir::new().expect("a directory");
    let bot = ClosureBot::default().on_event(|context, event| async move {
        // Hang until the node stops, so that the handlers of the closed shard outlast its connection.
        if event.name() != "READY" {
            context.cancelled().cancelled().await;
        }
    });
    let node = start(&discord, directory.path(), bot).await.expect("it starts");
    until("two shards ready", async || ready(&node) == 2).await;

    let fatal = Fault::Close { code: Some(4011), when: When::Now };
    discord.inject(Injection::from(fatal).on([1])).expect("it can be injected");
    until("the halt is known", async || node.state().ledger().halted().is_some()).await;

    assert_eq!(node.state().ledger().halted().map(|halted| halted.shard), Some(ShardId(1)));
    let runs = node.registry().shards().iter().any(|now| now.shard == ShardId(1));
    assert!(runs, "the halt waited for the handlers");
    drop(node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_halted_shard_is_dead_wherever_one_looks_until_it_runs_again() {
    let discord = discord(2).await;
    let directory = TempDir::new().expect("a directory");
    let node = start(&discord, directory.path(), ClosureBot::default()).await.expect("it starts");
    until("two shards ready", async || ready(&node) == 2).await;

    let fatal = Fault::Close { code: Some(4014), when: When::Now };
    discord.inject(Injection::from(fatal).on([1])).expect("it can be injected");
    until("the halt is known", async || node.state().ledger().halted().is_some()).await;

    let degraded = || node.system_health().map(|health| health.status);
    until("no more healthy", async || degraded() == Some(HealthStatus::Degraded)).await;
    let shards = apolo(&directory, &["shards"]).await;
    let row = shards.lines().find(|line| line.trim_start().starts_with('1')).expect("a row");
    assert!(row.contains("dead") && row.contains("halted"), "{shards}");
    let status = apolo(&directory, &["status"]).await;
    assert!(status.contains("not ready") && status.contains("halted: 1"), "{status}");

    unhalt(&directory).await;
    until("two shards ready", async || ready(&node) == 2).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn intents_that_discord_refuses_are_mended_as_the_advice_says() {
    let options = simulator::Options {
        guilds: 10,
        disallowed_intents: Intents::parse("GUILD_MEMBERS").expect("an intent").bits(),
        ..simulator::Options::default()
    };
    let discord = Simulator::start(options).await.expect("the simulator starts");
    let directory = TempDir::new().expect("a directory");
    let with_intents = |names| {
        let mut config = config(&discord, directory.path());
        config.intents = Intents::parse(names).expect("intents");
        Node::start(Options::new(config, Arc::new(ClosureBot::default())))
    };
    let node = with_intents("GUILDS,GUILD_MEMBERS").await.expect("it starts");
    until("the halt is known", async || node.state().ledger().halted().is_some()).await;
    node.shutdown().await;

    // No shard has a session yet that the change would end, so it needs no flag.
    let node = with_intents("GUILDS").await.expect("it starts");
    let lifted = unhalt(&directory).await;
    until("one shard ready", async || ready(&node) == 1).await;

    assert!(lifted.contains("4014"), "{lifted}");
    assert_eq!(discord.truth().identifies_accepted, 1);
    node.shutdown().await;
}

/// Runs `apolo unhalt`, as an operator would beside the node.
async fn unhalt(directory: &TempDir) -> String {
    apolo(directory, &["unhalt"]).await
}

async fn apolo(directory: &TempDir, words: &[&str]) -> String {
    let mut command = harness::apolo();
    command.args(words).arg("--data-dir").arg(directory.path());
    let output = tokio::task::spawn_blocking(move || command.output()).await;
    let Output { status, stdout, stderr } =
        output.expect("it does not panic").expect("the binary was built for this test");
    let said = String::from_utf8([stdout, stderr].concat()).expect("it is text");
    assert!(status.success(), "{said}");
    said
}
