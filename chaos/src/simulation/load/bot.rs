//! A bot in Rust, whose handlers take some time and check what they get.

use std::{collections::BTreeMap, time::Duration};

use apolo::{Bot, Context, Epoch, Event, GuildId, HandlerResult};
use serde_json::Value;
use tokio::time::sleep;

use crate::simulation::checks::{Condition, check, events::Reader};
use crate::simulation::plan::any_span;
use crate::simulation::world::{Shared, World};

/// The part of the handlers that wait.
const SLOW_SHARE: f64 = 0.3;

/// The longest handler. If a guild's handlers lag seconds behind, even an orderly stop repeats events.
const HANDLER_MAX: Duration = Duration::from_millis(600);

pub(super) struct CheckingBot {
    world: &'static World,
    reader: Reader,
    wants_guilds: bool,
    /// The last event of each guild in each epoch.
    last: Shared<BTreeMap<(GuildId, Epoch), u64>>,
}

impl CheckingBot {
    pub(super) fn new(world: &'static World, machine: usize, wants_guilds: bool) -> Self {
        let reader = Reader::Node(machine);
        world.events.lock().caches.remove(&reader);
        Self { world, reader, wants_guilds, last: Shared::default() }
    }

    fn apply(&self, event: &Event) -> Option<(GuildId, u64, bool)> {
        let payload: Value = serde_json::from_str(event.raw()).ok()?;
        self.world.events.lock().apply(self.reader, event.name(), &payload["d"])
    }
}

impl Bot for CheckingBot {
    async fn event(&self, context: Context, event: Event) -> HandlerResult {
        let shard = context.shard();
        self.world.owners.lock().act(shard, Some(context.epoch()), "delivers an event");
        let Some((guild, number, _)) = self.apply(&event) else { return Ok(()) };

        if self.world.events.lock().deliver(number, self.reader) {
            check(Condition::RepeatsAreMarked, context.redelivered(), || {
                format!("{:?} gets event {number} again", self.reader)
            });
        }
        let before = self.last.lock().insert((guild, context.epoch()), number);
        let is_next = context.redelivered() || before < Some(number);
        check(Condition::GuildOrder, is_next && context.shard_for_guild(guild) == shard, || {
            format!("shard {shard} gets event {number} of guild {guild} after {before:?}")
        });

        if rand::random_bool(SLOW_SHARE) {
            sleep(any_span(Duration::from_millis(5), HANDLER_MAX)).await;
        }
        self.world.events.lock().finish(number);
        Ok(())
    }

    fn typed(&self) -> bool {
        false
    }

    fn wants_guilds(&self) -> bool {
        self.wants_guilds
    }

    async fn guild(&self, _: Context, guild: Event) -> HandlerResult {
        self.apply(&guild);
        Ok(())
    }
}
