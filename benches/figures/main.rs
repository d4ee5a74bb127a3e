//! Measures all figures of the documentation: `cargo bench --bench figures`.
//!
//! It prints a table, and `--json FILE` writes the same figures as JSON. `--only` selects groups of figures, and
//! `--rounds` sets how often each measurement is repeated. The groups about clusters take about ten minutes: `--only
//! scale,commits,leader-kill,resume,ipc,kv,jobs`. Their data is in `TMPDIR`, which must be on a real disk, because they
//! measure commits. Nodes and simulator run on the same machine, so all figures except the resident memory include the
//! simulator's cost.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark prints")]
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

mod bullmq;
mod churn;
mod cluster;
mod comeback;
mod commits;
mod copy_writes;
mod cost;
mod etcd;
mod gateway;
mod gateway_client;
mod group;
mod guilds;
mod ipc;
mod jobs;
mod jobs_client;
mod kv;
mod leader_kill;
mod libraries;
mod member;
mod member_lists;
mod memory;
mod million;
mod mortal;
mod process;
mod quiet;
mod recording;
mod replay;
mod report;
mod rest;
mod resume;
mod scale;
mod server;
mod starts;
mod status;
mod throughput;
mod transcoder;
mod usage;
mod users;
mod volume;

use std::{fs, path::PathBuf, process::ExitCode};

use clap::{Parser, ValueEnum};

use report::Report;

/// The error of a benchmark, which ends the run.
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Measures apolo.
#[derive(Debug, Parser)]
#[command(name = "figures", after_help = MEANING)]
struct Options {
    /// Only these groups.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Group>,
    /// How often each measurement is repeated.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The guilds of `million-guilds`, and at most 10,000 for `member-lists`.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    guilds: u32,
    /// Another build of `apolo`, which takes turns with this one in `cost`. Repeat it for more builds.
    #[arg(long, value_name = "PROGRAM")]
    beside: Vec<PathBuf>,
    /// Writes the figures to this file, as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Only repeats this run of the throughput, for a profiler: bare-typed, bare-raw, apolo-typed, apolo-raw, copy or
    /// no-copy.
    #[arg(long, hide = true)]
    profile: Option<String>,
    /// Runs as a member of a Raft group, whose seat this is.
    #[arg(long, hide = true)]
    member: Option<String>,
    /// Runs as one of the processes that send each other messages, whose seat this is.
    #[arg(long, hide = true)]
    peer: Option<String>,
    /// Runs the bot of `libraries`, with this address of Discord's REST API.
    #[arg(long, hide = true)]
    bot: Option<String>,
    /// What cargo passes to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

const MEANING: &str = "\
What the figures of the cluster mean:
  commits      a proposal of some 100 bytes, until a quorum has it on disk and the leader has applied it: three processes
               with QUIC, mutual TLS and sled. etcd beside it: a put of as many bytes to three processes with its default
               durability, plain HTTP between them, from clients through its JSON gateway, which costs it a request each.
               The two take turns.
  leader-kill  from kill -9 of the leader's process until a write through one of the other two is committed: both are
               asked every 10 ms. lan beside etcd's defaults, fast beside etcd with 100/500 ms and pre-vote.
  resume       three nodes, a simulated Discord, 100 shards on a node that does not lead. From kill -9 of it: the leader
               proposes its loss once no lease can be in force, commits it, the new owners connect and send RESUME, and
               hand the replay to the handlers up to RESUMED.
  ipc          a request from one process to another and its answer, which is what was sent: apolo between two nodes with a
               simulated Discord, over mutual TLS; Redis pub/sub, with a message to the channel of each shard, and
               NATS' own requests, both over plain TCP to a server beside; quinn alone, with mutual TLS and a stream for
               each. They take turns; a ratio is of two turns in one round. Then broadcasts to 1,000 shards on five nodes,
               each to the end of its last handler, and the frames that each brought over a link.
  kv           a put of 128 bytes under one of as many keys as there are writers: apolo as in commits, through the queue of
               its key-value; etcd as in commits; one Redis with appendfsync always, over one connection. They take turns.
  jobs         a job of 128 bytes that does nothing, added by one process and done in two others: apolo in three processes
               that each have it on disk, BullMQ with a single Redis. They take turns. Then a worker of BullMQ is killed with
               100 jobs, and its Redis while jobs are added; `apolo-chaos cluster jobs` does the same to apolo.
  scale        the time that the planner and the state take with 1,000 nodes and 16,384 shards, the bytes of a snapshot,
               and what the checkpoints of a tick put into the log if every shard has progressed.";

/// Groups of figures, in the order in which they are measured.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Group {
    // The memory of child processes is measured first, before this process needs memory itself.
    /// Resident memory of an idle shard, and with a full key-value store.
    Memory,
    /// Events a second from the socket to a handler, beside a bare twilight-gateway loop.
    Throughput,
    /// Events for a second of processor time, beside discord.js and discord.py (needs what `.ci/run` installs in
    /// `tests/libraries`).
    Libraries,
    /// Latency, events a second and memory on the cluster's gateway, beside a client that is connected directly.
    Gateway,
    /// Processor time, writes and memory of one node and of three, without events and with 20 a second.
    Quiet,
    /// Processor time, writes and memory of the nodes of a discord.js bot with 10,000 guilds of real sizes (needs what
    /// `.ci/run` installs in `tests/libraries`).
    Cost,
    /// What the copies of those guilds write in the long run, with their folds and rewrites.
    CopyWrites,
    /// The disk, writes and processor time that lists of members add to those copies.
    MemberLists,
    /// Reading those copies after an hour's events, beside new ones.
    AgedGuilds,
    /// From a crash until a discord.js bot serves those guilds again, when they are new and when they have aged.
    AgedComeback,
    /// A leader's memory through 3,000 drains and 3,000 restarts of the bot.
    Churn,
    /// Latency, requests a second and memory of REST requests through a node, beside direct ones.
    Rest,
    /// From start to READY, and from a kill to RESUMED, with 64 shards.
    Starts,
    /// `apolo status` while 1,000 and 10,000 shards start on one node.
    Status,
    /// 448 shards with 1,000,000 guilds.
    Volume,
    /// A discord.js bot that restarts beside its node (needs `node` and `npm ci --prefix tests/libraries`), and the size of
    /// the copy of 200,000 guilds.
    Guilds,
    /// Events a second with the copy of the guilds, beside those without it.
    GuildEvents,
    /// The copies of 1,000,000 guilds on three nodes: their size, and how soon they are whole after starts and a failover
    /// (needs 12 GB of disk, and about half an hour on 2 cores).
    MillionGuilds,
    /// From a crash or a lost machine until a sharded discord.py or discord.js bot serves all its guilds again (needs what
    /// `.ci/run` installs in `tests/libraries`).
    Comeback,
    /// What the users of that discord.js bot feel in a deploy, a crash and five other troubles, beside the bot alone (needs
    /// the same).
    Users,
    /// Latency and rate of commits with 1, 64 and 256 writers, three nodes beside three etcds (needs `etcd` 3.4).
    Commits,
    /// From `kill -9` of the leader to the first committed write, profiles lan and fast, beside etcd (needs `etcd` 3.4).
    LeaderKill,
    /// From `kill -9` of a node that owns 100 shards to their RESUMED elsewhere, phase by phase.
    Resume,
    /// Requests between nodes beside Redis, NATS and bare quinn (needs `redis-server` and `nats-server`), and broadcasts.
    Ipc,
    /// Raft's round trip beside 1,000 requests at a time, and without them.
    Storm,
    /// Durable puts of the key-value beside etcd and Redis (needs `etcd` 3.4 and `redis-server`), and local reads.
    Kv,
    /// Jobs of the queue beside BullMQ on Redis (needs `redis-server`, `node` and `npm ci --prefix benches/bullmq`).
    Jobs,
    /// Planner, state and log of 1,000 nodes with 16,384 shards: pure functions on one core.
    Scale,
}

