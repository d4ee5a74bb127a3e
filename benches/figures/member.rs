//! A member of a Raft group in its own process. It has a node's log, store and transport, but no shards.
//!
//! The process is this program, started with `--member`. It reads one command on each line of stdin, and ends with its
//! input.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, Write as _},
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use apolo::{
    ClusterId, Epoch, LogIndex, NodeId, Profile, Sequence, SessionNumber, ShardId, UnixMillis,
    kv::{self, Kv},
    lease::Clock,
    raft::{self, RaftHandle},
    state::{Command, ShardReport, encode_command},
    store,
    transport::{
        CertificateAuthority, CertificateIdentity, Credentials, Transport, TransportOptions,
    },
};
use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::{runtime::Runtime, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{Failure, jobs_client::JobsClient};

/// The number of shards in the proposed report. It is typical for a node with few shards.
const SHARDS: u32 = 8;

/// The namespace of the values.
const NAMESPACE: &str = "bench";

/// The pause after a failed proposal, for example without a leader.
const AGAIN_AFTER: Duration = Duration::from_millis(5);

/// How long to try until a first write is committed.
const FIRST_WITHIN: Duration = Duration::from_secs(30);

/// How often a first write is attempted. Attempts overlap, because each may wait for a leader that is dead.
pub(crate) const ATTEMPT_EVERY: Duration = Duration::from_millis(10);

/// The configuration of a member, with the addresses of the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Seat {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) profile: Profile,
    pub(crate) authority: PathBuf,
    pub(crate) data: PathBuf,
    pub(crate) members: BTreeMap<NodeId, SocketAddr>,
}

/// A command for a member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Initialises the group.
    Form,
    /// Returns the member's status.
    Status,
    /// Lets this many clients propose commands.
    Write { writers: usize, for_ms: u64 },
    /// Proposes commands until one is committed.
    First,
    /// Lets this many clients write values of this size.
    Put { writers: usize, bytes: usize, for_ms: u64 },
    /// Reads a value from this member's own copy, with one client.
    Read { for_ms: u64 },
    /// Does up to this many jobs at once.
    Work { at_once: u32 },
    /// Lets this many clients add jobs, at this rate in all; 0 means as fast as they can.
    AddJobs { adders: usize, for_ms: u64, rate: u32 },
    /// Returns how long each job has waited that was done since the last time.
    Worked,
    /// Returns the processor time that this process has used.
    ProcessorTime,
}

/// The answer to a command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done,
    Status { leads: bool, applied: u64 },
    Wrote { micros: Vec<u32> },
    ReadSoMany(u64),
    Used(Duration),
    Failed(String),
}

/// Runs until the input ends.
pub(crate) fn run(seat: &str) -> Result<(), Failure> {
    let seat: Seat = serde_json::from_str(seat)?;
    let runtime = Runtime::new()?;
    let (raft, kv, jobs) = runtime.block_on(start(&seat))?;
    for line in io::stdin().lock().lines() {
        let ask = serde_json::from_str(&line?)?;
        let answer = runtime.block_on(answer((&raft, &kv, &jobs), &seat, ask));
        let answer = answer.unwrap_or_else(|failure| Answer::Failed(failure.to_string()));
        let mut out = io::stdout().lock();
        writeln!(out, "{}", serde_json::to_string(&answer)?)?;
        out.flush()?;
    }
    Ok(())
}

async fn start(seat: &Seat) -> Result<(RaftHandle, Kv, JobsClient), Failure> {
    let options = store::StoreOptions { node: seat.node, ..store::StoreOptions::default() };
    let store::OpenStore { store, identity, recovered, .. } = store::open(&seat.data, &options)?;
    let now = UnixMillis::now();
    let authority = CertificateAuthority::load(&seat.authority, now)?;
    let own = CertificateIdentity::server(seat.cluster, seat.node);
    let credentials = Credentials::from_authority(&authority, &own, now)?;
    let listen = TransportOptions::quic(seat.members[&seat.node], credentials, identity.boot);
    let transport = Transport::start(listen.with_profile(seat.profile))?;
    let raft = RaftHandle::start(raft::RaftOptions {
        node: seat.node,
        store: Arc::new(store),
        recovered,
        transport: Some(transport.clone()),
        profile: seat.profile,
        standings: None,
    })
    .await?;
    for (node, address) in seat.members.iter().filter(|(node, _)| **node != seat.node) {
        transport.peer(*node, *address);
    }
    let options = kv::Options { raft: raft.clone(), boot: identity.boot, clock: Clock::Boottime };
    let (kv, keeping) = Kv::new(options, CancellationToken::new());
    tokio::spawn(keeping);
    let jobs = JobsClient::start(&raft, identity.boot, seat.profile);
    Ok((raft, kv, jobs))
}

