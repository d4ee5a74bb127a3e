//! Causes messages and commands at a simulator, evenly over its shards, and notes each one.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use apolo::{
    ShardTotal,
    model::{ShardId, UnixMillis},
    simulator::{RECORDS_MAX, Simulator, world::EventKind},
};
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use super::{bot::event_id, tally::Sent};

/// The other events are messages. Each command costs a request, so their number does not grow with the rate.
pub(super) const COMMANDS_PER_SECOND: u64 = 12;

/// The longest trouble for which the simulator can store all answers, with a minute to spare.
pub const SECONDS_MAX: u64 = RECORDS_MAX as u64 / COMMANDS_PER_SECOND - 60;

const TICKS_PER_SECOND: u64 = 50;

/// The load of both simulators.
#[derive(Default)]
pub(super) struct Load {
    pub(super) stop: CancellationToken,
    /// No events happen while this is set.
    pub(super) held: AtomicBool,
    behind_ms: AtomicU64,
}

impl Load {
    /// How late the last tick was.
    pub(super) fn behind(&self) -> Duration {
        Duration::from_millis(self.behind_ms.load(Ordering::Relaxed))
    }

    /// Causes `rate` events a second until it is stopped. A late tick is made up for.
    pub(super) async fn run(&self, simulator: &Simulator, shards: u32, rate: u64) -> Vec<Sent> {
        let total = ShardTotal::new(shards).expect("a row has shards");
        let guilds: Vec<_> =
            (0..shards).map(|shard| simulator.guild_ids(ShardId(shard), total)).collect();
        let kinds = [
            (EventKind::InteractionCreate, COMMANDS_PER_SECOND),
            (EventKind::MessageCreate, rate.saturating_sub(COMMANDS_PER_SECOND)),
        ];
        let mut ticks = interval(Duration::from_millis(1_000 / TICKS_PER_SECOND));
        let mut sent = Vec::new();
        let mut tick = 0;
        while let Some(due_at) = self.stop.run_until_cancelled(ticks.tick()).await {
            self.behind_ms.store(due_at.elapsed().as_millis() as u64, Ordering::Relaxed);
            if self.held.load(Ordering::Relaxed) {
                continue;
            }
            for (kind, rate) in kinds {
                let due = |tick: u64| (tick * rate / TICKS_PER_SECOND) as usize;
                for nth in due(tick)..due(tick + 1) {
                    let shard = nth % guilds.len();
                    let guild = guilds[shard][nth / guilds.len() % guilds[shard].len()];
                    let at = UnixMillis::now();
                    let event = simulator.happen(guild, kind).expect("the guilds never change");
                    let id = event_id(&event.data).expect("both kinds have an id");
                    sent.push(Sent {
                        id,
                        at,
                        shard,
                        is_command: kind == EventKind::InteractionCreate,
                    });
                }
            }
            tick += 1;
            // Otherwise a load that has fallen behind keeps the simulator and the bots from running.
            tokio::task::yield_now().await;
        }
        sent
    }
}
