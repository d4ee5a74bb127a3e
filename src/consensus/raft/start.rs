//! Configures Raft, starts it on the content of a store, and keeps its log short.

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Arc, Mutex, Weak},
};

use openraft::{
    Config, EmptyNode, Raft, SnapshotPolicy,
    async_runtime::watch::WatchReceiver as _,
    errors::{InitializeError, RaftError},
};
use tokio::sync::watch;

use super::{
    beat::Beat,
    elections::Elections,
    error::{FormError, RaftStartError},
    handle::RaftHandle,
    leadership::{Leadership, RaftFailure, observe},
    log::{RaftLog, Tail},
    machine::Machine,
    members::ClusterMembers,
    membership::ask_on,
    network::{PeerNetwork, RaftServer, serve},
    propose::ProposalPlaces,
    recover::forgotten,
    standing::LogStandings,
    types::Types,
};
use crate::state::State;
use crate::store::{Backend, Recovered};
use crate::transport::Transport;
use apolo_base::hooks::log_bytes;
use apolo_base::model::{NodeId, Profile, Unpoisoned as _};
use apolo_base::vital::vital;

/// How much is appended before a new snapshot is made, at least. The unit is that of [`RaftLog::appended`]. Each
/// snapshot writes out the whole state, and a restart has to apply everything after the last one: usually up to 16,384
/// of the shortest entries, or 128 of the longest.
const SNAPSHOT_BYTES: u64 = 16 * 1024 * 1024;

/// How much of the log is kept although a snapshot covers it. The unit is that of [`RaftLog::appended`]. A node that
/// was away only briefly gets these entries instead of the whole state. At 450 entries a second, this lasts for 9 s.
const KEPT_BYTES: u64 = 4 * 1024 * 1024;

/// The settings of a Raft node.
pub struct RaftOptions {
    /// The id of this node. It belongs to one data directory and is never used again.
    pub node: NodeId,
    /// Where the log is kept.
    pub store: Arc<dyn Backend>,
    /// The content of the store when it was opened.
    pub recovered: Recovered,
    /// The connection to the other members. Without a transport, the node has none.
    pub transport: Option<Transport>,
    /// Which timings to use.
    pub profile: Profile,
    /// Exchanges log positions with the peers through the transport.
    pub standings: Option<Arc<LogStandings>>,
}

impl fmt::Debug for RaftOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftOptions").field("node", &self.node).finish_non_exhaustive()
    }
}

impl RaftHandle {
    /// Starts Raft on the content of the store, and serves the other nodes.
    ///
    /// A sole voter starts an election immediately, because it can't disturb anyone. Another voter that has voted
    /// before waits for [`Profile::election`] before it votes or starts an election. A leader that
    /// still runs reaches it in that time.
    ///
    /// # Errors
    ///
    /// [`RaftStartError`].
    pub async fn start(options: RaftOptions) -> Result<Self, RaftStartError> {
        let RaftOptions { node, store, mut recovered, transport, profile, standings } = options;
        // 1. Restore the state and the log.
        let has_voted = recovered.vote.is_some();
        let machine = Machine::new(store.clone(), &mut recovered)?;
        let forgotten = Arc::new(forgotten(&recovered).map_err(io::Error::from)?);
        let log = RaftLog::new(store.clone(), recovered, node).map_err(io::Error::from)?;
        let appended = log.appended();
        let reading = log.reading();
        let kept = log.reading();
        let states = machine.states();
        let cluster = machine.cluster();
        let appends = log.appends.clone();
        // 2. Start openraft, and let the transport report this node's log position.
        let config = config(profile).map_err(|error| RaftStartError::Raft(error.to_string()))?;
        let network = PeerNetwork::new(transport.clone(), log.reading());
        let raft = Raft::new(node, Arc::new(config), network.clone(), log, machine)
            .await
            .map_err(|error| RaftStartError::Raft(error.to_string()))?;
        if let Some(standings) = standings {
            standings.bind(reading, raft.metrics(), states.clone());
        }
        let leadership = watch::Sender::new(Leadership::Following { leader: None });
        let members = watch::Sender::new(ClusterMembers::default());
        let failure = watch::Sender::new(None);
        let handle = Self {
            node,
            places: ProposalPlaces::default(),
            leader_clock: Arc::default(),
            network,
            states,
            cluster,
            leadership: leadership.subscribe(),
            members: members.subscribe(),
            failure: failure.subscribe(),
            pulse: store.pulse(),
            beat: Beat::new(),
            appends,
            log: kept.clone(),
            elections: Arc::new(Elections::new(profile, has_voted)),
            forgotten,
            raft,
        };
        // 3. Start the background tasks.
        let raft = handle.raft.clone();
        let states = handle.states.clone();
        let snapshots = bound_log(raft.clone(), appended, states, handle.failure.clone());
        tokio::spawn(vital("the task that triggers snapshots", snapshots));
        tokio::spawn(vital("the task that purges the log", bound_purged(raft, kept)));
        // This task ends with Raft's core, because it watches the core's metrics.
        let metrics = handle.raft.metrics();
        tokio::spawn(observe(metrics, store.failure(), leadership, members, failure));
        if transport.is_some() {
            tokio::spawn(vital("the check of this node's membership", ask_on(handle.clone())));
        }
        // 4. Serve the peers, and take part in elections.
        handle.take_part(transport).await?;
        Ok(handle)
    }

