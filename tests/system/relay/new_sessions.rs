//! Tests `apolo respawn --new-session`.

use apolo::simulator::{Options, world::EventKind};
use harness::{
    discord::{happen, small_bot},
    nodes::{Nodes, PATIENT},
    process::Process,
    said, until,
};

use super::{repeated, voice::guilds};

#[tokio::test(flavor = "multi_thread")]
async fn new_sessions_bring_the_commands_back_and_the_bot_stays_connected() {
    let nodes = Nodes::start_with(small_bot(3, 0.0), 3, &[PATIENT]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    nodes.discord.deafen_sessions();
    let commands_after = async |words: &[&str], identifies| {
        let output = nodes.apolo(1, &[&["respawn", "--new-session"], words].concat());
        assert!(output.status.success(), "{}", said(&output));
        until("the identifies", async || nodes.identifies_spent() == identifies).await;
        nodes.are_whole().await;
        let mut messages = Vec::new();
        let before = process.count("INTERACTION_CREATE");
        for guild in guilds(&nodes) {
            happen(&nodes.discord, guild, EventKind::InteractionCreate);
            messages.push(happen(&nodes.discord, guild, EventKind::MessageCreate));
        }
        assert_eq!(repeated(&[&process], &messages).await, 0);
        process.count("INTERACTION_CREATE") - before
    };

    assert_eq!(commands_after(&["2"], 1).await, 1);
    assert_eq!(commands_after(&["--all"], 4).await, 3);

    nodes.is_known_to(&process, [0, 1]).await;
    let broken = nodes.discord.truth().broken;
    assert!(broken.is_empty() && process.count("READY") == 1, "{broken:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_session_ends_without_an_identify_for_the_next() {
    let discord = Options { session_start_remaining: 103, ..small_bot(2, 0.0) };
    let nodes = Nodes::start_with(discord, 1, &[PATIENT]).await;

    let output = nodes.apolo(0, &["respawn", "--all", "--new-session"]);

    assert_eq!(output.status.code(), Some(1));
    assert!(said(&output).contains("2 identifies, but only 101 are left"), "{}", said(&output));
    assert!(nodes.are_connected());
}
