//! Causes each trouble, and ends it.

use std::{io, sync::atomic::Ordering, time::Duration};

use apolo::{Format, simulator::Fault};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Trouble,
    bot::Bot,
    busy::keep_busy,
    delay::SlowLinks,
    stage::{Roles, Stage, VOLUME_BYTES, group_of},
};
use crate::{
    clusters::{
        cluster::{ClusterError, LOAD, WELL_WITHIN},
        firewall::Firewall,
    },
    powerloss::Faults,
};

const ALL_LINKS: [(usize, usize); 3] = [(0, 1), (0, 2), (1, 2)];

const SLOW_SYNC: Duration = Duration::from_millis(200);

const SIGNALS_APART: Duration = Duration::from_millis(100);

/// How long a new process of the bot takes until it connects. A small discord.js bot needs that on a small machine.
const BOT_STARTS_IN: Duration = Duration::from_secs(1);

/// Discord would refuse the direct bot's new process sooner after its first start.
const IDENTIFIES_APART: Duration = Duration::from_secs(5);

/// Figures that the bot can't see.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Observed {
    /// The time until all shards were connected: from the start, the kill, or Discord's return.
    pub(super) took: Duration,
    /// The connections that Discord refused, for each shard and minute.
    pub(super) attempts: Option<f64>,
    /// The data format before and after an upgrade.
    pub(super) formats: Option<(Format, Format)>,
    /// How far the load was behind its rate at the end.
    pub(super) load_behind: Duration,
}

impl Stage {
    /// Returns when the trouble is over. A killed node stays away.
    pub(super) async fn cause(&mut self, bot: &mut Bot) -> Result<Observed, ClusterError> {
        let Roles { leader, entry, follower } = self.roles;
        let lasts = self.trial.lasts;
        let all = [leader, entry, follower];
        let mut observed = Observed::default();
        match self.trial.trouble {
            Trouble::FollowerDisk => self.stall(&[follower]).await,
            Trouble::LeaderDisk => self.stall(&[leader]).await,
            Trouble::AllDisks => self.stall(&all).await,
            Trouble::SlowSyncsForm => {
                observed.took = self.formed_in;
                sleep(lasts).await;
            }
            Trouble::SlowSyncsKill => {
                self.delay_syncs(&all, Some(SLOW_SYNC));
                sleep(LOAD).await;
                self.cluster.nodes.kill(leader);
                sleep(lasts).await;
                self.delay_syncs(&all, None);
            }
            Trouble::RoundTrip80 => self.slow_links(80, 0.0).await?,
            Trouble::RoundTrip150 => self.slow_links(150, 0.0).await?,
            Trouble::Lossy => self.slow_links(200, 0.1).await?,
            Trouble::FollowerLink => self.cut(&[(entry, follower)]).await?,
            Trouble::LeaderLink => self.cut(&[(entry, leader)]).await?,
            Trouble::EntryAlone => self.cut(&[(entry, leader), (entry, follower)]).await?,
            Trouble::NoQuorum => self.cut(&ALL_LINKS).await?,
            Trouble::EntryDiscord => self.cut_from_discord(entry).await?,
            Trouble::FollowerDiscord => self.cut_from_discord(follower).await?,
            Trouble::EntryPause => {
                self.cluster.nodes.signal(entry, "STOP");
                self.direct.pause(lasts).await;
                self.cluster.nodes.signal(entry, "CONT");
            }
            Trouble::DiscordRefuses => observed = self.refuse().await?,
            Trouble::DiskFull => {
                // Less than is in use. A size of 0 would mean that the file system does not know its free space.
                self.volumes[entry].set_capacity_bytes(1 << 20);
                sleep(lasts).await;
                self.volumes[entry].set_capacity_bytes(VOLUME_BYTES);
            }
            Trouble::RestartAll => {
                self.restart(&[0, 1, 2]).await?;
                sleep(lasts).await;
            }
            Trouble::Upgrade => observed.formats = Some(self.upgrade().await?),
            Trouble::Deploy => self.deploy(bot).await,
            Trouble::KillFollower => observed.took = self.fail_over(follower).await?,
            Trouble::KillLeader => observed.took = self.fail_over(leader).await?,
            Trouble::Busy => {
                let _busy = keep_busy()?;
                sleep(lasts).await;
            }
        }
        Ok(observed)
    }

