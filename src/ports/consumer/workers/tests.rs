//! Tests of which consumer gets a job, and of what happens to it when that consumer leaves.

use std::time::Duration;

use bytes::Bytes;

use super::{table::RECONNECT_WITHIN, *};
use apolo_base::model::UnixMillis;
use apolo_services::jobs::{JobRecord, JobSpec};

const ONE: ConsumerId = ConsumerId(1);
const TWO: ConsumerId = ConsumerId(2);

/// A job of the queue `mail`, whose id and run are `number`.
fn mail_job(number: u64) -> AssignedJob {
    let spec = JobSpec::new("mail".into(), "a".into(), Bytes::from_static(b"1"));
    let job = JobRecord {
        spec: Arc::new(spec),
        added_at: UnixMillis(0),
        attempts: 0,
        losses: 0,
        error: None,
        status: JobStatus::Waiting { since_ms: 0 },
    };
    AssignedJob::sample(JobId(number), RunToken(number), job)
}

/// A table with a queue, and the wakers of its consumers.
struct Fixture {
    table: RunTable,
    queue: Arc<str>,
    wake: Arc<Notify>,
    last: u64,
}

impl Fixture {
    fn new() -> Self {
        let table = RunTable::default();
        let wake = Arc::new(Notify::new());
        Self { table, queue: "mail".into(), wake, last: 0 }
    }

    fn serve(&mut self, id: ConsumerId, slots: u32) {
        let worker = Worker::at_once(slots).within(Duration::from_mins(1));
        self.table.serve(id, &self.queue, worker, &self.wake).expect("there is room");
    }

    /// Starts a job, and returns its run, or `None` if no consumer has a free slot.
    fn start(&mut self) -> Option<RunToken> {
        self.last += 1;
        self.table.start(mail_job(self.last)).ok().map(|_| RunToken(self.last))
    }

    /// All that a consumer is told now.
    fn told(&mut self, id: ConsumerId, now: Instant) -> Vec<JobNews> {
        std::iter::from_fn(|| self.table.next_update(id, now)).collect()
    }

    fn slots(&self) -> u32 {
        self.table.slots("mail")
    }
}

#[test]
fn jobs_go_where_most_slots_are_free_and_no_consumer_gets_more_than_it_has() {
    let mut fixture = Fixture::new();
    let now = Instant::now();
    fixture.serve(ONE, 1);
    fixture.serve(TWO, 3);

    let runs: Vec<_> = (0..5).map(|_| fixture.start()).collect();

    assert_eq!(runs[4], None);
    let counts = [fixture.told(ONE, now).len(), fixture.told(TWO, now).len()];
    assert_eq!((counts, fixture.slots()), ([1, 3], 4));
    assert!(fixture.table.end(runs[0].unwrap()).is_some());
    assert!(fixture.start().is_some(), "a slot is free again");
}

#[test]
fn a_consumer_that_finishes_takes_no_slot_from_the_others() {
    let mut fixture = Fixture::new();
    let now = Instant::now();
    fixture.serve(ONE, 2);
    let runs = [fixture.start().unwrap(), fixture.start().unwrap()];
    fixture.told(ONE, now);

    fixture.serve(ONE, 0);
    fixture.serve(TWO, 1);

    assert_eq!(fixture.slots(), 3);
    fixture.start().expect("the other consumer has a slot");
    assert_eq!(fixture.told(TWO, now).len(), 1);
    assert_eq!(fixture.start(), None);
    assert!(runs.map(|run| fixture.table.end(run).is_some()).iter().all(|has_ended| *has_ended));
    assert_eq!(fixture.slots(), 1);
}

