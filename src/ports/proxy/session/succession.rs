//! Moves the claim between the clients of one start of the bot.
//!
//! A bot may log in several times, and only its main client has the claim. When the main client leaves, an extra client
//! succeeds it. That successor already has its guilds and the events so far, so its session continues where the last one
//! ended, and repeats nothing.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::{BotSession, progress::WrittenEvent, subscriptions::ShardEvent};
use crate::proxy::supervised::{ClientRole, Handover, UpdateContent};
use apolo_base::model::GuildId;
use apolo_consensus::state::Shard;
use apolo_shards::bot::Event;

impl BotSession<'_, '_> {
    /// The connection's role among the clients of its start. `None` unless the scripts have named the start.
    pub(super) fn role(&self) -> Option<ClientRole> {
        self.connection.client.as_ref().map(|client| client.role.clone())
    }

    /// Whether to keep the claim until another client of the start asks for it. A free claim would return to a deploy's
    /// old process.
    pub(super) fn awaits_successor(&self) -> bool {
        self.role().is_some_and(|role| role.awaits_successor(&self.gateway.relay.claims()))
    }

    /// The extra clients must not go without events while the main client has no connection. Passes the waiting events on
    /// to them. The events stay unhandled, so that the main client gets them too if it returns. Returns `false` if there
    /// is no extra client.
    pub(super) fn serve_extra_clients(&mut self) -> bool {
        let Some(role) = self.role().filter(ClientRole::has_extra) else { return false };
        let _turn = role.take_turn();
        self.subscriptions.events_wait = false;
        while !role.is_overtaken()
            && let Some(ShardEvent { shard, event }) =
                self.subscriptions.next_early_event().or_else(|| self.subscriptions.next_event())
        {
            let payload = Event::undecoded(event.name.clone(), event.raw.clone());
            let data = payload.data().unwrap_or("null");
            let now = Instant::now();
            let is_useless = payload.name() == "INTERACTION_CREATE"
                && self.interactions.is_unanswerable(&event, data, now, &self.gateway.interactions);
            let position = event.position;
            let is_early = event.is_early;
            self.passed_on.push(WrittenEvent { shard, position, is_early });
            if !is_useless {
                self.share(shard, || UpdateContent::Event(event.clone()));
            }
        }
        true
    }

    /// The successor must not get again what it has got as an extra client, so those events count as handled. Returns
    /// `false` if there is no such successor.
    pub(super) fn settle_for_successor(&mut self) -> bool {
        let is_covered = self.role().is_some_and(|role| role.is_covered());
        if is_covered {
            self.subscriptions.handle(self.progress.remove_if(|_| true));
            self.subscriptions.skip(std::mem::take(&mut self.passed_on));
        }
        is_covered
    }

    /// Tells the successor where to continue. Returns the voice calls that outlast this session.
    pub(super) fn leave_to_successor(&self) -> BTreeSet<GuildId> {
        let Some(role) = self.role() else { return BTreeSet::new() };
        role.hand_over(Handover { set: self.set, written: self.subscriptions.written().collect() });
        role.lasting_calls().into_keys().collect()
    }

    /// Continues the session of the start's last main client. `has_guilds` says whether this client has its guilds.
    pub(super) fn follow_predecessor(&mut self, has_guilds: bool, now: Instant) {
        let Some(role) = self.role() else { return };
        for (guild, frame) in role.take_calls() {
            self.knowledge.calls_mut().command(guild, &frame, now);
        }
        let handover =
            role.take_handover().filter(|handover| has_guilds && handover.set == self.set);
        let state = self.gateway.relay.state();
        for (shard, written) in handover.into_iter().flat_map(|handover| handover.written) {
            let owner = state.shards().get(&shard).and_then(Shard::assignment);
            self.subscriptions.continue_with_guilds(shard, written, owner);
        }
    }
}
