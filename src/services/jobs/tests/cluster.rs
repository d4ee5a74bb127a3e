//! Tests of the job queue with Raft, on a simulated network.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use futures_util::future::join_all;

use super::*;
use crate::kv::Kv;
use apolo_base::model::UnixMillis;
use apolo_consensus::lease::{Clock, Timing};
use apolo_consensus::raft::{
    ProposeError,
    fixtures::{Cluster, until},
};
use apolo_consensus::state::kv::KvBatch;

const PATIENCE: Duration = Duration::from_secs(30);

/// A clock that stands still. The time is unknown until it is set.
#[derive(Debug, Default)]
struct ManualClock(AtomicU64);

impl ManualClock {
    fn set(&self, time: &str) -> UnixMillis {
        let ms = u64::try_from(time.parse::<jiff::Timestamp>().unwrap().as_millisecond()).unwrap();
        self.0.store(ms, Ordering::SeqCst);
        UnixMillis(ms)
    }
}

impl ClusterClock for ManualClock {
    fn now(&self) -> Option<UnixMillis> {
        let ms = self.0.load(Ordering::SeqCst);
        (ms > 0).then_some(UnixMillis(ms))
    }
}

/// A cluster with the job queue on each node. The nodes share a clock and an endless lease.
struct JobCluster {
    cluster: Cluster,
    jobs: BTreeMap<NodeId, Jobs>,
    clock: Arc<ManualClock>,
    lease: OwnLease,
}

impl JobCluster {
    async fn of(nodes: u64) -> Self {
        let cluster = Cluster::formed(nodes, nodes).await;
        let leader = cluster.leader().await;
        leader.reach_supported_format().await;
        leader.propose(start_node(NODE)).await.unwrap();
        let clock = Arc::new(ManualClock::default());
        let lease = OwnLease::new(Clock::Boottime, Timing::LAN);
        lease.make_endless();
        let start = |raft: &RaftHandle| {
            let options = Options {
                raft: raft.clone(),
                boot: BOOT,
                lease: lease.clone(),
                clock: clock.clone(),
            };
            let (jobs, running) = Jobs::new(options, CancellationToken::new());
            tokio::spawn(running);
            (raft.id(), jobs.within(PATIENCE))
        };
        let jobs = cluster.running().map(start).collect();
        Self { cluster, jobs, clock, lease }
    }
}

const fn start_node(node: NodeId) -> Command {
    Command::StartNode { node, name: String::new(), boot: BOOT }
}

async fn next_job(server: &mut JobServer) -> AssignedJob {
    timeout(PATIENCE, server.next()).await.unwrap().unwrap()
}

/// Sets the clock, and waits until the leader has acted on that time. Removes the jobs of schedules, and counts them.
async fn fired_by(time: &str, clock: &ManualClock, jobs: &Jobs) -> usize {
    // The batch that starts this job also fires all schedules that are due.
    jobs.queue("mail").add("marker", &()).at(clock.set(time)).await.unwrap();
    until("the date has come", || jobs.state().jobs().dated().next().is_none()).await;
    let ids: Vec<_> = jobs.state().jobs().after(JobId(0)).map(|(id, _)| id).collect();
    let fired = ids.len() - 1;
    jobs.submit(JobStep::Remove(ids)).await.unwrap();
    fired
}

