//! Gives the jobs that the state has assigned to this node to its workers.
//!
//! [`LocalRuns`] decides, from the state and the workers' reports. [`Dispatcher`] carries the decisions out.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    Jobs,
    assigned::{AssignedJob, RunGuard},
};
use apolo_base::hooks::{PausePoint, pause};
use apolo_base::log::warn;
use apolo_base::model::{BootEpoch, JobId, NodeId, RunToken};
use apolo_consensus::lease::{Fence, OwnLease};
use apolo_consensus::state::{
    State,
    jobs::{JobRecord, JobStep, NodeLife, SLOTS_MAX},
};

/// How often the runs are compared with the state. A run that was lost on its way to a worker would otherwise keep its
/// job for ever.
const COMPARE_EVERY: Duration = Duration::from_secs(1);

/// Names a worker of this process.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ServerId(pub(super) u64);

/// What workers tell the dispatcher.
#[derive(Debug)]
pub(super) enum DispatcherNotice {
    /// A worker runs jobs of a queue.
    Serve { id: ServerId, queue: Arc<str>, slots: u32, sink: mpsc::UnboundedSender<AssignedJob> },
    /// It runs more or fewer at once.
    Slots { id: ServerId, slots: u32 },
    /// It accepts no more jobs.
    Gone(ServerId),
    /// A run is over.
    Ended(RunToken),
    /// The node is stopping. The sender is used when all runs are over.
    Close(oneshot::Sender<()>),
    /// The node can't wait any longer for the runs to end.
    GiveBack,
    /// The node does not stop after all.
    Reopen,
}

/// What the dispatcher is to do.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum DispatcherAction {
    /// Give a job to a worker.
    Start { server: ServerId, run: RunToken, id: JobId, job: JobRecord },
    /// Cancel a run: its job was removed, or given to another node.
    Cancel(RunToken),
    /// Return a job that has no worker, or whose worker can't finish it.
    GiveBack { id: JobId, run: RunToken },
    /// Tell the cluster how many jobs of a queue this node runs at once.
    Serve { queue: Arc<str>, slots: u32 },
}

/// The workers and runs of this node.
#[derive(Debug)]
pub(super) struct LocalRuns {
    node: NodeId,
    boot: BootEpoch,
    life: Option<NodeLife>,
    /// The last run that was looked at.
    seen: RunToken,
    servers: BTreeMap<ServerId, (Arc<str>, u32)>,
    /// Queues that the cluster may still count this node for.
    queues: BTreeSet<Arc<str>>,
    /// The queue that was announced last.
    announced: Option<Arc<str>>,
    runs: BTreeMap<RunToken, (JobId, ServerId)>,
    /// Runs that no worker had at the last comparison.
    missing: BTreeSet<RunToken>,
    is_closing: bool,
}

impl LocalRuns {
    pub(super) const fn new(node: NodeId, boot: BootEpoch) -> Self {
        Self {
            node,
            boot,
            life: None,
            seen: RunToken(0),
            servers: BTreeMap::new(),
            queues: BTreeSet::new(),
            announced: None,
            runs: BTreeMap::new(),
            missing: BTreeSet::new(),
            is_closing: false,
        }
    }

    /// Notes a worker, or that it runs more or fewer jobs at once.
    pub(super) fn serve(&mut self, id: ServerId, queue: Arc<str>, slots: u32) {
        self.queues.insert(queue.clone());
        self.servers.insert(id, (queue, slots));
    }

    pub(super) fn set_slots(&mut self, id: ServerId, slots: u32) {
        if let Some((queue, of)) = self.servers.get_mut(&id) {
            *of = slots;
            self.queues.insert(queue.clone());
        }
    }

    pub(super) fn remove(&mut self, id: ServerId) {
        self.servers.remove(&id);
    }

    pub(super) fn end(&mut self, run: RunToken) {
        self.runs.remove(&run);
    }

    /// Accepts no more jobs.
    pub(super) const fn close(&mut self) {
        self.is_closing = true;
    }

    /// Accepts jobs again.
    pub(super) fn reopen(&mut self) {
        self.is_closing = false;
        self.queues.extend(self.servers.values().map(|(queue, _)| queue.clone()));
    }

    /// Returns the jobs of all runs.
    pub(super) fn give_back(&mut self) -> Vec<DispatcherAction> {
        let runs = std::mem::take(&mut self.runs).into_iter();
        runs.map(|(run, (id, _))| DispatcherAction::GiveBack { id, run }).collect()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closing && self.runs.is_empty()
    }

