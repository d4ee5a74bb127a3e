//! Sets up the nodes, the simulators and the bots of a trial, and measures it.

use std::{fs, io, os::unix::process::CommandExt as _, path::Path, sync::Arc, time::Duration};

use apolo::{
    ShardTotal,
    http::StatusView,
    model::UnixMillis,
    simulator::{self, Simulator},
};
use futures_util::future::join_all;
use harness::{http::post, nodes::name};
use tokio::time::{Instant, sleep};

use super::{
    Outcome, Trial, Trouble,
    bot::{Bot, Server},
    cause::Observed,
    load::Load,
    tally::{Sent, Tally},
    warnings::{Cause, watch},
};
use crate::{
    clusters::cluster::{Cluster, ClusterError, ClusterOptions, WELL_WITHIN},
    powerloss::{Faults, Volume, VolumeOptions},
};

/// Enough for the largest buffer on each of up to six shards.
const GUILDS: u64 = 360;

/// The events that Discord keeps for a RESUME of a large shard.
pub(super) const REPLAYED_MAX: usize = 3_500;

/// So much that no node warns of its free space. Only what is written takes memory.
pub(super) const VOLUME_BYTES: u64 = 8 << 30;

/// The slowest sync that the default settings must bear.
const SLOWEST_SYNC: Duration = Duration::from_millis(500);

/// A node's start takes dozens of syncs.
const FORMED_WITHIN: Duration = Duration::from_secs(120);

/// How long events flow before the trouble, and after it.
const BEFORE: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_secs(5);

/// Missing messages count as lost when none of them has arrived for this long.
const LOST_AFTER: Duration = Duration::from_secs(15);

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The positions of the nodes when the trouble begins. A single node has all roles.
#[derive(Clone, Copy, Default)]
pub(super) struct Roles {
    pub(super) leader: usize,
    pub(super) entry: usize,
    pub(super) follower: usize,
}

pub(super) struct Stage {
    pub(super) trial: Trial,
    pub(super) cluster: Cluster,
    /// Dropped after the nodes.
    pub(super) volumes: Vec<Volume>,
    /// The direct bot has its own Discord, so that its sessions and answers are not mistaken for the cluster's.
    pub(super) direct_discord: Arc<Simulator>,
    pub(super) direct: Bot,
    pub(super) load: Arc<Load>,
    pub(super) roles: Roles,
    pub(super) formed_in: Duration,
}

impl Stage {
    /// Starts everything but the nodes and their bot.
    pub(super) async fn prepare(trial: Trial) -> Result<Self, ClusterError> {
        let nodes = trial.trouble.nodes();
        let shards = trial.trouble.shards();
        let mut discord = simulator::Options {
            guilds: GUILDS,
            tiny_guilds: true,
            recommended_shards: ShardTotal::new(shards).expect("a row has shards"),
            event_rate: 0.0,
            ..simulator::Options::default()
        };
        if trial.trouble == Trouble::NoQuorum {
            discord.session_timeout = discord.session_timeout.min(trial.lasts / 2);
        }
        let program = trial.apolo.clone();
        let options = ClusterOptions { program, nodes, shards, guilds: GUILDS, event_rate: 0.0 };
        let mut cluster = Cluster::prepare_on(&options, Simulator::start(discord.clone()).await?)?;
        let mut volumes = Vec::new();
        for nth in (0..nodes).filter(|_| trial.trouble.needs_volumes()) {
            let volume = Volume::mount(VolumeOptions {
                capacity_bytes: VOLUME_BYTES,
                ..VolumeOptions::default()
            })?;
            let fsync_stall = (trial.trouble == Trouble::SlowSyncsForm).then_some(SLOWEST_SYNC);
            volume.set_faults(Faults { fsync_stall, ..Faults::default() });
            cluster.nodes.data_dirs[nth] = volume.path().join("data");
            volumes.push(volume);
        }
        let direct_discord = Arc::new(Simulator::start(discord).await?);
        let direct =
            Bot::start(vec![Server { gateway: direct_discord.addr(), probe: None }], shards);
        let (load, roles, formed_in) = Default::default();
        Ok(Self { trial, cluster, volumes, direct_discord, direct, load, roles, formed_in })
    }

