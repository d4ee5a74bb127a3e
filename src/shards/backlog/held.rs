//! Passes the interactions that no process can get to [`WaitingCommands`], and sends them to the next process.

use tokio::time::Instant;

use super::{
    Delivery, WaitingEvent,
    queue::ReaderId,
    shard::{Run, ShardBacklog},
};
use crate::held::{HeldCommands, Offer, WaitingCommand, WaitingCommands};
use apolo_base::model::{BotShard, Checkpoint, GuildId};
use apolo_discord::gateway::EventName;

impl ShardBacklog {
    /// Holds the interactions that are due, and sends the held ones. Call it several times a second.
    pub(super) fn hold_commands(
        &mut self,
        held: &HeldCommands,
        is_connected: impl Fn(BotShard) -> bool,
        now: Instant,
    ) {
        if self.run != Run::Running {
            return;
        }
        let total = self.total;
        let place = (self.shard, self.shards);
        let index_of = |guild: Option<GuildId>| BotShard::of_event(total, guild, place).index;
        let commands = self.commands.get_or_insert_with(|| WaitingCommands::new(held.clone(), now));
        for queue in self.queues.values_mut() {
            let since = queue.unserved_since(is_connected(queue.bot_shard()), now);
            if since.is_some_and(|since| now < since + commands.within()) {
                // Those after the first young one are not read.
                let mut is_due = true;
                // After a pause of this node, some are too old by now. They must still be counted.
                queue.offer(commands.followed_at(), |command| {
                    let offer = if is_due { commands.hold(command, now) } else { None };
                    is_due = offer.is_some();
                    offer
                });
            }
        }
        let queues = &self.queues;
        let claim_of = |guild| {
            let queue = &queues[&index_of(guild)];
            (queue.last_claim(), queue.has_begun() && is_connected(queue.bot_shard()))
        };
        for WaitingCommand { position, guild, raw, at } in commands.follow(claim_of, now) {
            queues[&index_of(guild)].tell_reader(Delivery::Held(WaitingEvent {
                position,
                name: EventName::new("INTERACTION_CREATE"),
                guild,
                raw,
                is_early: true,
                is_repeated: false,
                waited_ms: u32::try_from((now - at).as_millis()).unwrap_or(u32::MAX),
            }));
        }
    }

    /// Whether an arriving interaction gets a notice, because its user has a held one.
    pub(super) fn refuses(&self, raw: &str, at: Instant, now: Instant) -> bool {
        self.commands
            .as_ref()
            .is_some_and(|commands| commands.refuse_repeat(raw, at, now) == Offer::Taken)
    }

    /// The same for the interactions that wait for a process which is about to get events.
    pub(super) fn refuse_waiting(&mut self, now: Instant) {
        let Some(commands) = self.commands.as_ref().filter(|commands| !commands.is_empty()) else {
            return;
        };
        for queue in self.queues.values_mut() {
            queue.offer(now, |command| {
                Some(commands.refuse_repeat(&command.raw, command.at, now))
                    .filter(|offer| *offer == Offer::Taken)
            });
        }
    }

    /// The entry node has not written these interactions. Its process is ending or gone, so it gets no more events.
    pub(super) fn give_back(
        &mut self,
        (bot_shard, id): (BotShard, ReaderId),
        events: &[Checkpoint],
    ) {
        let Some(queue) = self.queue(bot_shard) else { return };
        if !queue.give_back(id, events) {
            return;
        }
        let claim = queue.last_claim();
        if let Some(commands) = &mut self.commands {
            events.iter().for_each(|position| commands.take_back(*position, claim));
        }
    }

    /// The bot shard of each held command. A move of the shard would lose them.
    pub(super) fn held_for(&self) -> Vec<BotShard> {
        let guilds = self.commands.iter().flat_map(WaitingCommands::guilds);
        guilds
            .map(|guild| BotShard::of_event(self.total, guild, (self.shard, self.shards)))
            .collect()
    }
}