async fn answer(
    (raft, kv, jobs): (&RaftHandle, &Kv, &JobsClient),
    seat: &Seat,
    ask: Ask,
) -> Result<Answer, Failure> {
    match ask {
        Ask::Form => {
            raft.form(seat.members.keys().copied()).await?;
            raft.propose(Command::Form { cluster: seat.cluster }).await?;
            Ok(Answer::Done)
        }
        Ask::Status => {
            let applied = raft.states().borrow().applied().0;
            Ok(Answer::Status { leads: raft.is_leader(), applied })
        }
        Ask::Write { writers, for_ms } => {
            let micros = write(raft, writers, Duration::from_millis(for_ms)).await?;
            Ok(Answer::Wrote { micros })
        }
        Ask::First => first(raft).await,
        Ask::Put { writers, bytes, for_ms } => {
            let micros = put(kv, (writers, bytes), Duration::from_millis(for_ms)).await?;
            Ok(Answer::Wrote { micros })
        }
        Ask::Read { for_ms } => read(kv, Duration::from_millis(for_ms)).await,
        Ask::Work { at_once } => {
            jobs.work(at_once).await?;
            Ok(Answer::Done)
        }
        Ask::AddJobs { adders, for_ms, rate } => {
            let micros = jobs.add(adders, Duration::from_millis(for_ms), rate).await?;
            Ok(Answer::Wrote { micros })
        }
        Ask::Worked => Ok(Answer::Wrote { micros: jobs.worked() }),
        Ask::ProcessorTime => {
            let used = clock_gettime(ClockId::ProcessCPUTime);
            Ok(Answer::Used(used.try_into()?))
        }
    }
}

/// Runs clients that each propose one command after another.
async fn write(raft: &RaftHandle, writers: usize, span: Duration) -> Result<Vec<u32>, Failure> {
    let until = Instant::now() + span;
    let count = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..writers {
        let raft = raft.clone();
        let count = Arc::clone(&count);
        tasks.spawn(async move {
            let mut micros = Vec::new();
            while Instant::now() < until {
                let command = command(count.fetch_add(1, Ordering::Relaxed));
                let began = Instant::now();
                raft.propose(command).await?;
                micros.push(u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX));
            }
            Ok::<_, raft::ProposeError>(micros)
        });
    }
    let mut all = Vec::new();
    while let Some(micros) = tasks.join_next().await {
        all.extend(micros??);
    }
    Ok(all)
}

/// Runs clients that each write one value after another.
async fn put(
    kv: &Kv,
    (writers, bytes): (usize, usize),
    span: Duration,
) -> Result<Vec<u32>, Failure> {
    let until = Instant::now() + span;
    let value = Bytes::from(vec![b'A'; bytes]);
    let mut tasks = JoinSet::new();
    for writer in 0..writers {
        let values = kv.namespace(NAMESPACE);
        let value = value.clone();
        tasks.spawn(async move {
            let mut micros = Vec::new();
            let key = format!("{writer:08}");
            while Instant::now() < until {
                let began = Instant::now();
                values.put(&key, value.clone()).await?;
                micros.push(u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX));
            }
            Ok::<_, kv::KvError>(micros)
        });
    }
    let mut all = Vec::new();
    while let Some(micros) = tasks.join_next().await {
        all.extend(micros??);
    }
    Ok(all)
}

async fn read(kv: &Kv, span: Duration) -> Result<Answer, Failure> {
    let values = kv.namespace(NAMESPACE).local();
    let until = Instant::now() + span;
    let mut count = 0;
    while Instant::now() < until {
        values.get("00000000").await?.ok_or("the value is gone")?;
        count += 1;
    }
    Ok(Answer::ReadSoMany(count))
}

async fn first(raft: &RaftHandle) -> Result<Answer, Failure> {
    let attempts = async {
        let mut attempts = JoinSet::new();
        loop {
            let raft = raft.clone();
            attempts.spawn(async move {
                while raft.propose(command(0)).await.is_err() {
                    sleep(AGAIN_AFTER).await;
                }
            });
            tokio::select! {
                Some(_) = attempts.join_next() => return Answer::Done,
                () = sleep(ATTEMPT_EVERY) => {}
            }
        }
    };
    Ok(tokio::time::timeout(FIRST_WITHIN, attempts).await?)
}

/// A report about shards that do not exist in this group. It is committed and applied like any other, but changes
/// nothing.
fn command(nth: u64) -> Command {
    let epoch = Epoch { generation: 1, index: LogIndex(1_000) };
    let report = |shard| {
        ShardReport::new(ShardId(shard), epoch).at(SessionNumber(1), Sequence(1_000_000 + nth))
    };
    Command::Report((0..SHARDS).map(report).collect())
}

/// The size of the proposed command, in bytes.
pub(crate) fn command_bytes() -> usize {
    encode_command(&command(0)).len()
}
