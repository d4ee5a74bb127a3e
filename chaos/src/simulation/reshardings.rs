//! Plays an operator who changes the number of shards again and again, and aims faults at the pauses.

use std::time::Duration;

use apolo::{
    LogIndex, ShardTotal,
    api::{ReshardEnd, ReshardRequest},
    model::ShardSet,
    state::State,
};
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::checks::states::session_of;
use super::cluster::Cluster;
use super::faults::Fault;
use super::machine::Machine;
use super::plan::{any_span, millis};
use super::record;
use super::system::now;
use super::world::World;

/// The totals to choose from. The runs begin with three to six shards.
const TOTALS: std::ops::RangeInclusive<u32> = 1..=7;

/// The part of the pauses at which a fault is aimed. Otherwise few faults would meet one.
const DISTURBED_SHARE: f64 = 0.5;

/// The latest that such a fault comes. Most pauses have ended with their switch by then.
const DISTURBED_WITHIN: Duration = Duration::from_secs(1);

/// The part of the reshardings in which an old shard's connection dies, if the run has such faults.
const SILENCED_SHARE: f64 = 0.5;

#[derive(Debug, Default)]
pub(crate) struct Reshardings {
    /// The last set whose shards have all got a session.
    connected: ShardSet,
    asks_at: Duration,
    last_pause: Option<LogIndex>,
}

impl Reshardings {
    /// Asks for the next resharding if there is none. Returns the latest time for the next fault.
    pub(crate) fn act(&mut self, world: &World, cluster: &Cluster, state: &State) -> Duration {
        if now() >= self.asks_at && state.resharding().side.is_none() {
            self.asks_at = now() + millis(500, 3_000);
            cluster
                .machines
                .choose(&mut rand::rng())
                .inspect(|machine| begin(world, machine, state));
        }
        self.silence_an_old_shard(world, state);
        let Some(pause) = state.resharding().pause() else { return Duration::MAX };
        if self.last_pause.replace(pause) == Some(pause) || !rand::random_bool(DISTURBED_SHARE) {
            return Duration::MAX;
        }
        now() + any_span(Duration::from_millis(1), DISTURBED_WITHIN)
    }

    /// Lets a connection die as the comparison begins, for long enough to outlast it.
    fn silence_an_old_shard(&mut self, world: &World, state: &State) {
        let Some((new, _)) = state.resharding().pending() else { return };
        if self.connected == new.set || new.shards().values().any(|shard| shard.session().is_none())
        {
            return;
        }
        self.connected = new.set;
        if world.plan.faults.contains(&Fault::Silence)
            && rand::random_bool(SILENCED_SHARE)
            && let Some(session) =
                state.shards().values().filter_map(session_of).choose(&mut rand::rng())
        {
            let span = millis(10_000, 30_000);
            record::count(Fault::Silence.name());
            record::tell(&format!("{}: session {session}", Fault::Silence.name()));
            world.events.lock().allow_repeats(now() + span);
            world.discord.lock().silence_session(session, span);
        }
    }
}

fn begin(world: &World, machine: &Machine, state: &State) {
    let Some(node) = world.node(machine.number) else { return };
    let others = TOTALS.filter(|total| *total as usize != state.shards().len());
    let total = others.choose(&mut rand::rng()).and_then(|total| ShardTotal::new(total).ok());
    machine.spawn(async move {
        // A refusal is no failure.
        let request = ReshardRequest { total, ..ReshardRequest::default() };
        let _ = node.probe.resharder.request(request).await;
    });
}

/// Asks a machine's node to abort the resharding.
pub(crate) fn abort(world: &World, machine: &Machine) {
    let Some(node) = world.node(machine.number) else { return };
    machine.spawn(async move {
        let _ = node.probe.resharder.end(ReshardEnd::Abort).await;
    });
}
