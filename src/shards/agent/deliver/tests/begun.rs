//! A session that has just started must not be forgotten, even if the node's lease ends.

use tokio::sync::mpsc;

use super::*;
use crate::agent::shard::{self, ShardConnection, ShardEnd};
use apolo_discord::gateway::{Connector, Granted, ScriptedGateway};

/// How the shard is stopped.
#[derive(Clone, Copy)]
enum Ends {
    Fenced,
    Stopped,
}

/// Stops a shard while its new session is being committed. Returns what was committed in the end.
async fn committed_by_the_end(state: State, how: Ends) -> Vec<String> {
    let gateway = ScriptedGateway::start().await;
    let permits = Arc::new(Granted::default());
    let (connector, handles) = Connector::new(gateway.options(), permits).unwrap();
    let connection = ShardConnection { connector, feed: handles.feed, begun: handles.begun };
    let fence = Fence::default();
    let stop = CancellationToken::new();
    let (_committed, states) = watch::channel(Arc::new(state));
    let log = Arc::new(FakeLog::default());
    log.is_blocked.store(true, Ordering::SeqCst);
    let start = DeliveryStart {
        backlog: None,
        role: Default::default(),
        interactions: Interactions::default(),
        bot: Arc::new(ClosureBot::default()),
        contexts: watch::channel(shared(states, &fence, &stop)).1,
        log: Arc::clone(&log) as Arc<dyn SessionLog>,
        progress: Arc::default(),
        report_early: Arc::default(),
        session: SessionNumber::default(),
        handled: Sequence::default(),
        unreported: true,
        live_counts: LiveGuildCounts::default(),
        uncommitted: Arc::default(),
        guilds: GuildCopy::none(),
    };
    let (fatal, _told) = mpsc::channel(1);
    let down = fence.clone();
    let fenced = async move { down.fallen().await };
    let running = tokio::spawn(shard::run(connection, start, stop.clone(), fenced, fatal));
    let _peer = gateway.ready("new").await;
    let mut status = handles.status;
    let ready = status.wait_for(|status| status.session.is_some());
    drop(timeout(REAL_DEADLINE, ready).await.expect("READY is handled").expect("it runs"));

    match how {
        Ends::Fenced => fence.take_down(),
        Ends::Stopped => stop.cancel(),
    }
    log.is_blocked.store(false, Ordering::SeqCst);
    log.released.notify_one();

    let end = timeout(REAL_DEADLINE, running).await.expect("it ends").expect("it does not panic");
    assert!(matches!(
        (how, end),
        (Ends::Fenced, ShardEnd::Fenced) | (Ends::Stopped, ShardEnd::Stopped)
    ));
    let mut sessions = log.sessions.lock().unwrap().clone();
    sessions.dedup();
    sessions
}

#[tokio::test]
async fn a_session_outlives_a_lease_that_ends_before_its_commit() {
    assert_eq!(committed_by_the_end(owned(), Ends::Fenced).await, ["start 1"]);
}

#[tokio::test]
async fn a_session_outlives_a_hand_off_before_its_commit() {
    assert_eq!(committed_by_the_end(owned(), Ends::Stopped).await, ["start 1"]);
}

/// The next owner tries to resume the old session, learns that it is gone, and tells the bot which events are missing.
#[tokio::test]
async fn a_session_does_not_replace_one_whose_loss_the_bot_was_not_told() {
    let mut state = owned();
    let command = Command::StartSession { shard: ShardId(0), epoch: EPOCH, session: session() };
    assert_eq!(state.apply(LogIndex(5), command), Outcome::Applied);

    assert!(committed_by_the_end(state, Ends::Fenced).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_session_is_committed_before_the_first_report_and_its_events_wait_for_that() {
    let (told, mut got) = mpsc::unbounded_channel();
    let telling = |bot: ClosureBot| {
        bot.on_event(move |context, _| {
            let _ = told.send((context.sequence().0, context.redelivered()));
            async {}
        })
    };
    let rig = Rig::with_all(telling, 0, 0, true, Arc::default());

    rig.intake.mark(FeedMarker::SessionStarted(session()));
    rig.event(1, 1);
    yield_until("the session is committed", || !rig.log.sessions.lock().unwrap().is_empty()).await;
    assert!(got.is_empty(), "delivered before the cluster knew that the shard runs");
    rig.commit(1);

    assert_eq!(got.recv().await, Some((1, false)));
}
