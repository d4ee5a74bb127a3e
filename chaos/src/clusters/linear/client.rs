//! A client that sends one request at a time, and records the answers.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use rand::RngExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::{
    connection::{Connection, OperationResult, understand},
    workload::Workload,
};
use crate::linear::{Answer, Ask, Operation, OperationEnd};

/// How long most clients wait for an answer. It is longer than an election, so that the history continues.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// How long patient clients wait for an answer. It is longer than a node waits for the leader before it tries another
/// one. Without patient clients, nodes would give up their batches, and no batch would be sent twice.
const PATIENT_WITHIN: Duration = Duration::from_secs(7);

/// One in this many clients is patient.
const PATIENT: usize = 4;

/// The longest pause between two operations of a client, in microseconds. With it, a history is a little longer than
/// its fault.
const THINK_US_MAX: u64 = 4_000;

/// The pause after a failed attempt.
const BACK_OFF: Duration = Duration::from_millis(10);

/// One in this many operations goes to a random node. A client's operations must be in order whichever nodes they go
/// to.
const ELSEWHERE: u32 = 20;

/// The counts of all clients of a history.
#[derive(Debug, Default)]
pub(super) struct OperationCounts {
    pub(super) answered: AtomicUsize,
    pub(super) unknown: AtomicUsize,
    pub(super) refused: AtomicUsize,
    pub(super) unread: AtomicUsize,
    /// Tells the clients to end.
    pub(super) stopping: AtomicBool,
    /// Set when a client has ended with an error, which it returns.
    failed: AtomicBool,
}

impl OperationCounts {
    pub(super) fn is_over(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
pub(super) struct Client {
    id: usize,
    nodes: Vec<SocketAddr>,
    connections: Vec<Option<Connection>>,
    workload: Workload,
    counts: Arc<OperationCounts>,
    /// The start of the history.
    began: Instant,
    operations: Vec<Operation>,
    /// The node that the client asks first.
    home: usize,
    /// How many nodes the client tries to connect to.
    tries: usize,
}

impl Client {
    pub(super) fn new(
        id: usize,
        nodes: Vec<SocketAddr>,
        workload: Workload,
        counts: Arc<OperationCounts>,
        began: Instant,
    ) -> Self {
        let tries = nodes.len();
        let connections = nodes.iter().map(|_| None).collect();
        let home = id % tries;
        let operations = Vec::new();
        Self { id, nodes, connections, workload, counts, began, operations, home, tries }
    }

    /// Sends requests until the clients are told to end.
    ///
    /// # Errors
    ///
    /// An answer that can't be understood.
    pub(super) async fn run(mut self) -> io::Result<Vec<Operation>> {
        while !self.counts.stopping.load(Ordering::Relaxed) && !self.counts.is_over() {
            let random = &mut self.workload.random;
            let think = Duration::from_micros(random.random_range(0..THINK_US_MAX));
            let elsewhere = random.random_ratio(1, ELSEWHERE);
            let other = random.random_range(0..self.nodes.len());
            let node = if elsewhere { other } else { self.home };
            let (key, ask) = self.workload.next();
            match self.ask(node, key, ask).await {
                Ok(true) => sleep(think).await,
                Ok(false) => {
                    // The first client of each node always returns to it. So a node that is cut off continues to get
                    // requests.
                    if self.id >= self.nodes.len() && node == self.home {
                        self.home = (node + 1) % self.nodes.len();
                    }
                    sleep(BACK_OFF).await;
                }
                Err(error) => {
                    self.counts.failed.store(true, Ordering::Relaxed);
                    return Err(error);
                }
            }
        }
        Ok(self.operations)
    }

    /// Reads every key from one node. Repeats each read until it is answered.
    ///
    /// # Errors
    ///
    /// An answer that can't be understood.
    pub(super) async fn read_all(mut self, node: usize) -> io::Result<Vec<Operation>> {
        self.tries = 1;
        for key in self.workload.keys() {
            while !self.ask(node, key.clone(), Ask::Get).await? {
                sleep(BACK_OFF).await;
            }
        }
        Ok(self.operations)
    }

    /// Sends a request to a node, or to the next one that accepts a connection. Returns whether it was answered.
    async fn ask(&mut self, node: usize, key: String, ask: Ask) -> io::Result<bool> {
        let Some((node, mut connection)) = self.connect(node).await else {
            self.counts.refused.fetch_add(1, Ordering::Relaxed);
            return Ok(false);
        };
        let request = self.workload.request(&key, &ask);
        let called_ns = self.now_ns();
        let patient = self.id % PATIENT == PATIENT - 1;
        let within = if patient { PATIENT_WITHIN } else { ANSWER_WITHIN };
        let asked = timeout(within, connection.ask(&request)).await;
        let at_ns = self.now_ns();
        let said = if let Ok(Ok((status, body))) = asked {
            self.connections[node] = Some(connection);
            understand(&ask, status, &body)?
        } else {
            OperationResult::Unknown
        };
        let end = match said {
            OperationResult::Done(answer) => self.heard(&key, &ask, at_ns, answer),
            OperationResult::Unknown | OperationResult::Nothing if ask == Ask::Get => {
                self.counts.unread.fetch_add(1, Ordering::Relaxed);
                return Ok(false);
            }
            OperationResult::Nothing => {
                self.counts.refused.fetch_add(1, Ordering::Relaxed);
                return Ok(false);
            }
            OperationResult::Unknown => {
                self.counts.unknown.fetch_add(1, Ordering::Relaxed);
                OperationEnd::Unknown
            }
        };
        let answered = end != OperationEnd::Unknown;
        self.operations.push(Operation { client: self.id, key, ask, called_ns, end });
        Ok(answered)
    }

    fn heard(&mut self, key: &str, ask: &Ask, at_ns: u64, answer: Answer) -> OperationEnd {
        self.counts.answered.fetch_add(1, Ordering::Relaxed);
        self.workload.saw(key, ask, &answer);
        OperationEnd::Returned { at_ns, answer }
    }

    /// A connection to this node, or to the next one that accepts it. No request was sent on it yet.
    async fn connect(&mut self, first: usize) -> Option<(usize, Connection)> {
        for nth in 0..self.tries {
            let node = (first + nth) % self.nodes.len();
            if let Some(open) = self.connections[node].take() {
                return Some((node, open));
            }
            let opening = timeout(ANSWER_WITHIN, Connection::open(self.nodes[node]));
            if let Ok(Ok(open)) = opening.await {
                return Some((node, open));
            }
        }
        None
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}