#[test]
fn the_jobs_of_a_lost_consumer_wait_for_it_and_those_that_it_never_saw_do_not() {
    let mut fixture = Fixture::new();
    let now = Instant::now();
    fixture.serve(ONE, 3);
    let [kept, lost] = [fixture.start().unwrap(), fixture.start().unwrap()];
    fixture.told(ONE, now);
    let unsent = fixture.start().unwrap();

    let returned = fixture.table.leave(ONE, false, now);
    assert_eq!(returned.iter().map(|tracked| tracked.assigned.run).collect::<Vec<_>>(), [unsent]);
    assert_eq!((fixture.start(), fixture.slots()), (None, 2));
    assert!(fixture.table.resume(TWO, kept, &fixture.wake));

    let late = now + RECONNECT_WITHIN;
    assert_eq!(fixture.table.due(lost), Some(late));
    let overdue =
        |fixture: &mut Fixture, run, at| fixture.table.overdue(run, at).map(|overdue| overdue.1);
    assert_eq!(overdue(&mut fixture, lost, late), Some(Overdue::ConsumerLost));
    assert_eq!(overdue(&mut fixture, kept, late), None, "its process is back");
    let limit = now + Duration::from_mins(1);
    assert_eq!(overdue(&mut fixture, kept, limit), Some(Overdue::TimeLimit));
    assert_eq!(fixture.told(TWO, now), [JobNews::Cancelled(JobId(kept.0), kept)]);
    assert_eq!(fixture.slots(), 0);
}

#[test]
fn after_an_end_that_apolo_has_asked_for_a_job_counts_neither_a_loss_nor_an_attempt() {
    // In the second case, the time limit ends while the jobs wait.
    for seconds in [0, 55] {
        let mut fixture = Fixture::new();
        let sent = Instant::now();
        fixture.serve(ONE, 2);
        let [ended, resumed] = [fixture.start().unwrap(), fixture.start().unwrap()];
        fixture.told(ONE, sent);
        let left = sent + Duration::from_secs(seconds);

        fixture.table.leave(ONE, true, left);
        fixture.table.resume(TWO, resumed, &fixture.wake);

        let mut overdue = |run, at| fixture.table.overdue(run, at).map(|(_, why)| why);
        assert_eq!(overdue(ended, left + RECONNECT_WITHIN), Some(Overdue::AskedToEnd));
        assert_eq!(overdue(resumed, sent + Duration::from_mins(1)), Some(Overdue::TimeLimit));
    }
}

#[test]
fn the_time_limit_begins_when_the_job_is_sent() {
    let mut fixture = Fixture::new();
    let now = Instant::now();
    fixture.serve(ONE, 1);
    let run = fixture.start().unwrap();
    assert_eq!(fixture.table.due(run), None);

    let sent = now + Duration::from_secs(5);
    fixture.told(ONE, sent);

    assert_eq!(fixture.table.due(run), Some(sent + Duration::from_mins(1)));
}

#[test]
fn a_job_that_is_cancelled_before_it_is_sent_is_never_sent() {
    let mut fixture = Fixture::new();
    let now = Instant::now();
    fixture.serve(ONE, 1);
    let run = fixture.start().unwrap();

    assert!(fixture.table.cancel(run).is_some());

    assert_eq!(fixture.told(ONE, now), []);
}

#[tokio::test]
async fn a_job_whose_lease_ends_before_it_is_sent_is_skipped_and_frees_its_slot() {
    let workers = ConsumerWorkers::new(Jobs::stopped(watch::channel(Arc::default()).1));
    workers.serve(ONE, &Arc::default(), &"mail".into(), Worker::at_once(2), &[]).unwrap();
    let sent_job = || {
        let frame: Value = serde_json::from_str(&workers.next_frame(ONE)?).unwrap();
        Some(serde_json::from_value::<JobId>(frame["job"].clone()).unwrap())
    };
    let first = mail_job(1);
    let fence = first.fence.clone();
    workers.start(first);
    workers.start(mail_job(2));

    fence.take_down();

    assert_eq!([sent_job(), sent_job()], [Some(JobId(2)), None]);
    workers.start(mail_job(3));
    assert_eq!(sent_job(), Some(JobId(3)));
}
