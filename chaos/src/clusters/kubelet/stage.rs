//! The pods with their controller and a simulated Discord, and ways to wait for their states.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use apolo::{http::StatusView, simulator::Simulator};
use harness::{http::view, nodes::last_lines};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::{KubeletOptions, api::Api, pod::Site, runner::Status, statefulset::StatefulSet};
use crate::clusters::{
    account::Account,
    cluster::{ClusterError, agree, discord, established, settle, summary},
};

/// The time limit of a step. The longest steps are a liveness probe that fails for 30 s with a grace period of 60 s,
/// and the restart of five pods one after another, each of which must be ready for 10 s.
const WITHIN: Duration = Duration::from_secs(150);

/// How often the controller checks the pods. A real one is notified of changes.
const SYNC_EVERY: Duration = Duration::from_millis(50);

/// How many seconds of events the simulator stores for a RESUME. When all pods restart, sessions wait longer than in
/// other scenarios. Discord keeps them for minutes.
const REPLAYED: Duration = Duration::from_secs(60);

pub(super) struct Stage {
    pub(super) set: StatefulSet,
    pub(super) simulator: Simulator,
    site: Arc<Site>,
    shards: usize,
    /// Deleted when the pods are no longer used.
    _directory: TempDir,
}

impl Stage {
    /// Starts everything. Returns when the cluster is healthy.
    pub(super) async fn start(options: &KubeletOptions) -> Result<Self, ClusterError> {
        let directory = TempDir::new()?;
        let simulator = discord(&options.cluster, REPLAYED).await?;
        let (manifest, program) = (options.manifest.clone(), &options.cluster.program);
        let mut site = Site::new(manifest, program, directory.path(), simulator.api_url())?;
        site.one_volume_for_two = options.one_volume_for_two;
        if options.scale_in_order {
            site.api_server = Some(Api::start(directory.path(), site.manifest.name()).await?);
        }
        let site = Arc::new(site);
        let mut stage = Self {
            set: StatefulSet::new(Arc::clone(&site)),
            simulator,
            site,
            shards: options.cluster.shards as usize,
            _directory: directory,
        };
        stage.ready("the first start").await?;
        Ok(stage)
    }

    /// Waits until the controller has nothing more to do, all nodes see each other and the same leader, all have a
    /// lease, and every shard is connected.
    pub(super) async fn well(&mut self, what: &str) -> Result<StatusView, ClusterError> {
        self.whole(what, StatefulSet::settled).await
    }

    /// Like [`Self::well`], but pods need not have been ready for as long as the controller requires.
    pub(super) async fn ready(&mut self, what: &str) -> Result<StatusView, ClusterError> {
        self.whole(what, StatefulSet::ready).await
    }

    async fn whole(
        &mut self,
        what: &str,
        pods: impl Fn(&StatefulSet) -> bool,
    ) -> Result<StatusView, ClusterError> {
        let began = Instant::now();
        let mut seen = "the pods are not settled".to_owned();
        while began.elapsed() < WITHIN {
            self.set.sync()?;
            if pods(&self.set) {
                let mut views = Vec::new();
                for address in self.addresses() {
                    views.extend(view(address).await);
                }
                let up = established(&self.simulator.truth());
                if up >= self.shards && agree(&views, self.set.wanted.replicas as usize) {
                    return Ok(views.swap_remove(0));
                }
                seen = format!("{up} shards up; {}", summary(&views));
            }
            sleep(SYNC_EVERY).await;
        }
        Err(self.late(what, seen))
    }

    /// Waits until a pod has reached a state.
    pub(super) async fn until(
        &mut self,
        what: &str,
        ordinal: u32,
        done: impl Fn(&Status) -> bool,
    ) -> Result<(), ClusterError> {
        let began = Instant::now();
        while began.elapsed() < WITHIN {
            self.set.sync()?;
            if done(&self.set.status(ordinal)) {
                return Ok(());
            }
            sleep(SYNC_EVERY).await;
        }
        Err(self.late(what, "it is not so".to_owned()))
    }

    /// Waits, while the controller continues to work.
    pub(super) async fn pass(&mut self, span: Duration) -> io::Result<()> {
        let began = Instant::now();
        while began.elapsed() < span {
            self.set.sync()?;
            sleep(SYNC_EVERY).await;
        }
        Ok(())
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        self.set.pods().map(|pod| pod.http).collect()
    }

    /// The ordinal of the leader's pod.
    pub(super) fn leader(&self, view: &StatusView) -> u32 {
        let leads = self.set.pods().find(|pod| Some(&pod.name) == view.leader.as_ref());
        leads.map_or(0, |pod| pod.ordinal)
    }

    pub(super) fn late(&self, what: &str, seen: String) -> ClusterError {
        ClusterError::Late {
            what: what.to_owned(),
            within: WITHIN,
            seen: format!("{seen}; {}", self.set.summary()),
            log: last_lines(&self.site.logs()),
        }
    }

    pub(super) async fn account(&self) -> Account {
        let living = self.addresses();
        settle(&self.simulator, self.shards, || self.site.lives(), &living).await
    }
}
