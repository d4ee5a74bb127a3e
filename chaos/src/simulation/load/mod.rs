//! What the bot does: it handles events in its nodes (`bot`) or in processes (`process`), and uses keys, jobs,
//! messages and members. The last four run in each node, and die with it.

mod bot;
pub(crate) mod fleet;
mod held_file;
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod library;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod process;
pub(crate) mod second_client;

use std::sync::Arc;

use apolo::{
    Node,
    config::Config,
    consumer::{Consumers, GROUP_DEFAULT, Group},
    node::{Options, simulated::erased},
};
use tokio::time::sleep;

use crate::simulation::plan::{BotKind, Load, millis};
use crate::simulation::world::{Phase, World};

/// The bot and the handlers of a node.
pub(crate) fn node_options(world: &'static World, machine: usize, config: Config) -> Options {
    let mut options = match world.plan.bot {
        BotKind::Rust { wants_guilds } => {
            Options::new(config, erased(bot::CheckingBot::new(world, machine, wants_guilds)))
        }
        BotKind::Processes { .. } | BotKind::Supervised(_) => {
            let consumers = Consumers::new(Group::new(GROUP_DEFAULT).into_iter().collect());
            Options {
                consumers: Some(consumers.clone()),
                ..Options::new(config, Arc::new(consumers))
            }
        }
    };
    messages::register(world, &options.handlers);
    if world.plan.loads.contains(&Load::Jobs) {
        jobs::register(&mut options.workers);
    }
    options
}

/// Starts the loads of a node.
pub(crate) fn begin(world: &'static World, machine: usize, node: &Node) {
    for load in &world.plan.loads {
        match load {
            Load::Keys => tokio::spawn(keys::run(world, machine, node.kv().clone())),
            Load::Jobs => tokio::spawn(jobs::run(world, node.jobs().clone())),
            Load::Members => tokio::spawn(members::run(world, machine)),
            Load::Messages => tokio::spawn(messages::run(world, node.ipc().clone())),
        };
    }
}

/// Waits a moment. Returns whether more work may be begun.
async fn is_time_for_more(world: &World) -> bool {
    sleep(millis(50, 1_500)).await;
    world.phase() < Phase::Settling
}
