//! Measures commits: a Raft group of apolo and a cluster of etcd, with three processes each, on the same disk and in
//! short turns.
//!
//! apolo's clients run in the leader's process, as they do in the product. etcd's clients use its JSON gateway, so each
//! write also costs etcd an HTTP request and the decoding of JSON. The members of apolo's group use QUIC with mutual
//! TLS, and those of etcd plain HTTP. Both wait for the disks of a quorum.

use std::time::Duration;

use apolo::Profile;
use tokio::runtime::Runtime;

use crate::{
    Failure,
    etcd::{self, Etcd},
    group::Group,
    member::{Answer, Ask, command_bytes},
    report::Report,
};

/// The length of a turn.
pub(crate) const TURN: Duration = Duration::from_millis(1_500);

/// The time before the first measurement with each number of clients. It is for opening connections and filling caches.
pub(crate) const WARM_UP: Duration = Duration::from_millis(300);

pub(crate) const WRITERS: [usize; 3] = [1, 64, 256];

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("commits of {} bytes, {rounds} rounds of {TURN:?} each", command_bytes());
    Runtime::new()?.block_on(async {
        let mut pair = Pair::start().await?;
        for writers in WRITERS {
            pair.compare(report, At::Leader, writers, rounds).await?;
        }
        pair.compare(report, At::Follower, 1, rounds).await
    })
}

/// Where the clients run.
#[derive(Clone, Copy, Debug)]
enum At {
    Leader,
    Follower,
}

struct Pair {
    apolo: Group,
    etcd: Option<Etcd>,
}

impl Pair {
    async fn start() -> Result<Self, Failure> {
        let apolo = Group::start(Profile::Lan).await?;
        let etcd = match etcd::version() {
            Ok(version) => {
                eprintln!("  {version}, through its JSON gateway over HTTP/1.1");
                Some(Etcd::start(&[]).await?)
            }
            Err(why) => {
                eprintln!("  etcd is left out: {why}");
                None
            }
        };
        Ok(Self { apolo, etcd })
    }

    async fn compare(
        &mut self,
        report: &mut Report,
        at: At,
        writers: usize,
        rounds: u32,
    ) -> Result<(), Failure> {
        let mut apolo = Turns::default();
        let mut etcd = Turns::default();
        self.apolo(at, writers, WARM_UP).await?;
        self.etcd(at, writers, WARM_UP).await?;
        for round in 0..rounds {
            // The second turn may find a busier disk, so the order changes each round.
            if round % 2 == 0 {
                apolo.add(&self.apolo(at, writers, TURN).await?);
            }
            if let Some(took) = self.etcd(at, writers, TURN).await? {
                etcd.add(&took);
            }
            if round % 2 == 1 {
                apolo.add(&self.apolo(at, writers, TURN).await?);
            }
        }
        let name = match (at, writers) {
            (At::Leader, 1) => "commits, 1 writer".to_owned(),
            (At::Leader, _) => format!("commits, {writers} writers"),
            (At::Follower, _) => "commits, 1 writer at a follower".to_owned(),
        };
        if !etcd.rates.is_empty() {
            let ratios = apolo.rates.iter().zip(&etcd.rates).map(|(apolo, etcd)| apolo / etcd);
            let ratios = ratios.collect();
            etcd.tell(report, &format!("{name}, etcd"));
            report.add(format!("{name}, rate of apolo to etcd"), "ratio", None, ratios);
        }
        apolo.tell(report, &format!("{name}, apolo"));
        Ok(())
    }

    async fn apolo(&mut self, at: At, writers: usize, span: Duration) -> Result<Vec<u32>, Failure> {
        let member = at.member(self.apolo.settled().await?);
        let for_ms = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        match self.apolo.ask(member, Ask::Write { writers, for_ms }).await? {
            Answer::Wrote { micros } => Ok(micros),
            other => Err(format!("a member answered {other:?}").into()),
        }
    }

    async fn etcd(
        &self,
        at: At,
        writers: usize,
        span: Duration,
    ) -> Result<Option<Vec<u32>>, Failure> {
        let Some(etcd) = &self.etcd else { return Ok(None) };
        let member = at.member(etcd.settled().await?);
        etcd.write(member, writers, command_bytes(), span).await.map(Some)
    }
}

impl At {
    const fn member(self, leader: usize) -> usize {
        match self {
            Self::Leader => leader,
            Self::Follower => (leader + 1) % 3,
        }
    }
}

/// The results of several turns.
#[derive(Default)]
pub(crate) struct Turns {
    pub(crate) rates: Vec<f64>,
    ms: Vec<f64>,
}

impl Turns {
    pub(crate) fn add(&mut self, micros: &[u32]) {
        self.rates.push(micros.len() as f64 / TURN.as_secs_f64());
        self.ms.extend(micros.iter().map(|micros| f64::from(*micros) / 1e3));
    }

    pub(crate) fn tell(self, report: &mut Report, name: &str) {
        report.add(format!("{name}, rate"), "1/s", None, self.rates);
        report.add(format!("{name}, latency"), "ms", None, self.ms);
    }
}