    async fn stall(&self, nodes: &[usize]) {
        self.delay_syncs(nodes, Some(self.trial.lasts));
        sleep(self.trial.lasts).await;
        self.delay_syncs(nodes, None);
    }

    fn delay_syncs(&self, nodes: &[usize], fsync_stall: Option<Duration>) {
        for nth in nodes {
            self.volumes[*nth].set_faults(Faults { fsync_stall, ..Faults::default() });
        }
    }

    async fn slow_links(&self, round_trip_ms: u64, loss: f64) -> io::Result<()> {
        let round_trip = Duration::from_millis(round_trip_ms);
        let _slow = SlowLinks::between(&self.ports(&ALL_LINKS), round_trip, loss).await?;
        sleep(self.trial.lasts).await;
        Ok(())
    }

    async fn cut(&self, links: &[(usize, usize)]) -> io::Result<()> {
        let _firewall = Firewall::drop_between(&self.ports(links))?;
        sleep(self.trial.lasts).await;
        Ok(())
    }

    /// The ports of both directions of each link.
    fn ports(&self, links: &[(usize, usize)]) -> Vec<(u16, u16)> {
        let ports = self.cluster.quic_ports();
        let links = links.iter().map(|&(one, other)| (ports[one], ports[other]));
        links.flat_map(|(one, other)| [(one, other), (other, one)]).collect()
    }

    async fn cut_from_discord(&self, nth: usize) -> io::Result<()> {
        let port = self.cluster.simulator.addr().port();
        let _firewall = Firewall::drop_connections(group_of(nth), port)?;
        sleep(self.trial.lasts).await;
        Ok(())
    }

    /// No events happen while Discord is down.
    async fn refuse(&self) -> Result<Observed, ClusterError> {
        let both = [&self.cluster.simulator, &self.direct_discord];
        self.load.held.store(true, Ordering::Relaxed);
        for discord in both {
            discord.inject(Fault::Down).map_err(io::Error::other)?;
        }
        sleep(self.trial.lasts).await;
        let refused = self.cluster.simulator.truth().faults.get("down").copied().unwrap_or(0);
        both.iter().for_each(|discord| discord.clear_faults());
        self.load.held.store(false, Ordering::Relaxed);
        let returned = Instant::now();
        self.cluster.connected("every shard is back", WELL_WITHIN).await?;
        let shard_minutes = self.cluster.shards as f64 * self.trial.lasts.as_secs_f64() / 60.0;
        let attempts = Some(refused as f64 / shard_minutes);
        Ok(Observed { took: returned.elapsed(), attempts, ..Observed::default() })
    }

    /// Stops these nodes, and starts them when all have ended.
    async fn restart(&mut self, nodes: &[usize]) -> Result<(), ClusterError> {
        for nth in nodes {
            self.cluster.nodes.signal(*nth, "TERM");
            sleep(SIGNALS_APART).await;
        }
        for nth in nodes {
            self.cluster.ended(*nth).await?;
        }
        let program = self.trial.apolo.clone();
        for nth in nodes {
            self.start_node(*nth, &program)?;
        }
        self.cluster.whole("the nodes are back", WELL_WITHIN).await.map(drop)
    }

    async fn upgrade(&mut self) -> Result<(Format, Format), ClusterError> {
        let before = self.in_newest_format().await?.format;
        for nth in 0..self.trial.trouble.nodes() {
            self.restart(&[nth]).await?;
            sleep(self.trial.lasts).await;
        }
        Ok((before, self.in_newest_format().await?.format))
    }

    /// Without apolo, the old process must stop first, or both would answer each command.
    async fn deploy(&mut self, bot: &mut Bot) {
        sleep(IDENTIFIES_APART).await;
        self.direct.stop_process();
        sleep(BOT_STARTS_IN).await;
        let _old = [self.direct.start_process(), bot.start_process()];
        sleep(self.trial.lasts.saturating_sub(BOT_STARTS_IN)).await;
    }

    /// Returns the time from the kill until the node's shards have resumed.
    async fn fail_over(&mut self, nth: usize) -> Result<Duration, ClusterError> {
        let killed = Instant::now();
        self.cluster.nodes.kill(nth);
        self.cluster.broken("its connections are gone").await?;
        self.cluster.connected("every shard is resumed", WELL_WITHIN).await?;
        let took = killed.elapsed();
        sleep_until(killed + self.trial.lasts).await;
        Ok(took)
    }
}
