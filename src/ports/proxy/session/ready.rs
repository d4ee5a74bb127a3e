//! Lets events wait until a new process has reported that it is ready. Bots load their commands and open their database in
//! a ready listener, and would ignore earlier events, or crash on them.
//!
//! While an old process assists, the owners are not told to start, and so go on lending it events. Otherwise only
//! interactions are written. The wait ends early if the process needs something that comes among the events. A shard that
//! stops waits too, within its handlers' time limit.

use tokio::time::Instant;

use super::{
    BotSession,
    life::{WaitEnd, WaitFacts},
};
use apolo_base::log::info;
use apolo_base::model::Unpoisoned as _;
use apolo_consensus::state::claims::ClaimRequest;

impl BotSession<'_, '_> {
    /// Ends the wait when it is over. Call it periodically.
    pub(super) fn follow_wait(&mut self, now: Instant) {
        let is_starting = self.connection.socket.is_starting;
        if is_starting && !self.life.gets_events() {
            *self.gateway.loading_at.lock().unpoisoned() = Some(now);
        }
        if !self.life.awaits_ready() {
            return;
        }
        let facts = WaitFacts {
            is_starting,
            loading_at: *self.gateway.loading_at.lock().unpoisoned(),
            is_stalled: self.progress.journal().is_stalled(now),
            needs_events: self.commands.has_asked()
                || self.subscriptions.unwritten_guilds().any(|it| self.knowledge.awaits(it)),
        };
        if let Some(end) = self.life.follow_wait(facts, now) {
            self.subscriptions.events_wait = false;
            if end != WaitEnd::Ready {
                let (bot_shard, is_late) = (self.claim.process.bot_shard, end == WaitEnd::Late);
                info!(%bot_shard, is_late, "a process of the bot gets its events before it is ready");
            }
        }
        self.start_loaded();
    }

    /// Lets the events of the loaded shards come, unless an old process should still get them.
    pub(super) fn start_loaded(&mut self) {
        if !self.life.awaits_ready() || !self.has_predecessor() {
            self.subscriptions.start_loaded();
        }
    }

    /// Whether a process that this one has displaced is still there.
    pub(super) fn has_predecessor(&self) -> bool {
        let (claims, own) = (self.gateway.relay.claims(), self.claim.process.bot_shard);
        let mut displaced =
            claims.waiting().iter().filter(|it| it.request == ClaimRequest::Fallback);
        displaced.any(|it| it.process.bot_shard.excludes(own))
    }
}
