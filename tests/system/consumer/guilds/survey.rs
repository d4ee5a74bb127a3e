//! Tests that a node fetches the guilds of which it has no copy: it opens a second session for the shard, and the first
//! session goes on undisturbed.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    sync::{Arc, Mutex},
};

use apolo::{
    Node, ShardId, ShardTotal,
    bot::ClosureBot,
    node::Options,
    simulator::{SessionEnd, Simulator},
};
use harness::{embedded::config, until};
use serde_json::Value;

use super::{comparable, discord, shown};

/// How many events a second an unoptimised build can handle on a busy machine.
const RATE: f64 = 1_000.0;

/// How far a guild's member count may be off: Discord's list of guilds and the events come in no common order.
const MEMBERS_OFF_MAX: u64 = 5;

/// The sequences that a bot has handled, in order.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<Vec<(u32, u64)>>>);

impl Handled {
    fn bot(&self) -> ClosureBot {
        let handled = self.clone();
        let bot = ClosureBot::default().on_guild(|_, _| async {});
        bot.on_event(move |context, _| {
            let event = (context.shard().0, context.sequence().0);
            handled.0.lock().expect("no panic").push(event);
            async {}
        })
    }

    fn of(&self, shard: u32) -> Vec<u64> {
        let events = self.0.lock().expect("no panic");
        events.iter().filter(|(of, _)| *of == shard).map(|(_, sequence)| *sequence).collect()
    }
}

async fn start(discord: &Simulator, data: &Path, guild_state: bool, handled: &Handled) -> Node {
    let mut config = config(discord, data);
    config.guild_state = guild_state;
    Node::start(Options::new(config, Arc::new(handled.bot()))).await.expect("it starts")
}

fn ready(node: &Node) -> bool {
    node.system_health().is_some_and(|health| health.ready_shards == 1)
}

/// Splits a guild into the guild without its member count, and the member count.
fn without_count(mut guild: Value) -> (Value, u64) {
    let count = guild.as_object_mut().expect("an object").remove("member_count");
    (guild, count.and_then(|count| count.as_u64()).expect("a count"))
}

/// Starts a node again under load when it has no copy of its shard's guilds.
async fn a_shard_without_a_copy_is_surveyed(had_copies: bool) {
    let discord = discord(1, 50.0).await;
    let directory = tempfile::tempdir().expect("a directory");
    let handled = Handled::default();
    let node = start(&discord, directory.path(), had_copies, &handled).await;
    // If READY were not handled, the RESUME would bring it again, with all guilds.
    until("the shard", async || ready(&node) && !handled.of(0).is_empty()).await;
    let own = discord.truth().sessions.swap_remove(0).id;
    node.shutdown().await;
    if had_copies {
        fs::remove_dir_all(directory.path().join("guilds")).expect("it was made");
    }

    discord.set_event_rate(RATE);
    let node = start(&discord, directory.path(), true, &handled).await;
    let surveyed =
        || discord.truth().sessions.iter().any(|session| session.id != own && !session.connected);
    until("the end of a survey", async || surveyed()).await;
    discord.set_event_rate(0.0);

    let sent = || {
        let mut sessions = discord.truth().sessions.into_iter();
        let session = sessions.find(|session| session.id == own).expect("it continues");
        let left_out =
            |sequence: &u64| session.skipped.iter().any(|range| range.contains(sequence));
        (1..=session.last).filter(|sequence| !left_out(sequence)).collect::<BTreeSet<_>>()
    };
    until("every event", async || handled.of(0).len() >= sent().len()).await;
    let sequences = handled.of(0);
    assert_eq!(sequences.iter().copied().collect::<BTreeSet<_>>(), sent(), "an event was lost");
    assert_eq!(sequences.len(), sent().len(), "an event came twice");
    let guilds = discord.guild_ids(ShardId(0), ShardTotal::ONE);
    assert!(guilds.len() > 5, "{} guilds", guilds.len());
    for id in guilds {
        let guild = discord.guild(id).expect("it is there");
        let (copy, count) = without_count(comparable(shown(directory.path(), id)));
        let (guild, members) = without_count(comparable(guild));
        assert_eq!(copy, guild, "guild {id}");
        assert!(count.abs_diff(members) <= MEMBERS_OFF_MAX, "{count} of {members} members");
    }
    node.shutdown().await;

    let node = start(&discord, directory.path(), true, &handled).await;
    until("the shard once more", async || ready(&node)).await;
    node.shutdown().await;
    let truth = discord.truth();
    assert_eq!((truth.identifies_accepted, truth.identifies_refused), (2, 0));
    let survey = truth.sessions.iter().find(|session| session.id != own).expect("it was made");
    assert_eq!(survey.end, Some(SessionEnd::ClosedByClient));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_upgrade_a_survey_brings_the_guilds_and_every_event_comes_once() {
    Box::pin(a_shard_without_a_copy_is_surveyed(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_loss_of_its_files_a_survey_brings_the_guilds_and_every_event_comes_once() {
    Box::pin(a_shard_without_a_copy_is_surveyed(true)).await;
}
