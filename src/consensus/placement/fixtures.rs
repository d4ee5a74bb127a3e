//! A state with nodes and shards, for tests.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

use super::*;
use crate::state::{ClusterConfig, Command, NodeLoss, Outcome, ShardReport};
use apolo_base::model::{
    ApplicationId, BootEpoch, ClusterId, LogIndex, Session, SessionId, SessionNumber, ShardHealth,
    ShardId, ShardStatus, ShardTotal, UnixMillis,
};
use uuid::Uuid;

/// A cluster's state, and the index of its last log entry.
#[derive(Debug)]
pub struct World {
    pub state: State,
    pub(super) index: u64,
}

impl World {
    /// Creates nodes with ids from 1, and shards without an owner.
    pub(super) fn new(nodes: u64, shards: u32) -> Self {
        let total = ShardTotal::new(shards).unwrap();
        let mut world = Self { state: State::default(), index: 0 };
        world.ok(Command::Form { cluster: ClusterId(Uuid::from_u128(1)) });
        for node in 1..=nodes {
            world.start(node);
        }
        world.ok(Command::FixClusterConfig(ClusterConfig {
            application: ApplicationId(1),
            total,
            intents: 0,
        }));
        world.ok(Command::Lead { node: NodeId(1), term: 1 });
        world
    }

    /// Creates a cluster whose shards are evenly distributed.
    pub fn spread(nodes: u64, shards: u32) -> Self {
        let mut world = Self::new(nodes, shards);
        world.assign();
        world
    }

    pub(super) fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        self.state.apply(LogIndex(self.index), command)
    }

    pub(super) fn ok(&mut self, command: Command) {
        assert_eq!(self.apply(command), Outcome::Applied);
    }

    pub(super) fn start(&mut self, node: u64) {
        let name = format!("apolo-{node}");
        self.ok(Command::StartNode { node: NodeId(node), name, boot: BootEpoch(1) });
    }

    pub(super) fn drain(&mut self, node: u64) {
        self.ok(Command::DrainNode { node: NodeId(node), wanted: true });
    }

    pub(super) fn stop(&mut self, node: u64) {
        self.ok(Command::StopNode { node: NodeId(node), boot: BootEpoch(1) });
    }

    pub(super) fn lose(&mut self, node: u64, moves: Vec<ShardMove>) {
        let node = NodeId(node);
        let losses = self.state.nodes()[&node].losses;
        let loss = NodeLoss { node, boot: BootEpoch(1), losses };
        self.ok(Command::LoseNode { loss, reports: vec![], moves });
    }

    /// Gives an owner to every shard that has none.
    pub(super) fn assign(&mut self) {
        loop {
            let moves = assign(&self.state);
            if moves.is_empty() {
                return;
            }
            self.ok(Command::Assign(moves));
        }
    }

    /// Gives shard 0 to the first node in `owners`, shard 1 to the second, and so on.
    pub(super) fn give(&mut self, owners: &[u64]) {
        let moves = (0..).zip(owners).map(|(shard, node)| ShardMove {
            shard: ShardId(shard),
            from: None,
            to: NodeId(*node),
        });
        self.ok(Command::Assign(moves.collect()));
    }

    pub fn report(&mut self, shard: u32, status: ShardStatus, guild_count: u32) {
        let shard = ShardId(shard);
        let Some(epoch) = self.state.shards()[&shard].epoch() else { return };
        let ready_at = Some(UnixMillis(1));
        let health = Some(ShardHealth { status, guild_count, ready_at, ..ShardHealth::default() });
        self.ok(Command::Report(vec![ShardReport { health, ..ShardReport::new(shard, epoch) }]));
    }

    /// Gives every shard that has an owner a session.
    pub(super) fn identify(&mut self) {
        let owned =
            self.state.shards().iter().filter_map(|(id, shard)| Some((*id, shard.epoch()?)));
        for (shard, epoch) in owned.collect::<Vec<_>>() {
            let session = Session {
                number: SessionNumber(1),
                id: SessionId(format!("session-{shard}")),
                resume_url: "wss://gateway.discord.gg".to_owned(),
            };
            self.ok(Command::StartSession { shard, epoch, session });
        }
    }

    /// Reports every shard as ready, with the number of guilds that `guilds` returns.
    pub(super) fn ready(&mut self, guilds: impl Fn(u32) -> u32) {
        for shard in self.state.shards().keys().copied().collect::<Vec<_>>() {
            self.report(shard.0, ShardStatus::Ready, guilds(shard.0));
        }
    }

    /// Commits handoffs, and lets the old owners release the shards.
    pub(super) fn hand_off(&mut self, moves: &[ShardMove]) {
        self.ok(Command::HandOff(moves.to_vec()));
        let reports = moves.iter().filter_map(|step| {
            let shard = &self.state.shards()[&step.shard];
            shard.epoch().map(|epoch| {
                // The next owner resumes the shard, so its health does not change.
                let health = Some(shard.health());
                ShardReport { health, ..ShardReport::new(step.shard, epoch) }
            })
        });
        let reports: Vec<_> = reports.collect();
        let healths: Vec<_> = reports.iter().map(|report| (report.shard, report.health)).collect();
        self.ok(Command::Release(reports));
        let resumed = healths.into_iter().filter_map(|(shard, health)| {
            let epoch = self.state.shards()[&shard].epoch()?;
            Some(ShardReport { health, ..ShardReport::new(shard, epoch) })
        });
        let resumed = resumed.collect();
        self.ok(Command::Report(resumed));
    }

    /// Plans and carries out handoffs until no more are planned, and returns their number.
    pub(super) fn settle(&mut self) -> usize {
        let mut done = 0;
        for _ in 0..self.state.shards().len() + 8 {
            let moves = handoffs(&self.state, &calm());
            if moves.is_empty() {
                return done;
            }
            done += moves.len();
            self.hand_off(&moves);
        }
        panic!("the plans do not end");
    }

    pub(super) fn owned(&self, node: u64) -> usize {
        self.state.owned_by(NodeId(node)).count()
    }

    /// The difference between the most and the fewest shards of the nodes that accept shards.
    pub(super) fn unevenness(&self) -> usize {
        let takers = nodes(&self.state, NodeRecord::takes_shards);
        let counts = || takers.iter().map(|node| self.state.owned_by(*node).count());
        counts().max().unwrap_or(0) - counts().min().unwrap_or(0)
    }
}

/// No shard has a problem, and nothing was moved for a long time.
pub(super) fn calm() -> LeaderObservations {
    LeaderObservations { since_handoffs: COOL_DOWN, ..LeaderObservations::default() }
}
