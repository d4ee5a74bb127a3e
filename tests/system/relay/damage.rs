//! Tests that a bot gets all of its guilds although their files are damaged, or can't be written for a while.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::Path,
};

use apolo::{
    ShardId,
    simulator::{Fault, world::EventKind},
};
use harness::{
    discord::happen,
    nodes::{Nodes, PATIENT},
    process::Process,
    until,
};
use serde_json::json;

const DAMAGED: &str = r#"apolo_guild_files_damaged_total{file="guilds""#;

/// Starts a process of a library that takes guilds without identifying again.
async fn start(nodes: &Nodes, shard: [u32; 2]) -> Process {
    let fields = json!({ "shard": shard, "properties": { "browser": "Eris" } });
    Process::identify_with(nodes.gateway(0), &fields).await
}

/// Waits until the nodes have written all guilds.
async fn has_all_guilds(nodes: &Nodes) {
    let process = start(nodes, [0, 1]).await;
    nodes.is_known_to(&process, [0, 1]).await;
    process.close().await;
}

fn flip_a_bit(path: &Path) {
    let file = File::options().read(true).write(true).open(path).expect("it exists");
    let middle = file.metadata().expect("it is open").len() / 2;
    let mut byte = [0];
    file.read_exact_at(&mut byte, middle).expect("it has content");
    file.write_all_at(&[byte[0] ^ 1], middle).expect("it can be written");
}

pub(crate) fn cut_in_half(path: &Path) {
    let file = File::options().write(true).open(path).expect("it exists");
    file.set_len(file.metadata().expect("it is open").len() / 2).expect("it can be written");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survey_brings_the_guilds_of_damaged_files_to_a_bot() {
    let nodes = Nodes::start(1, &[PATIENT]).await;
    has_all_guilds(&nodes).await;

    flip_a_bit(&nodes.guild_file(0, ShardId(0)));
    cut_in_half(&nodes.guild_file(0, ShardId(1)));
    fs::remove_file(nodes.guild_file(0, ShardId(2))).expect("it exists");
    let process = start(&nodes, [0, 1]).await;

    nodes.is_known_to(&process, [0, 1]).await;
    until("the damage is counted", async || nodes.metric(DAMAGED).await == 3.0).await;
    assert_eq!(nodes.identifies_spent(), 2, "a deleted file can still be read");
    assert_eq!(process.count("leave"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_and_standby_repair_each_others_files_without_an_identify() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    has_all_guilds(&nodes).await;
    let owner = nodes.owner(ShardId(0)).await;
    let spent = nodes.identifies_spent();
    let file = |nth| nodes.guild_file(nth, ShardId(0));
    // Soon after the start, other shards may still change their standby.
    let sent = || nodes.log(owner).matches("has a copy of the shard's guilds shard=0").count();
    let before = sent();

    let others = (0..3).filter(|nth| *nth != owner).map(file);
    others.filter(|path| path.exists()).for_each(|path| flip_a_bit(&path));
    until("the standby gets its copy again", async || sent() > before).await;
    nodes.are_whole().await;
    cut_in_half(&file(owner));
    let process = start(&nodes, [0, 1]).await;

    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(nodes.identifies_spent(), spent);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_process_whose_only_shard_has_no_copy_gets_its_events_while_surveys_fail() {
    let mut nodes = Nodes::start(1, &[PATIENT]).await;
    has_all_guilds(&nodes).await;
    nodes.stop(0).await;
    fs::remove_file(nodes.guild_file(0, ShardId(0))).expect("it exists");
    nodes.discord.inject(Fault::NoReady).expect("it is valid");
    nodes.run(0);
    until("the shards", async || nodes.are_connected() && nodes.has_shards(0).await).await;
    let guilds = nodes.discord.guild_ids(ShardId(0), nodes.shards);
    let message = happen(&nodes.discord, guilds[0], EventKind::MessageCreate);

    let process = start(&nodes, [0, nodes.shards.get()]).await;

    process.until("the message", |got| got.messages.contains(&message)).await;
    assert_eq!(process.got().named, guilds.into_iter().collect());
    assert_eq!(process.count("GUILD_CREATE"), 0, "a survey has brought the guilds");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_started_while_the_copies_were_suspended_is_brought_up_to_date() {
    let nodes = Nodes::start(1, &[PATIENT]).await;
    let odd = [1, 2];
    let is_noted = async || {
        let status = nodes.view(0).await.expect("it answers");
        status.shards.iter().all(|row| row.guilds_suspended)
    };
    let first = start(&nodes, odd).await;
    nodes.is_known_to(&first, odd).await;
    // A folder in the place of a file fails every write, like a full disk.
    let blocked = nodes.guild_file(0, ShardId(0));
    while fs::create_dir(&blocked).is_err() {
        fs::remove_file(&blocked).expect("the node has written it");
    }
    until("the status says so", is_noted).await;
    let guild = nodes.discord.guild_ids(ShardId(1), nodes.shards)[0];
    happen(&nodes.discord, guild, EventKind::RoleCreate);
    nodes.is_known_to(&first, odd).await;
    first.close().await;
    let second = start(&nodes, odd).await;
    second.ready().await;

    fs::remove_dir(&blocked).expect("it is empty");

    nodes.is_known_to(&second, odd).await;
    until("the status is clear", async || !is_noted().await).await;
}