    pub(super) async fn measure(&mut self) -> Result<Outcome, ClusterError> {
        // 1. Events flow through a healthy cluster.
        let Trial { trouble, rate, lasts, .. } = self.trial;
        self.form().await?;
        let mut bot = self.connect_bot().await?;
        let [sent, sent_direct] = [&self.cluster.simulator, &self.direct_discord].map(|discord| {
            let load = Arc::clone(&self.load);
            let discord = Arc::clone(discord);
            tokio::spawn(async move { load.run(&discord, trouble.shards(), rate).await })
        });
        sleep(BEFORE).await;

        // 2. The trouble comes and goes.
        let names: Vec<_> = (0..trouble.nodes()).map(name).collect();
        let cause = Cause::of(trouble, self.roles, &names);
        let stop = self.load.stop.clone();
        let nodes = names.iter().zip(self.cluster.nodes.http_addresses());
        let watched = nodes.map(|(name, address)| watch(name, address, cause.as_ref(), &stop));
        let began = UnixMillis::now();
        let (said, observed) = tokio::join!(join_all(watched), async {
            let observed = self.cause(&mut bot).await;
            sleep(AFTER).await;
            stop.cancel();
            observed
        });
        let observed = Observed { load_behind: self.load.behind(), ..observed? };

        // 3. The last events arrive.
        let (sent, sent_direct) = tokio::try_join!(sent, sent_direct).map_err(io::Error::other)?;
        let (bot, direct) = tokio::join!(
            settle(&bot, &sent, &self.cluster.simulator, began),
            settle(&self.direct, &sent_direct, &self.direct_discord, began),
        );
        let living = self.cluster.nodes.running().filter(|_| cause.is_some());
        let named_after = living.map(|nth| said[nth].named_after).collect();
        let exit = |nth| {
            let status = self.cluster.nodes.take_exit(nth)?;
            Some(format!("{} exited ({status}): {}", name(nth), self.cluster.last_line(nth)))
        };
        let exits = (0..trouble.nodes()).filter_map(exit).collect();
        let leader = &names[self.roles.leader];
        let entry = &names[self.roles.entry];
        let mut warnings = vec![format!(
            "began at {}: {leader} leads, {entry} is the entry node",
            time_of_day(began)
        )];
        warnings.extend(said.into_iter().flat_map(|node| node.texts));
        Ok(Outcome { trouble, rate, lasts, warnings, bot, direct, observed, named_after, exits })
    }