impl Group {
    fn measure(self, report: &mut Report, options: &Options) -> Result<(), Failure> {
        let rounds = options.rounds;
        match self {
            Self::Memory => memory::measure(report, rounds),
            Self::Throughput => throughput::measure(report, rounds),
            Self::Libraries => libraries::measure(report, rounds),
            Self::Gateway => gateway::measure(report, rounds),
            Self::Quiet => quiet::measure(report, rounds),
            Self::Cost => cost::measure(report, rounds, &options.beside),
            Self::CopyWrites => copy_writes::measure(report),
            Self::MemberLists => member_lists::measure(report, options.guilds),
            Self::AgedGuilds => copy_writes::read_aged(report, rounds),
            Self::AgedComeback => comeback::with_aged_guilds(report, rounds),
            Self::Churn => churn::measure(report),
            Self::Rest => rest::measure(report, rounds),
            Self::Starts => starts::measure(report, rounds),
            Self::Status => status::measure(report),
            Self::Volume => volume::measure(report),
            Self::Guilds => guilds::measure(report, rounds),
            Self::GuildEvents => throughput::with_copy(report, rounds),
            Self::MillionGuilds => million::measure(report, options.guilds),
            Self::Comeback => comeback::measure(report, rounds),
            Self::Users => users::measure(report, rounds),
            Self::Commits => commits::measure(report, rounds),
            Self::LeaderKill => leader_kill::measure(report, rounds),
            Self::Resume => resume::measure(report, rounds),
            Self::Ipc => ipc::measure(report, rounds),
            Self::Storm => ipc::measure_storm(report, rounds),
            Self::Kv => kv::measure(report, rounds),
            Self::Jobs => jobs::measure(report, rounds),
            Self::Scale => scale::measure(report, rounds),
        }
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    if let Some(seat) = &options.member {
        return told(member::run(seat));
    }
    if let Some(seat) = &options.peer {
        return told(ipc::run(seat));
    }
    if let Some(api) = &options.bot {
        return told(libraries::run_bot(api));
    }
    told(measure(&options).map(|report| println!("{}", report.table())))
}

fn told(done: Result<(), Failure>) -> ExitCode {
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("figures: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn measure(options: &Options) -> Result<Report, Failure> {
    let mut report = Report::default();
    let wanted = |group| options.only.is_empty() || options.only.contains(&group);
    if let Some(name) = &options.profile {
        throughput::profile(&mut report, name, options.rounds)?;
        return Ok(report);
    }
    for group in Group::value_variants().iter().filter(|group| wanted(**group)) {
        group.measure(&mut report, options)?;
    }
    if let Some(file) = &options.json {
        fs::write(file, report.json()?)?;
    }
    Ok(report)
}