    /// Looks for new jobs in the state. Without a lease, the state may be old: a process that was frozen would start jobs
    /// that other nodes have done in the meantime.
    pub(super) fn find_new_jobs(
        &mut self,
        state: &State,
        has_lease: bool,
    ) -> Vec<DispatcherAction> {
        let mut actions = Vec::new();
        if !has_lease {
            return actions;
        }
        let life =
            NodeLife::current(self.node, state.nodes()).filter(|life| life.boot == self.boot);
        if life != self.life {
            // The jobs of the earlier life start elsewhere.
            actions
                .extend(std::mem::take(&mut self.runs).into_keys().map(DispatcherAction::Cancel));
            self.life = life;
            self.seen = RunToken(0);
        }
        let Some(life) = life else { return actions };
        for (run, id) in state.jobs().runs_on(life, self.seen) {
            self.seen = run;
            let Some(job) = state.jobs().get(id) else { continue };
            match self.freest(&job.spec.queue) {
                Some(server) => {
                    self.runs.insert(run, (id, server));
                    actions.push(DispatcherAction::Start { server, run, id, job: job.clone() });
                }
                None => actions.push(DispatcherAction::GiveBack { id, run }),
            }
        }
        actions
    }

    /// The worker of a queue that has the most free slots.
    fn freest(&self, queue: &Arc<str>) -> Option<ServerId> {
        if self.is_closing {
            return None;
        }
        let free = |(id, (_, slots)): &(&ServerId, &(Arc<str>, u32))| {
            let busy = self.runs.values().filter(|(_, server)| server == *id).count();
            i64::from(*slots) - i64::try_from(busy).unwrap_or(i64::MAX)
        };
        let serving = self.servers.iter().filter(|(_, (of, _))| of == queue);
        // `max_by` counts nothing for a single worker, which is the usual case.
        let freest = serving.max_by(|one, other| free(one).cmp(&free(other)));
        freest.map(|(id, _)| *id)
    }

    /// Returns an action that announces the slots of this node for a queue, if the committed state differs.
    pub(super) fn announce(&mut self, state: &State) -> Option<DispatcherAction> {
        let life = self.life?;
        let mut queues: Vec<_> = self.queues.iter().cloned().collect();
        // The queues take turns, so that a refused one does not hold up the others.
        let first = queues.partition_point(|queue| Some(queue) <= self.announced.as_ref());
        queues.rotate_left(first);
        for queue in queues {
            let of_queue = self.servers.values().filter(|(of, _)| *of == queue);
            let sum = of_queue.fold(0_u32, |sum, (_, slots)| sum.saturating_add(*slots));
            // The state stores no more, and would have to be told again and again.
            let slots = if self.is_closing { 0 } else { sum.min(SLOTS_MAX) };
            if state.jobs().slots_of(&queue, life) != slots {
                self.announced = Some(queue.clone());
                return Some(DispatcherAction::Serve { queue, slots });
            }
            if slots == 0 {
                self.queues.remove(&queue);
            }
        }
        None
    }

    /// Compares the runs with the state: those that are over there are cancelled here, and those that no worker has are
    /// returned. The latter must be missing twice, since this node may not have applied yet that a run has ended.
    pub(super) fn compare(&mut self, state: &State) -> Vec<DispatcherAction> {
        let is_over = |(run, (id, _)): &(&RunToken, &(JobId, ServerId))| {
            state.jobs().current(*id, **run).is_none()
        };
        let over: Vec<_> = self.runs.iter().filter(is_over).map(|(run, _)| *run).collect();
        for run in &over {
            self.runs.remove(run);
        }
        let cancelled = over.into_iter().map(DispatcherAction::Cancel);
        let assigned =
            self.life.into_iter().flat_map(|life| state.jobs().runs_on(life, RunToken(0)));
        let lost = assigned.filter(|(run, _)| *run <= self.seen && !self.runs.contains_key(run));
        let lost: Vec<_> = lost.collect();
        let before =
            std::mem::replace(&mut self.missing, lost.iter().map(|(run, _)| *run).collect());
        let lost = lost.into_iter().filter(|(run, _)| before.contains(run));
        cancelled.chain(lost.map(|(run, id)| DispatcherAction::GiveBack { id, run })).collect()
    }
}

#[derive(Debug)]
pub(super) struct Dispatcher {
    jobs: Jobs,
    runs: LocalRuns,
    /// The lease under which jobs are started.
    fence: Fence,
    inbox: mpsc::UnboundedReceiver<DispatcherNotice>,
    sinks: BTreeMap<ServerId, mpsc::UnboundedSender<AssignedJob>>,
    cancels: BTreeMap<RunToken, CancellationToken>,
    closed: Option<oneshot::Sender<()>>,
    /// Steps that are being committed.
    steps: JoinSet<()>,
    /// The announcement of a queue that is being committed, one at a time so that they stay in order.
    announcing: JoinSet<()>,
}

