//! Starts the processes that send each other messages, and the simulated Discord for their shards.

use std::time::Duration;

use apolo::{
    ShardTotal, UnixMillis,
    simulator::{Options, Simulator},
    transport::CertificateAuthority,
};
use tempfile::TempDir;
use tokio::time::timeout;

use super::{
    apolo::Place,
    bare,
    peer::{Answer, Ask, Part, Seat},
};
use crate::{
    Failure,
    cluster::{established, until},
    process::Process,
    server::Server,
};

/// The event rate. The nodes have some other work, but no more than those of an idle bot.
const EVENTS_PER_SECOND: f64 = 1.0;

/// How long a thousand shards may take to become ready. It usually takes some seconds.
const READY_WITHIN: Duration = Duration::from_secs(120);

/// The nodes of a cluster. Each is a process. The first one answers, and the others send requests.
pub(super) struct Peers {
    processes: Vec<Process>,
    pub(super) redis: Option<Server>,
    pub(super) nats: Option<Server>,
    simulator: Simulator,
    _directory: TempDir,
}

/// Whether Redis, NATS and quinn are measured too.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Rivals {
    All,
    None,
}

fn discord(shards: u32) -> Result<Options, Failure> {
    Ok(Options {
        guilds: u64::from(shards),
        recommended_shards: ShardTotal::new(shards)?,
        event_rate: EVENTS_PER_SECOND,
        max_concurrency: shards,
        // Enough for one start of all shards, and for a second one.
        session_start_total: 2 * shards,
        session_start_remaining: 2 * shards,
        ..Options::default()
    })
}

impl Peers {
    /// Starts this many nodes, and waits until all shards are ready.
    pub(super) async fn start(nodes: usize, shards: u32, rivals: Rivals) -> Result<Self, Failure> {
        let directory = TempDir::new()?;
        let authority = directory.path().join("ca");
        CertificateAuthority::create(&authority, UnixMillis::now())?;
        let simulator = Simulator::start(discord(shards)?).await?;
        let (redis, nats, bare) = match rivals {
            Rivals::All => (
                Server::redis(directory.path()).await?,
                Server::nats(directory.path()).await?,
                Some(bare::Place::new(harness::free_address())?),
            ),
            Rivals::None => (None, None, None),
        };
        let addresses = (0..2 * nodes).map(|_| harness::free_address()).collect::<Vec<_>>();
        let (http, quic) = addresses.split_at(nodes);
        let mut processes = Vec::new();
        for nth in 0..nodes {
            let name = format!("node-{}", nth + 1);
            let log = directory.path().join(format!("{name}.log"));
            let apolo = Place {
                data: directory.path().join(&name),
                name,
                authority: authority.clone(),
                discord: simulator.api_url(),
                http: http[nth],
                quic: quic[nth],
                peers: quic.to_vec(),
                shards,
            };
            let seat = Seat {
                part: if nth == 0 { Part::Answers } else { Part::Asks },
                apolo,
                redis: redis.as_ref().map(|server| server.address),
                nats: nats.as_ref().map(|server| server.address),
                bare: bare.clone(),
            };
            processes.push(Process::start("--peer", &seat, log)?);
        }
        let mut peers = Self { processes, redis, nats, simulator, _directory: directory };
        peers.all_answer().await?;
        let all = |truth: &_| established(truth) == shards as usize;
        let ready = timeout(READY_WITHIN, until(&peers.simulator, "all shards", all)).await;
        // If a process has ended, its error explains why the shards are not ready.
        peers.all_answer().await?;
        ready.map_err(|_| "the shards did not become ready")??;
        Ok(peers)
    }

    async fn all_answer(&mut self) -> Result<(), Failure> {
        for nth in 0..self.len() {
            self.ask(nth, Ask::Ready).await?;
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.processes.len()
    }

    pub(super) async fn ask(&mut self, nth: usize, ask: Ask) -> Result<Answer, Failure> {
        match self.processes[nth].ask(&ask).await? {
            Answer::Failed(why) => Err(format!("{ask:?} failed: {why}").into()),
            answer => Ok(answer),
        }
    }
}
