//! Measures a leader's memory through many drains and restarts of the bot, which connects to that leader.

use apolo::simulator::Truth;
use tokio::{runtime::Runtime, try_join};

use crate::{
    Failure,
    cluster::{Cluster, NODES, established, until},
    quiet::{SHARDS, connect, start},
    report::Report,
    usage::anonymous,
};

/// How many drains there are, and how many restarts. They fill Raft's log for two snapshots.
const CYCLES: usize = 3_000;

/// How many cycles share a figure.
const PART: usize = 100;

const EVENTS_PER_SECOND: u32 = 20;

pub(crate) fn measure(report: &mut Report) -> Result<(), Failure> {
    eprintln!("{CYCLES} drains and restarts of the bot");
    Runtime::new()?.block_on(async {
        let cluster = start(NODES, EVENTS_PER_SECOND).await?;
        let home = cluster.gather().await?;
        let leader = cluster.leader().await.ok_or("no node leads")?;
        let mut bot = connect(&cluster, leader).await?;
        let mut samples = Vec::new();
        for cycle in 1..=CYCLES {
            let restart = async {
                bot.close().await?;
                connect(&cluster, leader).await
            };
            (bot, ()) = try_join!(restart, drain_to(&cluster, (home + cycle) % NODES))?;
            samples.push(anonymous(&cluster.process(leader))? / 1e6);
            if samples.len() == PART {
                let name = format!("up to {cycle} drains and restarts: resident without files");
                report.add(name, "MB", None, samples.split_off(0));
            }
        }
        if cluster.leader().await != Some(leader) {
            return Err("the leader has changed".into());
        }
        bot.close().await
    })
}

/// Drains the node that has all shards, and waits until they have resumed on `next`.
async fn drain_to(cluster: &Cluster, next: usize) -> Result<(), Failure> {
    let shards = SHARDS as usize;
    let connections = cluster.simulator.truth().connections.len() + shards;
    cluster.empty_all_but(next).await?;
    let have_moved =
        |truth: &Truth| truth.connections.len() >= connections && established(truth) == shards;
    until(&cluster.simulator, "all shards moved", have_moved).await.map(drop)
}