impl Dispatcher {
    pub(super) fn new(
        node: NodeId,
        boot: BootEpoch,
        jobs: Jobs,
        inbox: mpsc::UnboundedReceiver<DispatcherNotice>,
    ) -> Self {
        Self {
            jobs,
            runs: LocalRuns::new(node, boot),
            fence: Fence::default(),
            inbox,
            sinks: BTreeMap::new(),
            cancels: BTreeMap::new(),
            closed: None,
            steps: JoinSet::new(),
            announcing: JoinSet::new(),
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self, lease: OwnLease) {
        let mut states = self.jobs.states.clone();
        let mut begun = lease.begun();
        self.fence = lease.fence();
        // Not the same as `fence.is_down()`, which can become true while another branch is handled.
        let mut has_cancelled = false;
        let mut compare = interval(COMPARE_EVERY);
        compare.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                notice = self.inbox.recv() => match notice {
                    Some(notice) => self.note(notice),
                    None => return,
                },
                Some(_) = self.steps.join_next() => {}
                Some(_) = self.announcing.join_next() => {}
                _ = compare.tick(), if !self.fence.is_down() => {
                    let state = Arc::clone(&states.borrow());
                    let actions = self.runs.compare(&state);
                    self.act(actions);
                }
                // Another node may have the jobs soon.
                () = self.fence.fallen(), if !has_cancelled => {
                    has_cancelled = true;
                    self.cancels.values().for_each(CancellationToken::cancel);
                }
                Ok(()) = begun.changed() => {
                    self.fence = lease.fence();
                    has_cancelled = false;
                }
            }
            // The lease first: a state from before it may show jobs that other nodes have taken over.
            let had_lease = !self.fence.is_down();
            pause(PausePoint::DispatcherAfterLease).await;
            let state = Arc::clone(&states.borrow_and_update());
            let has_lease = had_lease && !self.fence.is_down();
            let actions = self.runs.find_new_jobs(&state, has_lease);
            self.act(actions);
            if has_lease && self.announcing.is_empty() {
                let announcement = self.runs.announce(&state);
                self.act(announcement);
            }
            // Until the cluster knows that the slots are gone, it can give this node more jobs.
            let may_get_jobs = has_lease && !self.announcing.is_empty();
            if self.runs.is_closed()
                && !may_get_jobs
                && self.steps.is_empty()
                && let Some(closed) = self.closed.take()
            {
                let _ = closed.send(());
            }
        }
    }

    fn note(&mut self, notice: DispatcherNotice) {
        match notice {
            DispatcherNotice::Serve { id, queue, slots, sink } => {
                self.sinks.insert(id, sink);
                self.runs.serve(id, queue, slots);
            }
            DispatcherNotice::Slots { id, slots } => self.runs.set_slots(id, slots),
            DispatcherNotice::Gone(id) => {
                self.sinks.remove(&id);
                self.runs.remove(id);
            }
            DispatcherNotice::Ended(run) => {
                self.cancels.remove(&run);
                self.runs.end(run);
                self.jobs.traffic.forget(run);
            }
            DispatcherNotice::Close(closed) => {
                self.closed = Some(closed);
                self.runs.close();
            }
            DispatcherNotice::Reopen => self.runs.reopen(),
            DispatcherNotice::GiveBack => {
                let actions = self.runs.give_back();
                self.act(actions);
            }
        }
    }

    fn act(&mut self, actions: impl IntoIterator<Item = DispatcherAction>) {
        for action in actions {
            match action {
                DispatcherAction::Start { server, run, id, job } => {
                    self.start(server, run, id, job)
                }
                DispatcherAction::Cancel(run) => {
                    if let Some(cancelled) = self.cancels.remove(&run) {
                        cancelled.cancel();
                    }
                }
                DispatcherAction::GiveBack { id, run } => {
                    let jobs = self.jobs.clone();
                    let cancelled = self.cancels.remove(&run);
                    self.steps.spawn(async move {
                        jobs.give_back(id, run).await;
                        // Only now: a handler that stops early must not report the job as done.
                        cancelled.iter().for_each(CancellationToken::cancel);
                    });
                }
                DispatcherAction::Serve { queue, slots } => {
                    let jobs = self.jobs.clone();
                    self.announcing.spawn(async move {
                        let step = JobStep::Serve { queue: queue.clone(), slots };
                        if let Err(error) = jobs.submit(step).await {
                            warn!(%queue, %error, "could not tell the cluster yet which jobs this node runs");
                            sleep(COMPARE_EVERY).await;
                        }
                    });
                }
            }
        }
    }

    /// A server that is gone drops the job, which is then found by the next comparison.
    fn start(&mut self, server: ServerId, run: RunToken, id: JobId, job: JobRecord) {
        let cancelled = CancellationToken::new();
        self.cancels.insert(run, cancelled.clone());
        let running = RunGuard { run, notices: self.jobs.notices.clone() };
        if let Some(sink) = self.sinks.get(&server) {
            self.jobs.traffic.begin(run, &job);
            let fence = self.fence.clone();
            let _ = sink.send(AssignedJob { id, run, job, cancelled, fence, _running: running });
        }
    }
}
