//! Tests that the processes of a bot notice nothing of `apolo reshard`, whether it succeeds or not.

use apolo::{
    ShardTotal,
    api::{ReshardStage, SideSetView},
    simulator::{self, Distortion},
};
use harness::{
    discord::quiet_discord,
    nodes::{Nodes, PATIENT},
    process::Process,
    said, until,
};
use serde_json::json;

use super::{Chat, lookup::Website, repeated, voice};

/// Checks that a process has had one session, and no event about a guild's coming or going.
pub(super) fn assert_undisturbed(process: &Process) {
    let disturbances = ["op 7", "op 9", "RESUMED", "join", "leave", "outage", "repeated role"];
    assert_eq!(
        disturbances.map(|disturbance| process.count(disturbance)),
        [0; 7],
        "{disturbances:?}"
    );
    let got = process.got();
    assert_eq!((got.closed, got.count("GUILD_CREATE")), (None, got.named.len()));
}

async fn side_set_is(nodes: &Nodes, what: &str, is_so: impl Fn(SideSetView) -> bool) {
    until(what, async || nodes.side_set(0).await.is_some_and(&is_so)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_and_calls_go_on_through_a_resharding_and_a_node_restarts_with_its_old_flags() {
    let mut nodes = Nodes::start(3, &[PATIENT, "--total-shards=6"]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let calls = &voice::guilds(&nodes)[..3];
    voice::join(&process, calls).await;
    let chat = Chat::start(&nodes);
    let before = nodes.discord.truth().identifies_accepted;
    let website = Website::start(&nodes, 2);

    nodes.shards = nodes.change_total(1, 8).await;

    website.finish().await;
    // The calls keep their old sessions, through which they learn of another server.
    assert_eq!(nodes.discord.truth().identifies_accepted - before, 8);
    assert!(nodes.discord.change_voice_server(calls[0], "other"));
    process.until("the server", |got| got.count("VOICE_SERVER_UPDATE") == 4).await;
    until("only their shards stay", async || nodes.discord.truth().connected(6) == 3).await;
    assert_eq!(nodes.calls(), 3);
    let refused = nodes.reshard(1, "4 --yes").await;
    assert!(
        said(&refused).contains("3 voice calls") && refused.status.code() == Some(1),
        "{refused:?}"
    );
    for guild in calls {
        let state = json!({ "guild_id": guild.to_string(), "channel_id": null, "self_mute": false, "self_deaf": true });
        process.say(&json!({ "op": 4, "d": state }));
    }
    until("the old sessions close", async || nodes.discord.truth().connected(6) == 0).await;

    nodes.stop(2).await;
    nodes.run(2);
    nodes.are_whole().await;
    assert_eq!(nodes.change_total(2, 8).await, nodes.shards, "it is done already");
    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    nodes.is_known_to(&process, [0, 1]).await;
    assert_undisturbed(&process);
    assert!(nodes.discord.truth().broken.is_empty(), "{:?}", nodes.discord.truth().broken);
    // The copies of the new shards have followed the events that they did not deliver.
    nodes.is_known_to(&Process::start(nodes.gateway(2), [0, 1]).await, [0, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_altered_or_late_new_shards_never_take_over_and_the_command_names_the_cause() {
    let discord = simulator::Options { disallowed_intents: 1 << 8, ..quiet_discord() };
    let nodes = Nodes::start_with(discord, 1, &[PATIENT]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let chat = Chat::start(&nodes);
    let total = ShardTotal::new(2).unwrap();

    let refused = nodes.reshard(0, "--intents=ALL --yes").await;
    assert!(said(&refused).contains("4014") && refused.status.code() == Some(1), "{refused:?}");
    let refused = nodes.reshard(0, "--intents=GUILDS --yes").await;
    assert!(said(&refused).contains("has asked for an intent"), "{refused:?}");

    let mut distortion = Distortion::default();
    distortion.alters = true;
    nodes.discord.distort(total, distortion);
    let command = nodes.reshard(0, "2 --yes");
    let has_problem =
        |text| move |side: SideSetView| side.problem.is_some_and(|problem| problem.contains(text));
    side_set_is(&nodes, "altered events", has_problem("has no equal")).await;
    side_set_is(&nodes, "their type", has_problem("GUILD_ROLE_CREATE of")).await;
    (distortion.alters, distortion.delay_ms) = (false, 3_000);
    nodes.discord.distort(total, distortion);
    side_set_is(&nodes, "late events", has_problem("later than the other set")).await;
    assert!(nodes.reshard(0, "--abort").await.status.success());

    let aborted = command.await;
    assert!(said(&aborted).contains("aborted") && aborted.status.code() == Some(1), "{aborted:?}");
    until("the new shards close", async || nodes.discord.truth().connected(2) == 0).await;
    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    assert_undisturbed(&process);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_if_nodes_are_killed_before_and_after_the_switch() {
    let mut nodes = Nodes::start(3, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let chat = Chat::start(&nodes);
    let changed = nodes.change_total(0, 4);

    side_set_is(&nodes, "the comparison", |side| side.stage != ReshardStage::Connecting).await;
    nodes.kill(1);
    nodes.run(1);
    nodes.shards = changed.await;
    nodes.kill(2);
    nodes.are_whole().await;

    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    nodes.is_known_to(&process, [0, 1]).await;
    assert_undisturbed(&process);
}
