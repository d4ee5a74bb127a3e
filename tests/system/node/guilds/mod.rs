//! Tests that a bot in Rust knows its guilds.

mod moves;

use std::{collections::BTreeSet, sync::Mutex};

use harness::until;

use apolo::GuildId;

use super::*;

/// The guilds that a process of the bot knows.
#[derive(Default)]
struct Cache {
    known: Mutex<BTreeSet<GuildId>>,
    /// Guilds of which an event came before the guild itself.
    unknown: Mutex<BTreeSet<GuildId>>,
}

impl Cache {
    fn bot(self: &Arc<Self>) -> ClosureBot {
        let taking = Arc::clone(self);
        let handling = Arc::clone(self);
        ClosureBot::default()
            .on_guild(move |_, guild| {
                assert_eq!(guild.name(), "GUILD_CREATE");
                assert!(guild.typed().is_some(), "{}", guild.raw());
                taking.known.lock().expect("no panic").extend(guild.guild());
                async {}
            })
            .on_event(move |_, event| {
                let mut known = handling.known.lock().expect("no panic");
                match event.guild() {
                    Some(guild) if event.name() == "GUILD_CREATE" => drop(known.insert(guild)),
                    Some(guild) if !known.contains(&guild) => {
                        handling.unknown.lock().expect("no panic").insert(guild);
                    }
                    _ => {}
                }
                async {}
            })
    }
}

/// Stops a node with one shard so late that the next RESUME brings none of its ten guilds again.
async fn stop_after_its_guilds(node: Node) {
    let checkpoint =
        || node.state().shards().get(&ShardId(0)).map(|shard| shard.checkpoint().sequence.0);
    until("the guilds are committed", async || checkpoint() > Some(11)).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_bot_knows_each_guild_before_its_first_event() {
    let discord = discord(2).await;
    let directory = TempDir::new().expect("a directory");
    let all: BTreeSet<GuildId> = {
        let cache = Arc::new(Cache::default());
        let node = start(&discord, directory.path(), cache.bot()).await.expect("it starts");
        let total = ShardTotal::new(2).expect("a valid total");
        until("both shards", async || ready(&node) == 2).await;
        let guilds = || (0..2).flat_map(|shard| discord.guild_ids(ShardId(shard), total));
        until("every guild", async || {
            let known = cache.known.lock().expect("no panic");
            guilds().all(|guild| known.contains(&guild))
        })
        .await;
        node.shutdown().await;
        guilds().collect()
    };

    let cache = Arc::new(Cache::default());
    let node = start(&discord, directory.path(), cache.bot()).await.expect("it starts");
    until("every guild", async || cache.known.lock().expect("no panic").is_superset(&all)).await;

    assert!(all.len() > 5, "{all:?}");
    assert_eq!(*cache.unknown.lock().expect("no panic"), BTreeSet::new());
    assert_eq!(discord.truth().identifies_accepted, 2);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_gets_the_guilds_whose_files_were_lost_although_their_events_came_first() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let node = start(&discord, directory.path(), Arc::new(Cache::default()).bot()).await;
    stop_after_its_guilds(node.expect("it starts")).await;
    std::fs::remove_dir_all(directory.path().join("guilds")).expect("they are there");

    let cache = Arc::new(Cache::default());
    let node = start(&discord, directory.path(), cache.bot()).await.expect("it starts");
    until("an event", async || !cache.unknown.lock().expect("no panic").is_empty()).await;

    let all: BTreeSet<_> = discord.guild_ids(ShardId(0), ShardTotal::ONE).into_iter().collect();
    until("every guild", async || cache.known.lock().expect("no panic").is_superset(&all)).await;
    assert!(all.len() > 2, "{all:?}");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guild_from_an_outdated_copy_comes_again_after_the_repair() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let node = start(&discord, directory.path(), Arc::new(Cache::default()).bot()).await;
    stop_after_its_guilds(node.expect("it starts")).await;
    crate::relay::damage::cut_in_half(&directory.path().join("guilds/0"));

    let came = Mutex::new(BTreeSet::new());
    let again = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&again);
    let bot = ClosureBot::default().on_guild(move |_, guild| {
        let is_new = came.lock().expect("no panic").insert(guild.guild());
        counted.fetch_add((!is_new).into(), Ordering::Relaxed);
        async {}
    });
    let node = start(&discord, directory.path(), bot).await.expect("it starts");

    until("a guild comes again", async || again.load(Ordering::Relaxed) > 0).await;
    node.shutdown().await;
}
