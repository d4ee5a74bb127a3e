//! A shard whose node loses its lease, and gets another one, or whose checkpoints are not committed.

use std::future::pending;

use tokio::time::Instant;

use super::*;
use crate::agent::lapse::Lapses;
use crate::backlog::Backlogs;
use apolo_consensus::lease::{Clock, OwnLease, Timing};

/// The first handler of this event never ends.
const HANGING: u64 = 2;

struct LeasedShard {
    lease: OwnLease,
    states: watch::Sender<Arc<State>>,
    intake: Intake,
    inbox: Inbox,
    progress: Arc<Mutex<Progress>>,
    task: JoinHandle<Result<(), FenceClosed>>,
}

impl LeasedShard {
    fn start(backlog: Option<BacklogFeed>) -> Self {
        let lease = OwnLease::new(Clock::Simulated(Instant::now()), Timing::LAN);
        lease.make_endless();
        let (told, inbox) = mpsc::unbounded_channel();
        let bot = ClosureBot::default().on_event(move |context, _| {
            let got = (context.sequence().0, context.redelivered());
            assert!(context.owns_shard() && !context.cancelled().is_cancelled());
            let _ = told.send(got);
            async move {
                if got == (HANGING, false) {
                    pending::<()>().await;
                }
            }
        });
        let states = watch::Sender::new(Arc::new(owned()));
        let stop = CancellationToken::new();
        let contexts = watch::Sender::new(shared(states.subscribe(), &lease.fence(), &stop));
        let (intake, feed) = feed(FeedLimits::default());
        let progress = Arc::default();
        let start = DeliveryStart {
            backlog,
            role: Default::default(),
            interactions: Interactions::default(),
            bot: Arc::new(bot),
            contexts: contexts.subscribe(),
            log: Arc::new(FakeLog::default()),
            progress: Arc::clone(&progress),
            report_early: Arc::default(),
            session: SessionNumber::default(),
            handled: Sequence::default(),
            unreported: false,
            live_counts: LiveGuildCounts::default(),
            uncommitted: Arc::default(),
            guilds: GuildCopy::none(),
        };
        let lapses =
            Lapses { lease: lease.clone(), states: states.subscribe(), contexts, backlogs: None };
        tokio::spawn(lapses.follow());
        let task = tokio::spawn(Deliverer::new(start).run(feed, stop, GRACE));
        Self { lease, states, intake, inbox: Inbox(inbox), progress, task }
    }

    fn event(&self, sequence: u64, guild: u64) {
        let json =
            format!(r#"{{"op":0,"s":{sequence},"t":"TYPING_START","d":{{"guild_id":"{guild}"}}}}"#);
        let sequence = Sequence(sequence);
        let name = EventName::new("TYPING_START");
        self.intake.dispatch(Dispatch { sequence, name, json, oddity: None }).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn events_wait_for_the_next_lease_and_only_an_interrupted_one_comes_again() {
    let mut shard = LeasedShard::start(None);
    for (sequence, guild) in [(1, 1), (HANGING, 1), (3, 1), (4, 2)] {
        shard.event(sequence, guild);
    }
    for sequence in [1, HANGING, 4] {
        assert_eq!(shard.inbox.next().await, (sequence, false));
    }

    shard.lease.revoke();
    shard.event(5, 2);
    assert!(timeout(DEADLINE, shard.inbox.0.recv()).await.is_err(), "delivered without a lease");
    shard.lease.make_endless();

    for expected in [(HANGING, true), (3, false), (5, false)] {
        assert_eq!(shard.inbox.next().await, expected);
    }
    assert_eq!(shard.progress.lock().unwrap().handled, Sequence(5));
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_has_a_new_epoch_under_the_next_lease_delivers_nothing() {
    let shard = LeasedShard::start(None);
    let mut state = owned();
    shard.lease.revoke();
    shard.event(1, 1);

    let restart = Command::StartNode { node: NodeId(1), name: String::new(), boot: BootEpoch(2) };
    state.apply(LogIndex(5), restart);
    shard.states.send_replace(Arc::new(state));
    shard.lease.make_endless();

    assert_eq!(timeout(DEADLINE, shard.task).await.unwrap().unwrap(), Err(FenceClosed));
    assert!(shard.inbox.is_empty());
}

#[tokio::test(start_paused = true)]
async fn events_for_the_gateway_go_on_while_nothing_is_committed() {
    let backlogs = Backlogs::new(1 << 20, watch::Sender::default().subscribe());
    let backlog = backlogs.open((ShardId(0), ShardTotal::ONE, EPOCH), Checkpoint::default());
    backlogs.serve(true);
    let mut shard = LeasedShard::start(Some(backlog));

    for sequence in HANGING + 1..5_000 {
        shard.event(sequence, 1);
        assert_eq!(shard.inbox.next().await, (sequence, false));
    }
}
