//! Sends requests and broadcasts from all nodes, and checks how often their handlers run.

use std::collections::BTreeSet;

use apolo::{
    ShardId,
    ipc::{Call, Handlers, Ipc, IpcError, Receiver, Target},
};
use tokio::time::sleep;

use super::is_time_for_more;
use crate::simulation::checks::{Condition, check};
use crate::simulation::plan::millis;
use crate::simulation::record;
use crate::simulation::world::World;

const EVENT: &str = "note";

#[derive(Debug, Default)]
pub(crate) struct MessageLedger {
    sent: u64,
    ran: BTreeSet<(u64, Receiver)>,
    /// The sender was told that these have not run, so they never may.
    refused: BTreeSet<(u64, Receiver)>,
    /// These must run before the end.
    awaited: Vec<(u64, Receiver)>,
}

impl MessageLedger {
    /// Describes a broadcast that has not reached a shard.
    pub(crate) fn problem(&self) -> Option<String> {
        let (message, receiver) =
            self.awaited.iter().find(|delivery| !self.ran.contains(delivery))?;
        Some(format!("message {message} has not reached {receiver}"))
    }

    fn run(&mut self, message: u64, receiver: Receiver) {
        record::trace(&format!("message {message} runs for {receiver}"));
        let may_run =
            self.ran.insert((message, receiver)) && !self.refused.contains(&(message, receiver));
        check(Condition::MessagesRunOnce, may_run, || {
            format!("message {message} runs for {receiver} again, or after it was refused")
        });
    }

    fn answer(&mut self, message: u64, receiver: Receiver, answer: Result<&u64, &IpcError>) {
        let has_run = self.ran.contains(&(message, receiver));
        let is_true = match answer {
            Ok(echo) => has_run && *echo == message,
            Err(error) if error.may_have_run() => true,
            Err(_) => self.refused.insert((message, receiver)) && !has_run,
        };
        check(Condition::MessagesRunOnce, is_true, || {
            format!("{receiver} answers message {message} with {answer:?}; it has run: {has_run}")
        });
    }
}

pub(super) fn register(world: &'static World, handlers: &Handlers) {
    handlers.register(EVENT, false, move |call: Call, message: u64| async move {
        world.messages.lock().run(message, call.receiver);
        sleep(millis(0, 300)).await;
        Ok(message)
    });
}

pub(super) async fn run(world: &'static World, ipc: Ipc) {
    while is_time_for_more(world).await {
        let mut ledger = world.messages.lock();
        ledger.sent += 1;
        let message = ledger.sent;
        let ipc = ipc.clone();
        record::trace(&format!("message {message} is sent"));
        if world.plan.misses_no_broadcast {
            if ipc.broadcast(EVENT, &message).is_ok() {
                ledger.awaited.extend(shards(world.plan.shards).map(|shard| (message, shard)));
            }
        } else if rand::random_bool(0.25) {
            tokio::spawn(ask_all(world, ipc, message));
        } else {
            tokio::spawn(ask_one(world, ipc, message));
        }
    }
}

async fn ask_one(world: &World, ipc: Ipc, message: u64) {
    let shard = ShardId(rand::random_range(0..world.plan.shards));
    let answer = ipc.request(Target::Shard(shard), EVENT, &message).await;
    world.messages.lock().answer(message, Receiver::Shard(shard), answer.as_ref());
}

async fn ask_all(world: &World, ipc: Ipc, message: u64) {
    let Ok(all) = ipc.broadcast_request::<u64>(EVENT, &message).await else { return };
    // The sender can't know which of two totals its broadcast has met.
    let asked = (all.answers.len() + all.failed.len()).max(1) as u32;
    for receiver in shards(if world.plan.reshards { asked } else { world.plan.shards }) {
        let answer =
            all.answers.get(&receiver).map(Ok).or_else(|| all.failed.get(&receiver).map(Err));
        check(Condition::BroadcastsReachAll, answer.is_some(), || {
            format!("the answers to message {message} leave out {receiver}")
        });
        if let Some(answer) = answer {
            world.messages.lock().answer(message, receiver, answer);
        }
    }
}

fn shards(total: u32) -> impl Iterator<Item = Receiver> {
    (0..total).map(|shard| Receiver::Shard(ShardId(shard)))
}
