//! Starts and replaces processes that no node supervises, as an orchestrator would.

use std::time::Duration;

use tokio::time::sleep;

use super::process::{Habits, Process};
use crate::simulation::plan::millis;
use crate::simulation::system::now;
use crate::simulation::world::World;

/// How long a process is kept for its successor's READY. After a failed deploy, that waits until the process is stopped.
const DEPLOY_WITHIN: Duration = Duration::from_secs(15);

/// Starts a process after a pause, and then stops the earlier ones of its bot shard.
pub(crate) fn deploy(world: &'static World, shard: [u64; 2], start: Duration) {
    let earlier = world.living();
    let late = now() + DEPLOY_WITHIN;
    let new = Process::start(world, shard, None, Habits { start, ..world.plan.habits });
    world.outside.handle().spawn(async move {
        while new.count("READY") == 0 && now() < late {
            sleep(millis(100, 100)).await;
        }
        sleep(millis(3_000, 6_000)).await;
        earlier.iter().filter(|process| process.shard == shard).for_each(|process| process.kill());
    });
}