#[tokio::test(start_paused = true)]
async fn a_schedule_fires_once_although_the_leader_dies_in_the_repeated_hour() {
    let mut nodes = JobCluster::of(3).await;
    let leader = nodes.cluster.leader().await.id();
    let (_, jobs) = nodes.jobs.iter().find(|(id, _)| **id != leader).unwrap();
    let clock = &nodes.clock;
    clock.set("2026-10-24T12:00:00+02:00");
    jobs.queue("mail").schedule("digest", "30 2 * * *", "Europe/Berlin", &()).await.unwrap();
    assert_eq!(fired_by("2026-10-25T02:29:59.999+02:00", clock, jobs).await, 0);
    assert_eq!(fired_by("2026-10-25T02:30:00.150+02:00", clock, jobs).await, 1);

    nodes.cluster.kill(leader).await;
    nodes.cluster.leader().await;

    assert_eq!(fired_by("2026-10-25T02:30:00.150+01:00", clock, jobs).await, 0);
    assert_eq!(fired_by("2026-10-26T02:30:00+01:00", clock, jobs).await, 1);
    assert_eq!(fired_by("2026-10-30T12:00:00+01:00", clock, jobs).await, 1, "four were missed");
    assert_eq!(fired_by("2026-10-30T12:00:01+01:00", clock, jobs).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_date_counts_by_the_clusters_clock_and_not_by_the_leaders() {
    let nodes = JobCluster::of(1).await;
    let queue = nodes.jobs[&NODE].queue("mail");
    let now = nodes.clock.set("2020-01-01T00:00:00Z");
    let is_dated = |id| matches!(queue.get(id).unwrap().status, JobStatus::Dated { .. });

    let later = queue.add("a", &()).at(UnixMillis(now.0 + 1)).await.unwrap().id;
    let due = queue.add("a", &()).at(now).await.unwrap().id;
    until("the date has come", || !is_dated(due)).await;

    assert!(is_dated(later));
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_jobs_leaves_room_for_keys_and_for_the_clusters_own_commands() {
    let nodes = JobCluster::of(1).await;
    let leader = nodes.cluster.leader().await;
    let mut commands = vec![Command::Jobs(JobBatch::default()); 24];
    commands.extend([Command::Kv(KvBatch::default()), start_node(NodeId(9))]);

    // On a single thread, all are proposed before the first is committed.
    let outcomes = join_all(commands.into_iter().map(|command| leader.propose(command))).await;

    let (flood, others) = outcomes.split_at(24);
    assert!(flood.contains(&Err(ProposeError::Overloaded)), "{flood:?}");
    assert!(others.iter().all(Result::is_ok), "{others:?}");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_lease_cancels_handlers_while_the_dispatcher_is_busy() {
    let nodes = JobCluster::of(1).await;
    let jobs = &nodes.jobs[&NODE];
    let mut server = jobs.serve("mail", 1);

    // The dispatcher chooses at random which of the two changes it sees first.
    for _ in 0..20 {
        jobs.queue("mail").add("a", &()).await.unwrap();
        let assigned = next_job(&mut server).await;

        server.set_slots(1);
        nodes.lease.revoke();

        timeout(PATIENCE, assigned.cancelled.cancelled()).await.expect("it is cancelled");
        jobs.end(assigned.id, assigned.run, JobEnd::new(RunEnd::Done)).await.unwrap();
        nodes.lease.make_endless();
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_is_returned_if_the_lease_ends_on_its_way_to_the_handler() {
    let nodes = JobCluster::of(1).await;
    let jobs = &nodes.jobs[&NODE];
    let mut server = jobs.serve("mail", 1);
    let added = jobs.queue("mail").add("a", &()).await.unwrap();
    let assigned = next_job(&mut server).await;
    let began = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&began);
    let handler: Arc<worker::Run> = Arc::new(move |_| {
        counter.fetch_add(1, Ordering::SeqCst);
        Box::pin(async { Ok(None) })
    });

    nodes.lease.revoke();
    nodes.lease.make_endless();
    let kv = Kv::stopped(jobs.states.clone());
    worker::handle(assigned, Worker::default(), handler, jobs.clone(), kv).await;

    assert_eq!(began.load(Ordering::SeqCst), 0);
    let again = next_job(&mut server).await;
    assert_eq!((again.id, again.job.losses, again.may_begin()), (added.id, 0, true));
}

#[tokio::test(start_paused = true)]
async fn a_closed_node_has_no_slots_left() {
    let nodes = JobCluster::of(1).await;
    let jobs = &nodes.jobs[&NODE];
    let _server = jobs.serve("mail", 1);
    until("it has a slot", || jobs.state().jobs().slots().count() == 1).await;

    jobs.close(PATIENCE).await;

    assert_eq!(jobs.state().jobs().slots().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_closed_node_runs_jobs_again_after_it_is_reopened() {
    let nodes = JobCluster::of(1).await;
    let jobs = &nodes.jobs[&NODE];
    let mut server = jobs.serve("mail", 1);
    until("it has a slot", || jobs.state().jobs().slots().count() == 1).await;
    jobs.close(PATIENCE).await;
    let added = jobs.queue("mail").add("a", &()).await.unwrap();

    jobs.reopen();

    assert_eq!(next_job(&mut server).await.id, added.id);
}

#[tokio::test(start_paused = true)]
async fn a_job_fails_with_the_beginning_of_an_error_that_is_longer_than_a_batch() {
    let nodes = JobCluster::of(1).await;
    let jobs = &nodes.jobs[&NODE];
    let mut server = jobs.serve("mail", 1);
    jobs.queue("mail").add("a", &()).await.unwrap();
    let assigned = next_job(&mut server).await;

    let failed = JobEnd::new(RunEnd::Failed { error: "€".repeat(50_000).into() });
    jobs.end(assigned.id, assigned.run, failed).await.unwrap();

    let error = jobs.queue("mail").get(assigned.id).unwrap().error.unwrap();
    assert_eq!(error.to_string(), "€".repeat(85));
}

#[tokio::test(start_paused = true)]
async fn no_schedule_is_set_while_the_clusters_time_is_unknown() {
    let nodes = JobCluster::of(1).await;
    let queue = nodes.jobs[&NODE].within(Duration::from_millis(50)).queue("mail");

    let set = queue.schedule("digest", "0 9 * * *", "UTC", &()).await;

    assert!(matches!(set, Err(JobsError::Unavailable)), "{set:?}");
}

#[tokio::test(start_paused = true)]
async fn delays_and_pauses_follow_the_clock_while_logical_time_stands_still() {
    let nodes = JobCluster::of(1).await;
    let jobs = &nodes.jobs[&NODE];
    let mut server = jobs.serve("mail", 1);
    nodes.clock.set("2030-01-01T00:00:00Z");
    let id = jobs.queue("mail").add("a", &()).delay(Duration::from_hours(1)).await.unwrap().id;

    nodes.clock.set("2030-01-01T01:00:01Z");
    let first = next_job(&mut server).await;
    let again = JobEnd::new(RunEnd::Again { after_ms: 3_600_000, error: None });
    jobs.end(id, first.run, again).await.unwrap();
    let date = jobs.queue("mail").get(id).unwrap().date();

    assert_eq!(date, Some(nodes.clock.set("2030-01-01T02:00:02Z")));
    assert_eq!(next_job(&mut server).await.id, id);
}

#[tokio::test(start_paused = true)]
async fn a_date_in_another_unit_is_refused_with_the_unit() {
    let queue = Jobs::stopped(watch::channel(Arc::default()).1).queue("mail");

    for (at, unit) in
        [(1_798_131_600_000_000, "like microseconds"), (1_798_131_600, "like seconds")]
    {
        let why = queue.add("a", &()).at(UnixMillis(at)).await.unwrap_err().to_string();
        assert!(why.contains("`at` must be in milliseconds") && why.contains(unit), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_end_that_finds_no_room_for_its_jobs_is_a_failed_attempt() {
    let nodes = JobCluster::of(1).await;
    let jobs = &nodes.jobs[&NODE];
    let mut server = jobs.serve("mail", 1);
    let id = jobs.queue("mail").add("a", &()).attempts(1).await.unwrap().id;
    let assigned = next_job(&mut server).await;
    // A schedule counts twice, so half as many bytes fill the queue.
    let spec =
        |name: String, bytes| JobSpec::new("full".into(), name.into(), vec![b'1'; bytes].into());
    let schedules = (0..382).map(|nth: u32| {
        let spec = spec(nth.to_string(), 65_300).into();
        let pattern = "0 9 * * *".into();
        let zone = "UTC".into();
        jobs.submit(JobStep::Schedule { spec, pattern, zone, from: UnixMillis(0) })
    });
    for schedule in schedules {
        schedule.await.unwrap();
    }
    let next =
        NewJob { spec: spec("b".into(), 40_000).into(), start: JobStart::default(), event: None };
    let end = JobEnd::with(RunEnd::Done, vec![next; 2], Vec::new());

    let worker = Worker::default();
    worker.finish(jobs, (id, assigned.run), &assigned.job, Ok(end)).await.unwrap();

    let job = jobs.queue("mail").get(id).unwrap();
    assert!(matches!(job.status, JobStatus::Failed { .. }), "{:?}", job.status);
    assert!(job.error.unwrap().starts_with("the job queue is full"));
}
