//! Tests a bot that is repeatedly away for longer than Discord's buffer reaches back.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use apolo::{
    LostRange, Node, Notice, ShardId, ShardTotal,
    agent::ShardNow,
    bot::ClosureBot,
    gateway::ConnectionPhase,
    simulator::{self, Fault, Simulator},
};
use harness::{DEADLINE, until};
use tempfile::TempDir;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

use super::{ready, start};

/// The shard whose handlers hang while the bot is away.
const SLOW: ShardId = ShardId(0);

/// The time limit from the bot's return to the first event of the new session. Discord's op 9 and its buckets take some
/// seconds.
const BACK_WITHIN: Duration = Duration::from_secs(20);

/// How many events Discord buffers for a session.
const BUFFER: usize = 100;

/// How many events the slow shard drops before the bot returns: far more than the buffer holds.
const DROPPED: u64 = 1_000;

/// The maximum number of events that a node holds for one shard: 4,096 in the queue, 2,048 that may be delivered ahead
/// of the checkpoint, and the last batch of 64.
const HELD_MAX: u64 = 4_096 + 2_048 + 64;

async fn discord() -> Simulator {
    let options = simulator::Options {
        guilds: 40,
        recommended_shards: ShardTotal::new(4).expect("a valid total"),
        event_rate: 200.0,
        buffer: Some(BUFFER),
        heartbeat_interval: Duration::from_secs(2),
        ..simulator::Options::default()
    };
    Simulator::start(options).await.expect("the simulator starts")
}

/// A bot whose handlers hang on the slow shard while `gate` is false.
fn bot(
    gate: &watch::Sender<bool>,
    others: &Arc<AtomicU64>,
) -> (ClosureBot, mpsc::UnboundedReceiver<(ShardId, LostRange)>) {
    let (told, losses) = mpsc::unbounded_channel();
    let open = gate.subscribe();
    let others = Arc::clone(others);
    let bot = ClosureBot::default()
        .on_event(move |context, _| {
            let mut open = open.clone();
            let others = Arc::clone(&others);
            async move {
                if context.shard() == SLOW {
                    // The sender lives longer than the node, so this can't fail.
                    let _ = open.wait_for(|open| *open).await;
                } else {
                    others.fetch_add(1, Ordering::Relaxed);
                }
            }
        })
        .on_notice(move |context, notice| {
            if let Notice::SessionLost(range) = notice {
                let _ = told.send((context.shard(), range));
            }
            async {}
        });
    (bot, losses)
}

fn slow(node: &Node) -> ShardNow {
    let mut shards = node.registry().shards().into_iter();
    shards.find(|shard| shard.shard == SLOW).expect("it runs")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_is_away_again_and_again_has_its_events_soon_after_each_return() {
    let discord = discord().await;
    let directory = TempDir::new().expect("a directory");
    let gate = watch::Sender::new(true);
    let others = Arc::new(AtomicU64::new(0));
    let (bot, mut losses) = bot(&gate, &others);
    let node = start(&discord, directory.path(), bot).await.expect("it starts");
    until("four shards ready", async || ready(&node) == 4).await;

    for away in 1..=3_u64 {
        gate.send_replace(false);
        let burst = Fault::Burst { events_per_second: 3_000.0 };
        discord.inject(burst.on([SLOW.0])).expect("it can be injected");
        until("the shard is behind", async || slow(&node).status.phase == ConnectionPhase::Behind)
            .await;
        let hung = slow(&node);
        let dropped = hung.received.0 + DROPPED;
        until("it drops what comes", async || slow(&node).received.0 > dropped).await;
        discord.clear_faults();

        let back = Instant::now();
        gate.send_replace(true);
        let lost = timeout(DEADLINE, losses.recv()).await.expect("it is told").expect("open");
        until("events of the next session are handled", async || {
            let progress = slow(&node).progress;
            progress.session > hung.progress.session && progress.handled.0 > 1
        })
        .await;

        assert!(back.elapsed() < BACK_WITHIN, "return {away}: {:?}", back.elapsed());
        let (shard, range) = lost;
        assert_eq!((shard, range.session), (SLOW, hung.progress.session));
        assert!(range.known() >= DROPPED, "{range:?}");
        let held = range.after.0 - hung.progress.handled.0;
        assert!(held <= HELD_MAX, "{held} events were held");
        assert_eq!(slow(&node).progress.outcomes.sessions_lost, away);
    }

    let truth = discord.truth();
    let identified =
        |id: u32| truth.identifies.iter().filter(|identify| identify.shard == id).count();
    assert_eq!([0, 1, 2, 3].map(identified), [4, 1, 1, 1]);
    assert_eq!([1, 2, 3].map(|id| truth.attempts(id).len()), [1, 1, 1], "they did not notice");
    assert!(others.load(Ordering::Relaxed) > 50);
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
    assert!(losses.try_recv().is_err(), "no other session was lost");
    node.shutdown().await;
}
