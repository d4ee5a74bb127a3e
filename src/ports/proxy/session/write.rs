//! Passes events through a session's parts to its socket, and the answers to pings back.

use tokio::time::Instant;

use super::{
    BotSession,
    knowledge::{Effect, PreparedEvent},
    progress::WrittenEvent,
    subscriptions::ShardEvent,
};
use crate::proxy::supervised::{SharedUpdate, UpdateContent};
use crate::relay::CommandTarget;
use apolo_base::model::{BotShard, ShardId};
use apolo_discord::gateway::Interactions;
use apolo_shards::backlog::{DropReason, WaitingEvent};
use apolo_shards::bot::Event;
use apolo_shards::held::with_interaction;

impl BotSession<'_, '_> {
    /// Writes as much as the process has room for: interactions first, then guilds, then the other events.
    pub(super) fn write_waiting(&mut self) {
        let gets_events = self.life.gets_events() && !self.is_pausing();
        while self.progress.has_room() && !self.needs_new_ready {
            if gets_events && let Some(event) = self.subscriptions.next_early_event() {
                self.write_event(event);
            } else if (self.loads.has_guilds() || self.progress.has_unread_guilds())
                && !self.progress.has_room_for_guilds()
            {
                break;
            } else if self.write_guild() {
                continue;
            } else if gets_events && let Some(update) = self.next_from_before_login() {
                self.write_from_before_login(update);
            } else if gets_events
                && self.has_passed_old_lists()
                && let Some(event) = self.subscriptions.next_event()
            {
                self.write_event(event);
            } else {
                break;
            }
        }
    }

    /// Whether the events wait no longer, and no old list of members can come after them.
    fn has_passed_old_lists(&self) -> bool {
        !self.subscriptions.events_wait && self.members.old_lists.end()
    }

    /// Sends a ping if something was written since the last one, or if one is due.
    pub(super) fn ping(&mut self) {
        if let Some(ping) = self.progress.ping(true, Instant::now()) {
            self.connection.socket.ping(ping);
        }
    }

    /// Asks whether the process goes on after the events that it has read.
    pub(super) fn probe(&mut self) {
        if let Some(ping) = self.progress.probe(Instant::now()) {
            self.connection.socket.ping(ping);
        }
    }

    /// Takes the answer to a ping.
    pub(super) fn pong(&mut self, payload: &[u8]) {
        self.connection.socket.answers.ponged();
        self.subscriptions.handle(self.progress.pong(payload, Instant::now()));
        self.settle_read();
    }

    /// An event usually counts as handled a second after it was read. That is too slow for a shard that stops or pauses,
    /// and for a successor that waits behind lent events. In those cases, this acknowledges an event as soon as the
    /// process has answered a probe after it.
    pub(super) fn settle_read(&mut self) {
        let is_assisting = self.life.is_assisting();
        self.needs_acknowledgement = is_assisting || self.subscriptions.any_needs_acknowledgement();
        if self.needs_acknowledgement {
            let read = self.progress.remove_outlived_if(|event| {
                is_assisting || self.subscriptions.needs_acknowledgement(event.shard)
            });
            self.subscriptions.handle(read);
            self.acknowledge_progress();
            self.probe();
        }
    }

    pub(super) fn acknowledge_progress(&mut self) {
        self.subscriptions.acknowledge_progress(self.progress.read_at(), Instant::now());
    }

    /// Writes a payload that can't be sent again.
    pub(super) fn write_own(&mut self, name: &str, data: &str) {
        self.progress.own(name, data, Instant::now()).send(&mut self.connection.socket);
    }

    /// Passes a shard's update on to the extra clients of the process's start.
    pub(super) fn share(&self, shard: ShardId, content: impl Fn() -> UpdateContent) {
        let source = self.claim.process.bot_shard;
        let shards = self.shards;
        if let Some(client) = &self.connection.client {
            let update = SharedUpdate { source, shard, shards, content: content() };
            self.gateway.supervised.share(&client.role, &update);
        }
    }

