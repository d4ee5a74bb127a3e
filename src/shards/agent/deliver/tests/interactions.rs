//! Which interactions are marked as repeated for the cluster's gateway, after the last owner has crashed.

use super::*;
use crate::backlog::{Backlogs, Delivery, Needs, Subscribe};
use apolo_base::model::BotShard;

/// Discord's time when the new owner has had the shard for a second, in milliseconds since its epoch.
const NOW_MS: u64 = 60_000;

/// Whether the entry node gets an interaction of this age as a repeated one.
async fn is_marked(age_ms: u64, is_replayed: bool) -> bool {
    let after = Checkpoint { session: SessionNumber(1), sequence: Sequence(10) };
    let backlogs = Backlogs::new(1 << 20, watch::Sender::default().subscribe());
    backlogs.serve(true);
    let stop = CancellationToken::new();
    let interactions = Interactions::default();
    let (_committed, states) = watch::channel(Arc::default());
    let start = DeliveryStart {
        backlog: Some(backlogs.open((ShardId(0), ShardTotal::ONE, EPOCH), after)),
        role: Default::default(),
        interactions: interactions.clone(),
        bot: Arc::new(ClosureBot::default()),
        contexts: watch::channel(shared(states, &Fence::default(), &stop)).1,
        log: Arc::new(FakeLog::default()),
        progress: Arc::default(),
        report_early: Arc::default(),
        session: after.session,
        handled: after.sequence,
        unreported: false,
        live_counts: LiveGuildCounts::default(),
        uncommitted: Arc::default(),
        guilds: GuildCopy::none(),
    };
    let (intake, feed) = feed(FeedLimits::default());
    tokio::spawn(Deliverer::new(start).run(feed, stop, GRACE));
    tokio::time::sleep(Duration::from_secs(1)).await;
    interactions.clock().observe_live(NOW_MS << 22, Instant::now());
    let (sent, mut deliveries) = mpsc::unbounded_channel();
    let subscribe = Subscribe {
        bot_shard: BotShard::new(0, 1).unwrap(),
        claim: EPOCH,
        needs: Needs::Guilds,
        written: Checkpoint::default(),
        handled: Checkpoint::default(),
        window: u32::MAX,
    };
    let sink = Box::new(move |delivery| drop(sent.send(delivery)));
    let (subscription, _) = backlogs.subscribe(ShardId(0), subscribe, sink).unwrap();
    subscription.start();

    if !is_replayed {
        intake.mark(FeedMarker::Connected { resumed: true });
    }
    let id = (NOW_MS - age_ms) << 22;
    let json = format!(r#"{{"op":0,"s":11,"t":"INTERACTION_CREATE","d":{{"id":"{id}"}}}}"#);
    let sequence = Sequence(11);
    let name = EventName::new("INTERACTION_CREATE");
    intake.dispatch(Dispatch { sequence, name, json, oddity: None }).unwrap();

    loop {
        let delivery = timeout(DEADLINE, deliveries.recv()).await.expect("it is sent");
        if let Delivery::Event(event) = delivery.expect("the subscription lasts") {
            return event.is_repeated;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_interaction_from_after_the_failover_is_not_marked() {
    assert!(!is_marked(20, false).await);
}

#[tokio::test(start_paused = true)]
async fn an_interaction_from_before_the_failover_is_marked_although_a_resumed_came_before_it() {
    assert!(is_marked(1_500, false).await);
}

#[tokio::test(start_paused = true)]
async fn a_replayed_interaction_is_marked_however_young_it_looks() {
    assert!(is_marked(20, true).await);
}
