//! Tests that each process gets the guilds of Discord's formula, and does not notice where its shards run.

use apolo::{
    GuildId, ShardId, shard_for_guild,
    simulator::{self, Fault, Injection, world::EventKind},
};
use futures_util::future::join_all;
use harness::{
    discord::{happen, quiet_discord},
    nodes::{Nodes, PATIENT},
    process::Process,
    until,
};

use super::{Chat, Port, on_both_ports, repeated};

#[tokio::test(flavor = "multi_thread")]
async fn any_number_of_bot_shards_gets_each_guild_and_message_once_by_discords_formula() {
    let nodes = Nodes::start(3, &[PATIENT]).await;

    let mut earlier = Vec::<Process>::new();
    for total in [1, 3, 5, 16] {
        let start = |index| Process::start(nodes.gateway(index as usize % 3), [index, total]);
        let processes = join_all((0..total).map(start)).await;
        let said = |guild| (guild, happen(&nodes.discord, guild, EventKind::MessageCreate));
        // The earlier processes serve a guild until its shard has heard that the new one is ready.
        let all: Vec<_> = earlier.iter().chain(&processes).collect();
        let have_taken_over = async || {
            let ids: Vec<_> = nodes.guilds().into_iter().map(|guild| said(guild).1).collect();
            assert_eq!(repeated(&all, &ids).await, 0);
            earlier.iter().all(|it| it.got().messages.iter().all(|id| !ids.contains(id)))
        };
        until("the new processes serve", have_taken_over).await;
        let before: Vec<_> = processes.iter().map(|it| it.got().messages.len()).collect();
        let messages: Vec<_> = nodes.guilds().into_iter().map(said).collect();

        for ((index, process), before) in (0..).zip(&processes).zip(before) {
            let own =
                messages.iter().filter(|(guild, _)| (guild.0 >> 22) % u64::from(total) == index);
            let (guilds, mut ids): (Vec<GuildId>, Vec<String>) = own.cloned().unzip();
            process.until("its messages", |got| got.messages.len() >= before + ids.len()).await;
            let mut got = process.got().messages[before..].to_vec();
            got.sort();
            ids.sort();
            assert_eq!(
                (&process.got().named, got),
                (&guilds.into_iter().collect(), ids),
                "{index} of {total}"
            );
            assert_eq!(process.count("join"), 0);
        }
        // The successor of a killed process would get its last messages again.
        earlier.extend(processes);
    }
    assert_eq!(nodes.identifies_spent(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_nodes_are_killed_stopped_and_frozen_without_a_lost_or_repeated_event() {
    let mut nodes = Nodes::start(3, &[]).await;
    let processes =
        join_all((0..5).map(|index| Process::start(nodes.gateway(0), [index, 5]))).await;
    let chat = Chat::start(&nodes);

    nodes.kill(1);
    nodes.are_whole().await;
    nodes.run(1);
    nodes.are_whole().await;
    nodes.stop(2).await;
    nodes.run(2);
    nodes.are_whole().await;
    nodes.drain(0).await;
    let frozen = nodes.owner(ShardId(0)).await;
    nodes.signal(frozen, "STOP");
    chat.goes_on(400).await;
    nodes.signal(frozen, "CONT");
    chat.goes_on(100).await;

    assert_eq!(repeated(&processes.iter().collect::<Vec<_>>(), &chat.stop().await).await, 0);
    for (index, process) in (0..).zip(&processes) {
        nodes.is_known_to(process, [index, 5]).await;
        assert_eq!(["outage", "join", "repeated role", "op 9"].map(|it| process.count(it)), [0; 4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_session_at_discord_is_an_outage_with_the_joins_and_leaves_in_between() {
    let nodes = Nodes::start(1, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let left = nodes.guilds()[0];
    let shard = shard_for_guild(left, nodes.shards);
    let joined = GuildId(left.0 + (u64::from(nodes.shards.get()) << 42));

    nodes.discord.inject(Injection::from(Fault::Expire).on([shard.0])).expect("it has a session");
    nodes.discord.happen(left, EventKind::GuildDelete).expect("the bot is in it");
    nodes.discord.happen(joined, EventKind::GuildCreate).expect("the bot is not in it");

    let staying = nodes.discord.guild_ids(shard, nodes.shards).len() - 1;
    process.until("the guilds have returned", |got| got.count("outage") == staying).await;
    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(["join", "leave", "READY", "op 9"].map(|it| process.count(it)), [1, 1, 1, 0]);
}

async fn counts_from_zero(port: Port) {
    let discord =
        simulator::Options { ready_at_zero: true, omit_unavailable: true, ..quiet_discord() };
    let mut nodes = Nodes::start_with(discord, 1, &[]).await;
    let chats = async |nodes: &Nodes| {
        let process = Process::start(port.of(nodes), [0, 1]).await;
        let row = async || nodes.view(0).await.expect("it answers").shards.remove(0);
        let before = row().await.sequence;
        let message = happen(&nodes.discord, nodes.guilds()[0], EventKind::MessageCreate);
        process.until("the message", |got| got.messages.contains(&message)).await;
        let is_acknowledged = async || {
            let row = row().await;
            row.checkpoint > before && row.checkpoint == row.sequence
        };
        until("the message is acknowledged", is_acknowledged).await;
        assert_eq!(process.got().guilds.len(), nodes.guilds().len());
        assert_eq!(process.got().messages, [message], "nothing comes twice: {port:?}");
        process
    };

    chats(&nodes).await.close().await;
    nodes.stop(0).await;
    nodes.run(0);
    nodes.are_whole().await;
    let process = chats(&nodes).await;
    let truth = nodes.discord.truth();
    assert_eq!((nodes.identifies_spent(), truth.resumes_accepted), (0, nodes.shards.get().into()));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);

    nodes.discord.inject(Injection::from(Fault::Expire).on([0])).expect("it has a session");

    let guilds = nodes.discord.guild_ids(ShardId(0), nodes.shards).len();
    process.until("the guilds have returned", |got| got.count("outage") == guilds).await;
    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(process.count("join"), 0, "{port:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_counts_from_zero_and_omits_unavailable_causes_no_repeat_and_no_join() {
    on_both_ports(counts_from_zero).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_repeats_after_all_nodes_have_stopped_at_once_even_if_one_is_slow() {
    let mut nodes = Nodes::start(3, &[PATIENT]).await;
    let slow = nodes.owner(ShardId(0)).await;
    let start = |index| Process::start(nodes.gateway(slow), [index, 6]);
    let mut all = join_all((0..6).map(start)).await;
    // The owner of this process's shard waits for it when it stops.
    all[0].reads(false);
    let chat = Chat::start(&nodes);
    chat.goes_on(2 * nodes.guilds().len()).await;

    (0..3).for_each(|nth| nodes.signal(nth, "TERM"));
    for process in &all[1..] {
        process.closed().await;
    }
    all[0].kill().await;
    for nth in 0..3 {
        assert!(nodes.ended(nth).await.success());
    }
    (0..3).for_each(|nth| nodes.run(nth));
    nodes.are_whole().await;
    for index in 0..6 {
        all.push(Process::start(nodes.gateway(0), [index, 6]).await);
    }

    let repeats = repeated(&all.iter().collect::<Vec<_>>(), &chat.stop().await).await;
    assert_eq!(repeats, 0, "{}", nodes.last_lines());
}
