//! Combines a node's changes into batches, and proposes one batch at a time.
//!
//! Changes that arrive while a batch is in flight form the next batch, so several of them share one `fsync`. A batch
//! takes effect only once, however often it is proposed, because it carries its node's id and a number.
//!
//! The state keeps a batch's results until the node's next batch, so a repeated proposal learns them.
//!
//! Key-value traffic must delay nothing else in the log. So a batch of it has at most 96 KiB and 256 operations.

mod due;

pub(crate) use due::DueWork;

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout, timeout_at},
};

use apolo_base::model::BootEpoch;
use apolo_consensus::raft::{ProposeError, RaftHandle};
use apolo_consensus::state::{Command, Outcome, kv::BatchSender};

/// The pause between two proposals of the same batch, while its outcome is unknown.
const RETRY: Duration = Duration::from_millis(20);

/// How long the next batch waits for the callers of the last one to wake up. They usually take some microseconds each;
/// this limit is for a bot whose threads are busy.
const WAKE_WITHIN: Duration = Duration::from_millis(1);

/// A change that can be committed together with others.
pub(crate) trait BatchedChange: Clone + fmt::Debug + Send + Sync + 'static {
    /// The result of applying the change.
    type Outcome: fmt::Debug + Send + 'static;
    /// The most that all changes of a batch may weigh.
    const WEIGHT_MAX: usize;
    /// The most bytes that all changes of a batch may have.
    const BYTES_MAX: usize;

    /// How much work it is, compared with a single small change.
    fn weight(&self) -> usize {
        1
    }

    /// How much room it takes in a batch.
    fn bytes(&self) -> usize;

    /// The command for a batch.
    fn command(sent: BatchSender, changes: Vec<Self>) -> Command;

    /// The outcomes of a batch, in order.
    fn outcomes(outcome: Outcome) -> Option<Vec<Self::Outcome>>;

    /// The change that undoes this one, if its caller had given up before it took effect.
    fn undo(self, outcome: &Self::Outcome) -> Option<Self>;
}

/// Why a change has no outcome.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SubmitError {
    /// No leader answered in time. Nothing was changed.
    Unavailable,
    /// The change was proposed, and may or may not take effect.
    InDoubt,
    /// Too many changes are waiting, or the disk of a single node takes none. Nothing was changed.
    Busy,
    /// The node is stopping, or was removed.
    Stopped,
}

/// Decides who gets a change: the batcher, which proposes it, or the caller, which gives up and reports that nothing
/// was changed.
#[derive(Clone, Debug, Default)]
struct Claim(Arc<AtomicBool>);

impl Claim {
    /// Returns `true` for the first of the two.
    fn take(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}

/// Goes with each outcome of a batch. Its channel closes when all callers have taken theirs.
type Receipt = Arc<oneshot::Sender<()>>;

/// The answer that a caller receives.
type Answer<C> = Result<(<C as BatchedChange>::Outcome, Receipt), SubmitError>;

/// A change that is waiting for a batch.
#[derive(Debug)]
struct Queued<C: BatchedChange> {
    change: C,
    claim: Claim,
    /// The channel for the outcome, if a caller is waiting for it.
    reply: Option<oneshot::Sender<Answer<C>>>,
}

/// The changes that wait on this node. Cheap to clone.
#[derive(Debug)]
pub(crate) struct BatchQueue<C: BatchedChange>(mpsc::Sender<Queued<C>>);

impl<C: BatchedChange> Clone for BatchQueue<C> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<C: BatchedChange> BatchQueue<C> {
    /// A queue for at most `waiting_max` changes, and the batcher that empties it.
    pub(crate) fn new(raft: RaftHandle, boot: BootEpoch, waiting_max: usize) -> (Self, Batcher<C>) {
        let (queue, inbox) = mpsc::channel(waiting_max);
        let next = None;
        let orphans = VecDeque::new();
        (Self(queue), Batcher { raft, boot, inbox, number: 0, next, orphans })
    }

    /// A queue of a node that has stopped, for tests.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn stopped() -> Self {
        Self(mpsc::channel(1).0)
    }

    /// Commits a change for which no caller waits. Does nothing if too many changes are waiting already.
    pub(crate) fn submit_later(&self, change: C) {
        let _ = self.0.try_send(Queued { change, claim: Claim::default(), reply: None });
    }

    /// Waits until the node has stopped.
    pub(crate) async fn closed(&self) {
        self.0.closed().await;
    }

    /// Commits a change, and returns its outcome. The change continues if the future is dropped.
    pub(crate) async fn submit(
        &self,
        change: C,
        within: Duration,
    ) -> Result<C::Outcome, SubmitError> {
        let deadline = Instant::now() + within;
        let (reply, answer) = oneshot::channel();
        let claim = Claim::default();
        let queued = Queued { change, claim: claim.clone(), reply: Some(reply) };
        match timeout_at(deadline, self.0.send(queued)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(SubmitError::Stopped),
            Err(_) => return Err(SubmitError::Busy),
        }
        match timeout_at(deadline, answer).await {
            Ok(Ok(answer)) => answer.map(|(outcome, _receipt)| outcome),
            // The batcher has ended, perhaps while the change was in flight.
            Ok(Err(_)) if claim.take() => Err(SubmitError::Stopped),
            Err(_) if claim.take() => Err(SubmitError::Busy),
            Ok(Err(_)) | Err(_) => Err(SubmitError::InDoubt),
        }
    }
}

