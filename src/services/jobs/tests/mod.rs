//! What the dispatcher decides.

mod cluster;

use bytes::Bytes;

use super::{
    dispatcher::{DispatcherAction, LocalRuns, ServerId},
    *,
};
use apolo_base::model::{ClusterId, LogIndex, NodeId};
use apolo_consensus::state::{NodeLoss, kv::BatchSender};

const NODE: NodeId = NodeId(1);
const BOOT: BootEpoch = BootEpoch(1);

/// A log of a cluster with one node.
struct Log(State, u64);

impl Log {
    fn new() -> Self {
        let mut log = Self(State::default(), 0);
        log.apply(Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(1)) });
        log.apply(Command::StartNode { node: NODE, name: String::new(), boot: BOOT });
        log
    }

    fn apply(&mut self, command: Command) {
        self.1 += 1;
        self.0.apply(LogIndex(self.1), command);
    }

    fn step(&mut self, step: JobStep) {
        let sent = Some(BatchSender { node: NODE, boot: BOOT, number: self.1 });
        self.apply(Command::Jobs(JobBatch { sent, steps: vec![step], ..JobBatch::default() }));
    }

    fn add(&mut self) {
        let spec = JobSpec::new("mail".into(), "a".into(), Bytes::new());
        let jobs = vec![NewJob { spec: Arc::new(spec), start: JobStart::default(), event: None }];
        self.step(JobStep::Add { jobs, writes: Vec::new() });
    }
}

/// A node whose two workers the cluster knows of.
fn served() -> (Log, LocalRuns) {
    let mut log = Log::new();
    let mut runs = LocalRuns::new(NODE, BOOT);
    runs.serve(ServerId(1), "mail".into(), 2);
    runs.serve(ServerId(2), "mail".into(), 1);
    assert_eq!(runs.find_new_jobs(&log.0, true), []);
    let Some(DispatcherAction::Serve { queue, slots: 3 }) = runs.announce(&log.0) else {
        panic!("the cluster has to know of three slots");
    };
    log.step(JobStep::Serve { queue, slots: 3 });
    assert_eq!(runs.announce(&log.0), None);
    (log, runs)
}

fn started(actions: &[DispatcherAction]) -> Vec<(ServerId, RunToken)> {
    let started = actions.iter().map(|action| match action {
        DispatcherAction::Start { server, run, .. } => (*server, *run),
        other => panic!("{other:?}"),
    });
    started.collect()
}

#[test]
fn jobs_go_to_the_worker_with_the_most_free_slots_and_each_starts_once() {
    let (mut log, mut runs) = served();
    (0..4).for_each(|_| log.add());

    let mut servers: Vec<_> =
        started(&runs.find_new_jobs(&log.0, true)).into_iter().map(|(id, _)| id).collect();
    servers.sort();

    assert_eq!(servers, [ServerId(1), ServerId(1), ServerId(2)]);
    assert_eq!(runs.find_new_jobs(&log.0, true), []);
}

#[test]
fn a_worker_that_had_no_slots_for_a_while_gets_jobs_again() {
    let (mut log, mut runs) = served();
    let mut announce = |runs: &mut LocalRuns| {
        let Some(DispatcherAction::Serve { queue, slots }) = runs.announce(&log.0) else {
            return None;
        };
        log.step(JobStep::Serve { queue, slots });
        assert_eq!(runs.announce(&log.0), None);
        Some(slots)
    };

    runs.set_slots(ServerId(1), 0);
    runs.set_slots(ServerId(2), 0);
    assert_eq!(announce(&mut runs), Some(0));
    runs.set_slots(ServerId(1), 5);
    assert_eq!(announce(&mut runs), Some(5));
    runs.set_slots(ServerId(2), u32::MAX);

    assert_eq!(announce(&mut runs), Some(4_096), "no node has more");
}

#[test]
fn a_loss_of_the_node_cancels_its_runs_and_it_serves_again_when_it_is_back() {
    let (mut log, mut runs) = served();
    log.add();
    let run = started(&runs.find_new_jobs(&log.0, true))[0].1;

    let loss = NodeLoss { node: NODE, boot: BOOT, losses: 0 };
    log.apply(Command::LoseNode { loss, reports: vec![], moves: vec![] });
    assert_eq!(runs.find_new_jobs(&log.0, true), [DispatcherAction::Cancel(run)]);
    assert_eq!(runs.announce(&log.0), None, "a lost node gets no jobs");
    log.apply(Command::ReturnNode(NodeLoss { losses: 1, ..loss }));

    assert_eq!(runs.find_new_jobs(&log.0, true), []);
    assert_eq!(
        runs.announce(&log.0),
        Some(DispatcherAction::Serve { queue: "mail".into(), slots: 3 })
    );
}

#[test]
fn a_removed_job_is_cancelled_and_one_without_a_worker_is_returned() {
    let (mut log, mut runs) = served();
    log.add();
    log.add();
    let started = started(&runs.find_new_jobs(&log.0, true));
    let id = |run| {
        log.0.jobs().runs_on(life(&log), RunToken(0)).find(|assigned| assigned.0 == run).unwrap().1
    };
    let removed = id(started[0].1);
    let dropped = id(started[1].1);

    runs.end(started[1].1);
    log.step(JobStep::Remove(vec![removed]));
    assert_eq!(runs.compare(&log.0), [DispatcherAction::Cancel(started[0].1)]);
    let give_back = DispatcherAction::GiveBack { id: dropped, run: started[1].1 };
    assert_eq!(runs.compare(&log.0), [give_back], "its end may have been on its way before");
}

fn life(log: &Log) -> apolo_consensus::state::jobs::NodeLife {
    apolo_consensus::state::jobs::NodeLife::current(NODE, log.0.nodes()).unwrap()
}

#[test]
fn a_node_that_stops_takes_no_more_jobs_and_returns_the_rest() {
    let (mut log, mut runs) = served();
    log.add();
    let run = started(&runs.find_new_jobs(&log.0, true))[0].1;

    runs.close();
    assert!(!runs.is_closed());
    assert_eq!(
        runs.announce(&log.0),
        Some(DispatcherAction::Serve { queue: "mail".into(), slots: 0 })
    );
    log.add();
    assert!(matches!(runs.find_new_jobs(&log.0, true)[..], [DispatcherAction::GiveBack { .. }]));
    let actions = runs.give_back();

    assert!(matches!(actions[..], [DispatcherAction::GiveBack { run: back, .. }] if back == run));
    assert!(runs.is_closed());
}

#[test]
fn a_node_without_a_lease_starts_nothing_although_its_state_says_so() {
    let (mut log, mut runs) = served();
    log.add();

    // It was frozen, and sees what it was given before it was lost.
    assert_eq!(runs.find_new_jobs(&log.0, false), []);
    let loss = NodeLoss { node: NODE, boot: BOOT, losses: 0 };
    log.apply(Command::LoseNode { loss, reports: vec![], moves: vec![] });
    log.apply(Command::ReturnNode(NodeLoss { losses: 1, ..loss }));

    assert_eq!(runs.find_new_jobs(&log.0, true), []);
}

#[test]
fn a_queue_whose_name_is_refused_holds_up_no_other() {
    let (log, mut runs) = served();
    runs.serve(ServerId(3), "n".repeat(65).into(), 1);
    runs.serve(ServerId(4), "reports".into(), 1);

    let announced = [runs.announce(&log.0), runs.announce(&log.0)];

    assert!(
        announced.contains(&Some(DispatcherAction::Serve { queue: "reports".into(), slots: 1 }))
    );
}