    /// Starts the nodes, and gives each the same number of shards.
    async fn form(&mut self) -> Result<(), ClusterError> {
        let began = Instant::now();
        let count = self.trial.trouble.nodes();
        let program = self.trial.older.as_ref().unwrap_or(&self.trial.apolo).clone();
        for nth in 0..count {
            self.start_node(nth, &program)?;
        }
        self.cluster.connected("the cluster forms", FORMED_WITHIN).await?;
        self.formed_in = began.elapsed();
        loop {
            let view = self.in_newest_format().await?;
            let each = view.shards.len() / count;
            let Some(poor) = view.nodes.iter().find(|node| node.shards < each) else {
                let leader = view.leader.and_then(|name| self.cluster.nodes.index_of(&name));
                let leader = leader.expect("a whole cluster has a leader");
                self.roles =
                    Roles { leader, entry: (leader + 1) % count, follower: (leader + 2) % count };
                return Ok(());
            };
            if began.elapsed() > self.formed_in + WELL_WITHIN {
                return Err(self.cluster.late(
                    "shards are spread",
                    WELL_WITHIN,
                    format!("{} has too few", poor.name),
                ));
            }
            // Balancing would wait for 30 s.
            let rich = view.nodes.iter().find(|node| node.shards > each).map(|node| &node.name);
            if let Some(row) = view.shards.iter().find(|row| row.node.as_ref() == rich) {
                let path = format!("/api/v1/move/{}/{}", row.shard.0, poor.name);
                post(self.cluster.nodes.addresses[0].http, &path).await;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    pub(super) fn start_node(&mut self, nth: usize, program: &Path) -> io::Result<()> {
        program.clone_into(&mut self.cluster.nodes.program);
        let mut command = self.cluster.nodes.node_command(nth);
        command.envs(std::env::var_os("APOLO_LOG").map(|level| ("APOLO_LOG", level)));
        // The bot must get every event, also after the loss of its entry node.
        command.env("APOLO_REPEATS", "on");
        // A FUSE volume admits only the group that has mounted it.
        if self.volumes.is_empty() {
            command.gid(group_of(nth));
        }
        self.cluster.nodes.spawn(nth, command)
    }

    /// Waits until the cluster is whole, and writes the newest data format that its nodes read.
    pub(super) async fn in_newest_format(&self) -> Result<StatusView, ClusterError> {
        let began = Instant::now();
        loop {
            let view = self.cluster.whole("all nodes are there", WELL_WITHIN).await?;
            let read = view.nodes.iter().filter_map(|node| node.said.as_ref()?.format_max);
            if read.max().is_none_or(|newest| newest == view.format) {
                return Ok(view);
            }
            if began.elapsed() > WELL_WITHIN {
                return Err(self.cluster.late(
                    "the newest format",
                    WELL_WITHIN,
                    view.format.to_string(),
                ));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Starts a bot with one bot shard at the entry node, and waits until both bots have their guilds.
    async fn connect_bot(&self) -> Result<Bot, ClusterError> {
        let nodes = self.cluster.nodes.addresses.iter();
        let mut servers: Vec<_> =
            nodes.map(|node| Server { gateway: node.gateway, probe: Some(node.http) }).collect();
        servers.rotate_left(self.roles.entry);
        let bot = Bot::start(servers, 1);
        let loaded = || [&bot, &self.direct].iter().all(|bot| bot.arrivals().guilds >= GUILDS);
        self.cluster.until("the bots have their guilds", WELL_WITHIN, |_| loaded()).await?;
        Ok(bot)
    }

    pub(super) fn copy_logs(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        for nth in 0..self.cluster.nodes.count() {
            fs::write(
                directory.join(name(nth)).with_extension("log"),
                self.cluster.nodes.log(nth),
            )?;
        }
        Ok(())
    }
}

/// Waits for the missing messages, and counts. Late commands are dropped by design, so it does not wait for them.
async fn settle(bot: &Bot, sent: &[Sent], discord: &Simulator, began: UnixMillis) -> Tally {
    let mut missing: Vec<_> = sent.iter().filter(|event| !event.is_command).collect();
    let mut progress = Instant::now();
    while !missing.is_empty() && progress.elapsed() < LOST_AFTER {
        let before = missing.len();
        missing.retain(|event| bot.arrivals().of(event).is_none());
        if missing.len() < before {
            progress = Instant::now();
        }
        // After the last round, this is the time for the last answers.
        sleep(LOOK_EVERY * 2).await;
    }
    Tally::new(sent, &bot.arrivals(), &discord.truth(), began)
}

/// The Unix group of a node's process, by which the firewall knows its connections.
pub(super) const fn group_of(nth: usize) -> u32 {
    60_001 + nth as u32
}

/// The time in UTC, as in the nodes' logs.
fn time_of_day(UnixMillis(ms): UnixMillis) -> String {
    format!(
        "{:02}:{:02}:{:02}.{:03}",
        ms / 3_600_000 % 24,
        ms / 60_000 % 60,
        ms / 1_000 % 60,
        ms % 1_000
    )
}