/// Proposes the changes of a [`BatchQueue`].
#[derive(Debug)]
pub(crate) struct Batcher<C: BatchedChange> {
    raft: RaftHandle,
    boot: BootEpoch,
    inbox: mpsc::Receiver<Queued<C>>,
    /// The number of the last batch.
    number: u64,
    /// A change that did not fit into the last batch.
    next: Option<Queued<C>>,
    /// Queued changes that undo the changes of callers that had given up.
    orphans: VecDeque<Queued<C>>,
}

impl<C: BatchedChange> Batcher<C> {
    /// Runs until all queues are dropped.
    pub(crate) async fn run(mut self) {
        while let Some(batch) = self.fill().await {
            if !batch.is_empty() {
                self.commit(batch).await;
            }
        }
    }

    /// Waits for the first change, and adds those that are already waiting behind it.
    async fn fill(&mut self) -> Option<Vec<Queued<C>>> {
        let first = match self.orphans.pop_front().or_else(|| self.next.take()) {
            Some(first) => first,
            None => self.inbox.recv().await?,
        };
        let mut batch = Vec::new();
        let mut weight = 0;
        let mut bytes = 0;
        let mut waiting = Some(first);
        while let Some(queued) = waiting {
            let more_weight = queued.change.weight();
            let more_bytes = queued.change.bytes();
            let fits = weight + more_weight <= C::WEIGHT_MAX && bytes + more_bytes <= C::BYTES_MAX;
            if !batch.is_empty() && !fits {
                self.next = Some(queued);
                break;
            }
            if queued.claim.take() {
                weight += more_weight;
                bytes += more_bytes;
                batch.push(queued);
            }
            waiting = if weight < C::WEIGHT_MAX { self.inbox.try_recv().ok() } else { None };
        }
        Some(batch)
    }

    /// Proposes a batch until its outcome is known, or until no caller is waiting for it any more.
    async fn commit(&mut self, batch: Vec<Queued<C>>) {
        self.number += 1;
        let sent = BatchSender { node: self.raft.id(), boot: self.boot, number: self.number };
        let changes: Vec<_> = batch.iter().map(|queued| queued.change.clone()).collect();
        let mut doubtful = false;
        let error = loop {
            if self.raft.blocking_disk().is_some() {
                // The pause slows down callers that try again at once.
                sleep(RETRY).await;
                break if doubtful { SubmitError::InDoubt } else { SubmitError::Busy };
            }
            match self.raft.propose(C::command(sent, changes.clone())).await {
                Ok(outcome) => {
                    if let Some(outcomes) = C::outcomes(outcome) {
                        return self.answer(batch, outcomes).await;
                    }
                    // The batches of a removed node are refused, including those that were committed before.
                    break if doubtful { SubmitError::InDoubt } else { SubmitError::Stopped };
                }
                Err(ProposeError::Unknown { .. }) => doubtful = true,
                Err(ProposeError::Overloaded) => {}
                Err(ProposeError::NotLeader { .. }) if doubtful => {}
                Err(ProposeError::NotLeader { .. }) => break SubmitError::Unavailable,
                Err(ProposeError::TooLong { .. } | ProposeError::Stopped(_)) => {
                    break if doubtful { SubmitError::InDoubt } else { SubmitError::Stopped };
                }
            }
            // Callers stop waiting when their deadline has passed.
            if !batch.iter().any(Queued::is_awaited) {
                return;
            }
            sleep(RETRY).await;
        };
        for reply in batch.into_iter().filter_map(|queued| queued.reply) {
            let _ = reply.send(Err(error));
        }
    }

    /// Sends the outcomes, and waits until the callers have them. Many callers make their next change at once. Without
    /// the wait, the first of these would be proposed alone, and all others would wait for two commits.
    async fn answer(&mut self, batch: Vec<Queued<C>>, outcomes: Vec<C::Outcome>) {
        let (receipt, all_taken) = oneshot::channel();
        let receipt = Arc::new(receipt);
        for (queued, outcome) in batch.into_iter().zip(outcomes) {
            self.orphans.extend(queued.answer(outcome, Arc::clone(&receipt)));
        }
        drop(receipt);
        if self.inbox.len() < C::WEIGHT_MAX {
            let _ = timeout(WAKE_WITHIN, all_taken).await;
        }
    }
}

impl<C: BatchedChange> Queued<C> {
    fn is_awaited(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| !reply.is_closed())
    }

    /// Sends the outcome to the caller. If the caller has given up, returns a change that undoes this one.
    fn answer(self, outcome: C::Outcome, receipt: Receipt) -> Option<Self> {
        let (unheard, _) = self.reply?.send(Ok((outcome, receipt))).err()?.ok()?;
        let change = self.change.undo(&unheard)?;
        Some(Self { change, claim: Claim::default(), reply: None })
    }
}