    async fn take_part(&self, transport: Option<Transport>) -> Result<(), RaftStartError> {
        let alone = self.is_sole_voter().await?;
        if let Some(transport) = transport {
            serve(&transport, RaftServer { raft: self.raft.clone(), handle: self.clone() });
            tokio::spawn(vital(
                "the task that starts elections",
                self.clone().take_part_in_elections(),
            ));
        }
        if alone {
            let campaigned = self.raft.trigger().elect(false).await;
            campaigned.map_err(|error| RaftStartError::Raft(error.to_string()))?;
        }
        Ok(())
    }

    /// Asks the core directly, because its metrics are still empty just after the start.
    async fn is_sole_voter(&self) -> Result<bool, RaftStartError> {
        let node = self.node;
        self.raft
            .with_raft_state(move |state| state.membership_state.effective().voter_ids().eq([node]))
            .await
            .map_err(|error| RaftStartError::Raft(error.to_string()))
    }

    /// Forms a new cluster with these voters. This may be called once for each cluster, and only if no peer can belong
    /// to one already.
    ///
    /// # Errors
    ///
    /// [`FormError::AlreadyFormed`] if the log is not empty.
    pub async fn form(&self, voters: impl IntoIterator<Item = NodeId>) -> Result<(), FormError> {
        let members: BTreeMap<_, _> =
            voters.into_iter().map(|voter| (voter, EmptyNode::default())).collect();
        match self.raft.initialize(members).await {
            Ok(()) => {
                self.until_durable().await.map_err(|error| FormError::Stopped(error.to_string()))
            }
            Err(RaftError::APIError(
                InitializeError::NotAllowed(_) | InitializeError::NotInMembers(_),
            )) => Err(FormError::AlreadyFormed),
            Err(error) => Err(FormError::Stopped(error.to_string())),
        }
    }

    /// Whether this node belongs to a cluster. If not, it may form or join one.
    ///
    /// # Errors
    ///
    /// [`FormError::Stopped`].
    pub async fn is_formed(&self) -> Result<bool, FormError> {
        self.raft.is_initialized().await.map_err(|fatal| FormError::Stopped(fatal.to_string()))
    }
}

/// Triggers a snapshot when so much was appended that a restart, or a peer that needs the whole log, would notice the
/// delay. At least as many bytes must be appended as the key-value data has. Otherwise a large state would be written
/// out every second.
async fn bound_log(
    raft: Raft<Types, Machine>,
    appended: watch::Sender<u64>,
    states: watch::Receiver<Arc<State>>,
    mut failure: watch::Receiver<Option<RaftFailure>>,
) {
    let mut seen = appended.subscribe();
    let is_much =
        |bytes: &u64| *bytes >= log_bytes(SNAPSHOT_BYTES).max(states.borrow().stored_bytes());
    loop {
        tokio::select! {
            _ = failure.wait_for(Option::is_some) => return,
            full = seen.wait_for(is_much) => if full.is_err() { return },
        }
        appended.send_replace(0);
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

/// Purges the entries that a snapshot covers, except for the last [`KEPT_BYTES`].
async fn bound_purged(raft: Raft<Types, Machine>, log: Weak<Mutex<Tail>>) {
    let mut metrics = raft.metrics();
    let mut covered = None;
    while metrics.changed().await.is_ok() {
        // Copied immediately, because openraft's core waits while its metrics are borrowed.
        let snapshot = metrics.borrow_watched().snapshot;
        if snapshot <= covered {
            continue;
        }
        let Some(at) = snapshot else { continue };
        covered = snapshot;
        let Some(log) = log.upgrade() else { return };
        let purgeable = {
            let log = log.lock().unpoisoned();
            log.purgeable(at.index, log_bytes(KEPT_BYTES) as usize)
        };
        if let Some(index) = purgeable
            && raft.trigger().purge_log(index).await.is_err()
        {
            return;
        }
    }
}

/// How long openraft waits for a vote, in milliseconds. That is a round trip and two commits of a slow disk.
pub(super) const VOTE_MS: u64 = 3_000;

/// How long a leader accepts writes after it sent the last request that a quorum has acknowledged, in milliseconds. An
/// acknowledgement may be two slow commits old when it arrives, and the next one takes a third.
const WRITES_MS: u64 = 4_000;

/// How long openraft waits for the answer to a heartbeat, in milliseconds.
const fn heartbeat_ms(profile: Profile) -> u64 {
    match profile {
        Profile::Lan => 300,
        Profile::Fast => 150,
        Profile::Wan => 600,
    }
}

/// The configuration for `profile`. Its time-outs fit slow machines; `elections` notices a dead leader much sooner.
pub(super) fn config(profile: Profile) -> Result<Config, openraft::ConfigError> {
    Config {
        cluster_name: "apolo".to_owned(),
        heartbeat_interval: heartbeat_ms(profile),
        election_timeout_min: VOTE_MS,
        election_timeout_max: WRITES_MS,
        enable_pre_vote: Some(true),
        enable_elect: false,
        // `elections` sends the heartbeats, together with the other packets of its beat.
        enable_tick: false,
        // A restarted leader must not continue without an election, because its state may lack committed entries.
        enable_leader_restore: Some(false),
        // Snapshots and purges depend on the number of bytes, and are triggered in `start`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: 6000,
        install_snapshot_timeout: 5000,
        // Short, because a request itself waits for an absent peer, and one that returns needs the log at once.
        backoff: Some("10ms 20ms ...50ms".to_owned()),
        ..Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_profile_is_one_that_raft_takes() {
        for profile in Profile::ALL {
            let config = config(profile).unwrap();

            assert!(config.heartbeat_interval * 2 < config.election_timeout_min, "{profile}");
        }
    }
}
