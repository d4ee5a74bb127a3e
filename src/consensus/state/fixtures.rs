//! States for tests.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

use super::resharding::{ReshardCommand, ReshardOptions};
use super::*;
use apolo_base::model::{
    ApplicationId, BootEpoch, Checkpoint, Sequence, Session, SessionId, SessionNumber, ShardHealth,
    ShardStatus, ShardTotal, UnixMillis,
};
use uuid::Uuid;

pub(super) const NODE: NodeId = NodeId(7);
pub(super) const OTHER: NodeId = NodeId(8);
pub(super) const THIRD: NodeId = NodeId(9);
pub(super) const SHARD: ShardId = ShardId(3);

/// A log whose commands are applied as soon as they are added.
#[derive(Default)]
pub(super) struct Log {
    pub(super) state: State,
    pub(super) index: u64,
}

impl Log {
    /// A cluster of two nodes. [`OTHER`] leads, and [`NODE`] owns all shards.
    pub(super) fn formed(shards: u32) -> Self {
        let mut log = Self::default();
        log.ok(Command::Form { cluster: cluster() });
        for node in [NODE, OTHER] {
            log.start(node, 1);
        }
        log.ok(Command::Lead { node: OTHER, term: 1 });
        log.ok(Command::FixClusterConfig(cluster_config(shards)));
        log.ok(Command::Assign(all_to(&log.state, NODE)));
        log
    }

    /// Two live shards and three side shards, all with a session.
    pub(super) fn with_side_set() -> Self {
        let mut log = Self::formed(2);
        log.ok(Command::RaiseFormat(Format(9)));
        log.ok(Command::Resharding(begin()));
        let moves =
            (0..3).map(|shard| ShardMove { shard: ShardId(shard).side(), from: None, to: OTHER });
        log.ok(Command::Assign(moves.collect()));
        for shard in log.state.all_shards().map(|(id, _)| id).collect::<Vec<_>>() {
            log.ok(Command::StartSession {
                shard,
                epoch: log.any_epoch(shard),
                session: session(1),
            });
        }
        log
    }

    pub(super) fn any_epoch(&self, shard: ShardId) -> Epoch {
        self.state.shard(shard).and_then(Shard::epoch).unwrap()
    }

    pub(super) fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        self.state.apply(LogIndex(self.index), command)
    }

    pub(super) fn ok(&mut self, command: Command) {
        let shown = format!("{command:?}");
        assert_eq!(self.apply(command), Outcome::Applied, "{shown}");
    }

    pub(super) fn start(&mut self, node: NodeId, boot: u64) {
        self.ok(Command::StartNode { node, name: "apolo-0".into(), boot: BootEpoch(boot) });
    }

    /// The values with which a command can declare `node` lost now.
    pub(super) fn life(&self, node: NodeId) -> NodeLoss {
        let NodeRecord { boot, losses, .. } = self.state.nodes()[&node];
        NodeLoss { node, boot, losses }
    }

    pub(super) fn lose(&mut self, node: NodeId) {
        let loss = self.life(node);
        self.ok(losing(loss, vec![]));
    }

    pub(super) fn hand_off(&mut self, shard: ShardId, to: NodeId) -> Outcome {
        let step = ShardMove { shard, from: Some(self.epoch(shard)), to };
        self.apply(Command::HandOff(vec![step]))
    }

    pub(super) fn release(&mut self, shard: ShardId) -> Outcome {
        let report = ShardReport::new(shard, self.epoch(shard));
        self.apply(Command::Release(vec![report]))
    }

    pub(super) fn owner(&self, shard: ShardId) -> Option<NodeId> {
        self.state.shards()[&shard].assignment().map(|assigned| assigned.node)
    }

    pub(super) fn epoch(&self, shard: ShardId) -> Epoch {
        self.state.shards()[&shard].epoch().expect("the shard is owned")
    }

    pub(super) fn limits(&mut self, max_concurrency: u32, remaining: u32) {
        let limits = IdentifyLimits {
            max_concurrency,
            total: 1_000,
            remaining,
            resets_at: UnixMillis(86_400_000),
        };
        self.ok(Command::ObserveGateway(gateway(limits)));
    }

    pub(super) fn grant(&mut self, shard: u32, purpose: IdentifyPurpose) -> Outcome {
        let shard = ShardId(shard);
        let epoch = self.epoch(shard);
        self.apply(Command::Grant { shard, epoch, purpose })
    }

    pub(super) fn start_session(&mut self, shard: ShardId, number: u64) -> Outcome {
        let epoch = self.epoch(shard);
        self.apply(Command::StartSession { shard, epoch, session: session(number) })
    }

    pub(super) fn report(&mut self, number: u64, sequence: u64) -> Outcome {
        let report = ShardReport::new(SHARD, self.epoch(SHARD))
            .at(SessionNumber(number), Sequence(sequence));
        self.apply(Command::Report(vec![report]))
    }

    pub(super) fn checkpoint(&self) -> (u64, u64) {
        let Checkpoint { session, sequence } = self.state.shards()[&SHARD].checkpoint();
        (session.0, sequence.0)
    }
}

pub(super) fn cluster() -> ClusterId {
    ClusterId(Uuid::from_u128(1))
}

pub(crate) fn cluster_config(shards: u32) -> ClusterConfig {
    let total = ShardTotal::new(shards).expect("a valid total");
    ClusterConfig { application: ApplicationId(42), total, intents: 1 }
}

pub(super) fn gateway(limits: IdentifyLimits) -> GatewayLimits {
    let recommended = ShardTotal::new(16).expect("a valid total");
    GatewayLimits { url: "wss://gateway.discord.gg".into(), recommended, limits }
}

pub(super) fn session(number: u64) -> Session {
    Session {
        number: SessionNumber(number),
        id: SessionId(format!("session-{number}")),
        resume_url: "wss://gateway-us-east1-b.discord.gg".into(),
    }
}

pub(super) fn all_to(state: &State, node: NodeId) -> Vec<ShardMove> {
    state
        .shards()
        .iter()
        .map(|(id, s)| ShardMove { shard: *id, from: s.epoch(), to: node })
        .collect()
}

pub(super) fn losing(loss: NodeLoss, moves: Vec<ShardMove>) -> Command {
    Command::LoseNode { loss, reports: vec![], moves }
}

pub(super) fn ready(guild_count: u32) -> ShardHealth {
    ShardHealth { status: ShardStatus::Ready, guild_count, ..ShardHealth::default() }
}

pub(super) fn begin() -> ReshardCommand {
    let options = ReshardOptions { pause_ms_max: 2_000, timeout_ms: 60_000, allows_repeats: false };
    let from = cluster_config(2);
    let to = cluster_config(3);
    ReshardCommand::Begin { from, to, options, at: UnixMillis(300) }
}

pub fn with_side_set() -> State {
    State { format: Format::MAX, ..Log::with_side_set().state }
}

/// Two shards, with this many identifies left.
pub fn with_limits(remaining: u32) -> State {
    let mut log = Log::formed(2);
    log.ok(Command::RaiseFormat(Format::MAX));
    log.limits(1, remaining);
    log.state
}
