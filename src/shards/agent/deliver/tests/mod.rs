//! Tests of the deliverer, with a queue and a bot that the test controls.

mod begun;
mod cost;
mod fake_log;
mod interactions;
mod known;
mod lapses;
mod leaving;

use std::{
    sync::{OnceLock, atomic::Ordering},
    time::Duration,
};

use tokio::{task::JoinHandle, time::timeout};

use self::fake_log::FakeLog;
use super::{window::AHEAD_MAX, *};
use crate::bot::{ClosureBot, LostRange};
use crate::lookup::GuildLookup;
use apolo_base::model::{
    ApplicationId, BootEpoch, ClusterId, Epoch, LogIndex, NodeId, SessionId, ShardHealth, ShardId,
    ShardTotal, UnixMillis,
};
use apolo_consensus::lease::Fence;
use apolo_consensus::state::{ClusterConfig, Command, Outcome, ShardMove, ShardReport};
use apolo_discord::gateway::{EventName, FeedLimits, Intake, LostReason, feed, test_commands};
use apolo_services::ipc::{self, Handlers, Ipc, Residents};
use apolo_services::jobs::Jobs;
use apolo_services::kv::Kv;

/// Messages to other shards, of which there are none.
fn ipc_without_shards(states: &watch::Receiver<Arc<State>>) -> ipc::Options {
    struct Nowhere;

    impl Residents for Nowhere {
        fn runs(&self, _: ShardId) -> Option<Epoch> {
            None
        }

        fn has_quorum(&self) -> bool {
            false
        }
    }

    let me = NodeId(1);
    let boot = BootEpoch(1);
    let states = states.clone();
    let handlers = Handlers::default();
    let residents = Arc::new(Nowhere);
    ipc::Options { me, boot, handlers, residents, states, transport: None }
}

fn shared(
    states: watch::Receiver<Arc<State>>,
    fence: &Fence,
    stop: &CancellationToken,
) -> Arc<ShardContext> {
    Arc::new(ShardContext {
        shard: ShardId(0),
        total: ShardTotal::ONE,
        epoch: EPOCH,
        commands: test_commands(),
        ipc: Ipc::new(ipc_without_shards(&states)),
        lookup: GuildLookup::new(
            ipc_without_shards(&states),
            |_| None,
            Default::default(),
            Default::default(),
        ),
        kv: Kv::stopped(states.clone()),
        jobs: Jobs::stopped(states.clone()),
        states,
        fence: fence.clone(),
        stopping: stop.clone(),
        cancelled: CancellationToken::new(),
        lapsed: CancellationToken::new(),
        totals: Arc::default(),
        guilds: GuildCopy::none().reader(),
    })
}

/// A state in which this node owns the shard, and the shard has no session.
fn owned() -> State {
    let mut state = State::default();
    let node = NodeId(1);
    let boot = BootEpoch(1);
    let total = ShardTotal::ONE;
    let cluster_config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
    let step = ShardMove { shard: ShardId(0), from: None, to: node };
    let commands = [
        Command::Form { cluster: ClusterId::mint() },
        Command::StartNode { node, name: String::new(), boot },
        Command::FixClusterConfig(cluster_config),
        Command::Assign(vec![step]),
    ];
    for (index, command) in (1..).zip(commands) {
        assert_eq!(state.apply(LogIndex(index), command), Outcome::Applied);
    }
    state
}

/// Session 1, as it is committed.
fn session() -> Session {
    let id = SessionId("s".into());
    Session { number: SessionNumber(1), id, resume_url: String::new() }
}

const DEADLINE: Duration = Duration::from_secs(5);
const GRACE: Duration = Duration::from_secs(2);

/// The deadline on the real clock, which a test with a socket needs.
const REAL_DEADLINE: Duration = Duration::from_secs(30);

/// The epoch that the shard runs under.
const EPOCH: Epoch = Epoch { generation: 1, index: LogIndex(4) };

