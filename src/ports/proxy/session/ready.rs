//! Lets events wait until a new process has reported that it is ready. Bots load their commands and open their database in
//! a ready listener, and would ignore earlier events, or crash on them.
//!
//! While an old process assists, the owners are not told to start, and so go on lending it events. Otherwise only
//! interactions are written. The wait ends early if the process needs something that comes among the events. A shard that
//! stops waits too, within its handlers' time limit.

use std::time::Duration;

use tokio::time::Instant;

use super::BotSession;
use crate::base::log::info;
use crate::consensus::state::claims::ClaimRequest;

/// The longest wait after the guilds. An old process gets no voice, members or changes, and a full backlog stops its shard.
const READY_WITHIN: Duration = Duration::from_secs(10);

impl BotSession<'_, '_> {
    /// Call this when the process has read its guilds.
    pub(super) fn begin_wait(&mut self) {
        self.ready_by = self.connection.socket.is_starting.then(|| Instant::now() + READY_WITHIN);
        self.subscriptions.events_wait = self.ready_by.is_some();
    }

    /// Ends the wait when it is over. Call it periodically.
    pub(super) fn follow_wait(&mut self, now: Instant) {
        let Some(late) = self.ready_by else { return };
        // A blocked process would only take the events from one that still answers.
        let is_late = now >= late && !self.progress.journal().is_stalled(now);
        let is_needed = self.commands.has_asked()
            || self.subscriptions.unwritten_guilds().any(|it| self.knowledge.awaits(it));
        let is_starting = self.connection.socket.is_starting;
        if !is_starting || is_late || is_needed {
            (self.ready_by, self.subscriptions.events_wait) = (None, false);
            if is_starting {
                let bot_shard = self.claim.process.bot_shard;
                info!(%bot_shard, is_late, "a process of the bot gets its events before it is ready");
            }
        }
        self.start_loaded();
    }

    /// Lets the events of the loaded shards come, unless an old process should still get them.
    pub(super) fn start_loaded(&mut self) {
        if self.ready_by.is_none() || !self.has_predecessor() {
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