    pub(super) fn apply(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Write { name, data } => self.write_own(name, &data),
                Effect::LeaveCall(guild) => self.leave_stray_call(guild),
                Effect::JoinCall(guild, frame) => {
                    self.commands.send(CommandTarget::Call(guild), frame)
                }
                Effect::EndSession => self.needs_new_ready = true,
            }
        }
    }

    /// Writes a change that the process has missed, because its failed successor has handled it. The change can't be sent
    /// again, so the process needs its guilds anew if the session is interrupted.
    pub(super) fn write_missed(&mut self, shard: ShardId, event: &WaitingEvent) {
        self.share(shard, || UpdateContent::Event(event.clone()));
        self.write_past_event(shard, event);
    }

    /// The next event that only an earlier client of the start has got.
    fn next_from_before_login(&mut self) -> Option<SharedUpdate> {
        if self.subscriptions.events_wait {
            return None;
        }
        self.connection.client.as_mut()?.missed.pop_front()
    }

    fn write_from_before_login(
        &mut self,
        SharedUpdate { shard, shards, content, .. }: SharedUpdate,
    ) {
        let UpdateContent::Event(event) = content else { return };
        let own = self.claim.process.bot_shard;
        let is_known_guild = event.name.as_str() == "GUILD_CREATE"
            && event.guild.is_some_and(|guild| self.knowledge.is_available(guild));
        if BotShard::of_event(own.total, event.guild, (shard, shards)) == own && !is_known_guild {
            self.write_past_event(shard, &event);
        }
    }

    /// Writes an event that its owner counts as handled already.
    fn write_past_event(&mut self, shard: ShardId, event: &WaitingEvent) {
        let payload = Event::undecoded(event.name.clone(), event.raw.clone());
        let data = payload.data().unwrap_or("null");
        let PreparedEvent { before, data, after } =
            self.knowledge.event(shard, self.shards, event, data, Instant::now());
        self.apply(before);
        if let Some(data) = data {
            self.write_own(payload.name(), &data);
        }
        self.apply(after);
    }

    fn write_event(&mut self, ShardEvent { shard, event }: ShardEvent) {
        let now = Instant::now();
        let written = WrittenEvent { shard, position: event.position, is_early: event.is_early };
        if !self.subscriptions.write(shard, &event, now) {
            return self.progress.pass_over(written);
        }
        let payload = Event::undecoded(event.name.clone(), event.raw.clone());
        let name = payload.name();
        let data = payload.data().unwrap_or("null");
        let is_interaction = name == "INTERACTION_CREATE";
        let interactions = &self.gateway.interactions;
        let is_waiting =
            is_interaction && self.interactions.has_waited(&event, data, now, interactions);
        if is_interaction
            && (self.interactions.is_unanswerable(&event, data, now, interactions)
                || self.may_have_been_held(&event, data, now)
                || is_waiting && !self.gets_unheld(now))
        {
            self.held.missed += 1;
            let backlogs = self.gateway.relay.backlogs();
            let id = Interactions::id_in(&event.raw).unwrap_or_default();
            backlogs.count_unless_answered(
                self.claim.process.bot_shard,
                DropReason::Interaction,
                id,
            );
            return self.progress.pass_over(written);
        }
        self.share(shard, || UpdateContent::Event(event.clone()));
        let PreparedEvent { before, data, after } =
            self.knowledge.event(shard, self.shards, &event, data, now);
        self.apply(before);
        let Some(mut data) = data else { return self.progress.pass_over(written) };
        if is_waiting {
            self.note_waiting_command(now);
        }
        if is_interaction {
            if let Some(id) = self.gateway.interactions.written(&data) {
                self.gateway.counters.note_command(&self.counter, id, now);
            }
            self.held.queue.note_live(&event.raw, now);
            if let Some(mended) = self.gateway.held.as_ref().and_then(|_| with_interaction(&data)) {
                data = mended.into();
            }
        }
        if self.subscriptions.needs_guilds(shard) && self.knowledge.ignores(&event) {
            let backlogs = self.gateway.relay.backlogs();
            backlogs.count_dropped(self.claim.process.bot_shard, DropReason::NoGuild, 1);
        }
        self.counter.count_event();
        let transmit = self.progress.event(written, name, &data, now);
        if event.is_repeated {
            self.last_repeat = self.progress.journal().position();
            self.gateway.supervised.note_repeated_event(&self.claim.process, now);
        }
        transmit.send(&mut self.connection.socket);
        self.apply(after);
    }
}