/// Lets the other tasks run until `holds`. It counts turns, because paused time stands still while a task yields.
async fn yield_until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..100_000 {
        if holds() {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("expected that {what}");
}

/// A deliverer under test, with everything that it is connected to.
struct Rig {
    intake: Intake,
    progress: Arc<Mutex<Progress>>,
    log: Arc<FakeLog>,
    fence: Fence,
    stop: CancellationToken,
    notices: mpsc::UnboundedReceiver<Notice>,
    committed: watch::Sender<Arc<State>>,
    report_early: Arc<Notify>,
    task: JoinHandle<Result<(), FenceClosed>>,
}

impl Rig {
    /// A deliverer that continues after sequence 10 of session 1. `bot` adds the handler.
    fn new(bot: impl FnOnce(ClosureBot) -> ClosureBot) -> Self {
        Self::with(bot, 1, 10, Arc::default())
    }

    fn with(
        bot: impl FnOnce(ClosureBot) -> ClosureBot,
        session: u64,
        handled: u64,
        log: Arc<FakeLog>,
    ) -> Self {
        Self::with_all(bot, session, handled, false, log)
    }

    fn with_all(
        bot: impl FnOnce(ClosureBot) -> ClosureBot,
        session: u64,
        handled: u64,
        unreported: bool,
        log: Arc<FakeLog>,
    ) -> Self {
        Self::wrapped(bot, |bot| Arc::new(bot), session, handled, unreported, log)
    }

    fn wrapped(
        bot: impl FnOnce(ClosureBot) -> ClosureBot,
        wrap: fn(ClosureBot) -> Arc<dyn DynBot>,
        session: u64,
        handled: u64,
        unreported: bool,
        log: Arc<FakeLog>,
    ) -> Self {
        let (told, notices) = mpsc::unbounded_channel();
        let bot = bot(ClosureBot::default()).on_notice(move |_, notice| {
            let told = told.clone();
            async move { drop(told.send(notice)) }
        });
        let (intake, feed) = feed(FeedLimits::default());
        let progress = Arc::default();
        let fence = Fence::default();
        let stop = CancellationToken::new();
        let (committed, states) = watch::channel(Arc::default());
        let report_early = Arc::new(Notify::new());
        let shared = shared(states, &fence, &stop);
        let start = DeliveryStart {
            backlog: None,
            role: Default::default(),
            interactions: Interactions::default(),
            bot: wrap(bot),
            contexts: watch::channel(shared).1,
            log: Arc::clone(&log) as Arc<dyn SessionLog>,
            progress: Arc::clone(&progress),
            report_early: Arc::clone(&report_early),
            session: SessionNumber(session),
            handled: Sequence(handled),
            unreported,
            live_counts: LiveGuildCounts::default(),
            uncommitted: Arc::default(),
            guilds: GuildCopy::none(),
        };
        let task = tokio::spawn(Deliverer::new(start).run(feed, stop.clone(), GRACE));
        Self { intake, progress, log, fence, stop, notices, committed, report_early, task }
    }

    /// The same as [`Rig::new`], with a handler that reports what it gets.
    fn telling() -> (Self, Inbox) {
        Self::telling_with(|bot| bot, 1, 10, Arc::default())
    }

    /// The same, but no other process can have delivered these events.
    fn telling_fresh() -> (Self, Inbox) {
        Self::telling_with(|bot| bot, 0, 10, Arc::default())
    }

    fn telling_with(
        adjust: impl FnOnce(ClosureBot) -> ClosureBot,
        session: u64,
        handled: u64,
        log: Arc<FakeLog>,
    ) -> (Self, Inbox) {
        let (told, inbox) = mpsc::unbounded_channel();
        let telling = |bot| {
            adjust(bot).on_event(move |context, _| {
                let _ = told.send((context.sequence().0, context.redelivered()));
                async {}
            })
        };
        (Self::with(telling, session, handled, log), Inbox(inbox))
    }

    fn event(&self, sequence: u64, guild: u64) {
        let json = format!(
            r#"{{"op":0,"s":{sequence},"t":"TYPING_START","d":{{"guild_id":"{guild}","channel_id":"1","user_id":"2","timestamp":3}}}}"#
        );
        self.raw(sequence, "TYPING_START", json);
    }

    fn raw(&self, sequence: u64, name: &str, json: String) {
        let sequence = Sequence(sequence);
        let name = EventName::new(name);
        let dispatch = Dispatch { sequence, name, json, oddity: None };
        self.intake.dispatch(dispatch).unwrap();
    }

    /// Commits session 1 with a checkpoint at `sequence`.
    fn commit(&self, sequence: u64) {
        let mut state = owned();
        let epoch = EPOCH;
        let health = ShardHealth { last_check: Some(UnixMillis(1)), ..ShardHealth::default() };
        let report = ShardReport::new(ShardId(0), epoch).at(SessionNumber(1), Sequence(sequence));
        let report = ShardReport { health: Some(health), ..report };
        let commands = [
            Command::StartSession { shard: ShardId(0), epoch, session: session() },
            Command::Report(vec![report]),
        ];
        for (index, command) in (5..).zip(commands) {
            assert_eq!(state.apply(LogIndex(index), command), Outcome::Applied);
        }
        self.committed.send_replace(Arc::new(state));
    }

    fn handled(&self) -> u64 {
        self.progress.lock().unwrap().handled.0
    }

    async fn handled_reaches(&self, sequence: u64) {
        yield_until("the checkpoint moves", || self.handled() >= sequence).await;
    }

    async fn next(&mut self) -> Notice {
        timeout(DEADLINE, self.notices.recv()).await.expect("something comes").expect("open")
    }

    async fn stop(self) -> Result<(), FenceClosed> {
        self.stop.cancel();
        timeout(DEADLINE, self.task).await.expect("it stops").expect("it does not panic")
    }
}

/// The events that the handler got: their sequences, and whether they were marked as redelivered.
struct Inbox(mpsc::UnboundedReceiver<(u64, bool)>);

impl Inbox {
    async fn next(&mut self) -> (u64, bool) {
        timeout(DEADLINE, self.0.recv()).await.expect("an event comes").expect("open")
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[tokio::test(start_paused = true)]
async fn a_guilds_events_are_handled_in_order_and_others_meanwhile() {
    let (told, mut got) = mpsc::unbounded_channel();
    let gate = Arc::new(Notify::new());
    let opened = Arc::clone(&gate);
    let rig = Rig::new(|bot| {
        bot.on_event(move |context, _| {
            let told = told.clone();
            let gate = Arc::clone(&gate);
            async move {
                if context.sequence().0 == 11 {
                    gate.notified().await;
                }
                let _ = told.send(context.sequence().0);
            }
        })
    });

    for (sequence, guild) in [(11, 1), (12, 1), (13, 2), (14, 1)] {
        rig.event(sequence, guild);
    }
    assert_eq!(got.recv().await, Some(13), "another guild does not wait");
    assert_eq!(rig.handled(), 10, "the checkpoint waits for the slowest");
    opened.notify_one();

    assert_eq!([got.recv().await, got.recv().await, got.recv().await], [11, 12, 14].map(Some));
    rig.handled_reaches(14).await;
}

#[tokio::test(start_paused = true)]
async fn large_events_that_the_bot_has_not_finished_make_the_next_one_wait() {
    let (told, mut got) = mpsc::unbounded_channel();
    let rig = Rig::new(|bot| {
        bot.on_event(move |_, _| {
            let (finish, finished) = tokio::sync::oneshot::channel::<()>();
            let _ = told.send(finish);
            async move { drop(finished.await) }
        })
    });
    let text = " ".repeat(UNFINISHED_BYTES_MAX / 8);
    let mut running = Vec::new();
    for guild in 1..=8 {
        rig.raw(10 + guild, "LARGE", format!(r#"{{"d":{{"guild_id":"{guild}"}}}}{text}"#));
        running.push(timeout(DEADLINE, got.recv()).await.unwrap());
    }

    rig.event(19, 9);

    assert!(timeout(DEADLINE, got.recv()).await.is_err());
    running.pop();
    assert!(timeout(DEADLINE, got.recv()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_panic_or_an_error_costs_its_event_and_nothing_else() {
    let rig = Rig::new(|bot| {
        bot.on_event(|context, _| async move {
            match context.sequence().0 {
                11 => panic!("at once"),
                12 => {
                    tokio::task::yield_now().await;
                    panic!("later");
                }
                13 => Err("an error"),
                _ => Ok(()),
            }
        })
    });

    (11..=14).for_each(|sequence| rig.event(sequence, sequence));

    rig.handled_reaches(14).await;
    assert_eq!(rig.progress.lock().unwrap().outcomes.failed, 3);
}

#[tokio::test(start_paused = true)]
async fn a_session_is_durable_before_its_first_event_is_delivered() {
    let log = Arc::new(FakeLog::default());
    log.is_blocked.store(true, Ordering::SeqCst);
    let (rig, mut inbox) = Rig::telling_with(|bot| bot, 0, 0, Arc::clone(&log));
    let id = SessionId("s".into());
    let session = Session { number: SessionNumber(1), id, resume_url: String::new() };

    rig.intake.mark(FeedMarker::SessionStarted(session));
    rig.event(1, 1);
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(inbox.is_empty(), "delivered before the commit");
    log.is_blocked.store(false, Ordering::SeqCst);
    log.released.notify_one();

    assert_eq!(inbox.next().await, (1, false));
    assert_eq!(*rig.log.sessions.lock().unwrap(), ["start 1"]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_cannot_be_decoded_is_handed_over_raw_and_in_order() {
    let (told, mut got) = mpsc::unbounded_channel();
    let rig = Rig::new(|bot| {
        bot.on_event(move |context, event| {
            let _ = told.send((context.sequence().0, event.typed().is_some()));
            async {}
        })
    });
    let presence = r#"{"op":0,"s":12,"t":"PRESENCE_UPDATE","d":{"guild_id":"1","activities":7}}"#;

    rig.event(11, 1);
    rig.raw(12, "PRESENCE_UPDATE", presence.to_owned());
    rig.event(13, 1);

    rig.handled_reaches(13).await;
    let got: Vec<_> = std::iter::from_fn(|| got.try_recv().ok()).collect();
    assert_eq!(got, [(11, true), (12, false), (13, true)]);
    assert_eq!(rig.progress.lock().unwrap().outcomes.failed, 0);
}

#[tokio::test(start_paused = true)]
async fn the_checkpoint_passes_numbers_that_did_not_come() {
    let (rig, mut inbox) = Rig::telling();

    for sequence in [12, 13, 60_000] {
        rig.event(sequence, 1);
    }
    rig.handled_reaches(60_000).await;
    rig.commit(60_000);
    rig.event(60_002, 1);

    rig.handled_reaches(60_002).await;
    for sequence in [12, 13, 60_000, 60_002] {
        assert_eq!(inbox.next().await.0, sequence);
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_that_is_repeated_after_a_rewind_is_marked_as_redelivered() {
    let (rig, mut inbox) = Rig::telling_fresh();
    rig.event(11, 1);
    assert_eq!(inbox.next().await, (11, false));

    rig.intake.mark(FeedMarker::Rewound { session: SessionNumber(0), after: Sequence(10) });
    rig.event(11, 1);
    rig.event(12, 1);

    assert_eq!(inbox.next().await, (11, true));
    assert_eq!(inbox.next().await, (12, false));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_process_marks_what_its_predecessor_may_have_delivered() {
    let (rig, mut inbox) = Rig::telling();
    let last = 10 + AHEAD_MAX + BATCH as u64;

    rig.event(11, 1);
    rig.intake.mark(FeedMarker::Rewound { session: SessionNumber(1), after: Sequence(last - 1) });
    rig.event(last, 1);
    rig.event(last + 1, 1);

    assert_eq!(inbox.next().await, (11, true));
    assert_eq!(inbox.next().await, (last, true));
    assert_eq!(inbox.next().await, (last + 1, false), "no predecessor was that far ahead");
}

#[tokio::test(start_paused = true)]
async fn an_earlier_resumed_amid_a_replay_does_not_end_the_marks() {
    let (rig, mut inbox) = Rig::telling();

    rig.event(11, 1);
    rig.intake.mark(FeedMarker::Connected { resumed: true });
    rig.event(12, 1);

    assert_eq!(inbox.next().await, (11, true));
    assert_eq!(inbox.next().await, (12, true));
}

#[tokio::test(start_paused = true)]
async fn after_an_orderly_stop_nothing_is_marked_and_delivery_waits_for_the_first_report() {
    let (told, mut got) = mpsc::unbounded_channel();
    let telling = |bot: ClosureBot| {
        bot.on_event(move |context, _| {
            let _ = told.send((context.sequence().0, context.redelivered()));
            async {}
        })
    };
    let rig = Rig::with_all(telling, 1, 10, true, Arc::default());

    rig.event(11, 1);
    timeout(DEADLINE, rig.report_early.notified()).await.expect("a report is asked for");
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(got.is_empty(), "delivered before the cluster knew that the shard runs");
    rig.commit(10);

    assert_eq!(got.recv().await, Some((11, false)));
}

#[tokio::test(start_paused = true)]
async fn delivery_waits_when_it_is_too_far_ahead_of_the_committed_checkpoint() {
    let (rig, mut inbox) = Rig::telling();
    let most = AHEAD_MAX + BATCH as u64;

    (11..3_511).for_each(|sequence| rig.event(sequence, 1));
    for _ in 0..5_000 {
        tokio::task::yield_now().await;
    }
    let ahead = inbox.0.len() as u64;
    assert!((AHEAD_MAX..=most).contains(&ahead), "{ahead}");
    timeout(DEADLINE, rig.report_early.notified()).await.expect("a report is asked for");
    rig.commit(2_000);

    for sequence in 11..=3_000 {
        assert_eq!(inbox.next().await.0, sequence);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_delivered_once_the_fence_is_down() {
    let (rig, inbox) = Rig::telling();

    rig.fence.take_down();
    rig.event(11, 1);

    let ended = timeout(DEADLINE, rig.task).await.expect("it ends").expect("no panic");
    assert_eq!(ended, Err(FenceClosed));
    assert!(inbox.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_fence_that_falls_between_two_events_keeps_the_second_back() {
    let (told, mut got) = mpsc::unbounded_channel();
    let fence = Arc::new(OnceLock::<Fence>::new());
    let falls = Arc::clone(&fence);
    let rig = Rig::new(|bot| {
        bot.on_event(move |context, _| {
            falls.get().expect("it is set before the first event").take_down();
            let _ = told.send(context.sequence().0);
            async {}
        })
    });
    fence.set(rig.fence.clone()).expect("it is set once");

    rig.event(11, 1);
    rig.event(12, 1);

    let ended = timeout(DEADLINE, rig.task).await.expect("it ends").expect("no panic");
    assert_eq!(ended, Err(FenceClosed));
    assert_eq!((got.try_recv().ok(), got.try_recv().ok()), (Some(11), None));
}

#[tokio::test(start_paused = true)]
async fn a_stop_lets_a_running_handler_finish_and_counts_it() {
    let started = Arc::new(Notify::new());
    let gate = Arc::new(Notify::new());
    let has_started = Arc::clone(&started);
    let open = Arc::clone(&gate);
    let rig = Rig::new(|bot| {
        bot.on_event(move |_, _| {
            let started = Arc::clone(&started);
            let gate = Arc::clone(&gate);
            async move {
                started.notify_one();
                gate.notified().await;
            }
        })
    });
    let progress = Arc::clone(&rig.progress);
    rig.event(11, 1);
    rig.event(12, 1);
    timeout(DEADLINE, has_started.notified()).await.expect("the handler starts");

    rig.stop.cancel();
    open.notify_one();

    rig.stop().await.expect("not fenced");
    assert_eq!(progress.lock().unwrap().handled, Sequence(11), "12 waited and is left to Discord");
}

#[tokio::test(start_paused = true)]
async fn a_lost_session_is_told_with_its_range() {
    let mut rig = Rig::new(|bot| bot);
    let reason = LostReason::InvalidSession;
    let session = SessionNumber(1);
    let after = Sequence(10);
    let received = Sequence(40);

    rig.intake.mark(FeedMarker::SessionLost { session, after, received, reason });

    let lost = LostRange { session, after, received, reason };
    assert_eq!(rig.next().await, Notice::SessionLost(lost));
    assert_eq!(lost.known(), 30);
    assert_eq!(*rig.log.sessions.lock().unwrap(), ["lose 1"]);
}

#[tokio::test(start_paused = true)]
async fn an_unwanted_event_counts_as_handled() {
    let wanted = EventTypeFlags::MESSAGE_CREATE;
    let (rig, inbox) = Rig::telling_with(|bot| bot.events(wanted), 1, 10, Arc::default());

    rig.event(11, 1);

    rig.handled_reaches(11).await;
    assert!(inbox.is_empty());
}
