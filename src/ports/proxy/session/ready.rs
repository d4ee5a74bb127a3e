//! Lets events wait until a new process has reported that it is ready. Bots load their commands and open their database in
//! a ready listener, and would ignore earlier events, or crash on them.
//!
//! While an old process assists, the owners are not told to start, and so go on lending it events. Otherwise only
//! interactions are written. The wait ends early if the process needs something that comes among the events. A shard that
//! stops waits too, within its handlers' time limit.

use std::time::Duration;

use tokio::time::Instant;

use super::{BotSession, Phase};
use apolo_base::log::info;
use apolo_base::model::Unpoisoned as _;
use apolo_consensus::state::claims::ClaimRequest;

/// The longest wait after the guilds. An old process gets no voice, members or changes, and a full backlog stops its shard.
const READY_WITHIN: Duration = Duration::from_secs(10);

/// The same if other connections load their guilds meanwhile. A process is ready only after its last one.
const READY_WITH_OTHERS_WITHIN: Duration = Duration::from_secs(60);

impl BotSession<'_, '_> {
    /// Call this when the process has read its guilds.
    pub(super) fn begin_wait(&mut self) {
        self.waits_since = self.connection.socket.is_starting.then(Instant::now);
        self.subscriptions.events_wait = self.waits_since.is_some();
    }

    /// Ends the wait when it is over. Call it periodically.
    pub(super) fn follow_wait(&mut self, now: Instant) {
        let is_starting = self.connection.socket.is_starting;
        if is_starting && !matches!(self.phase, Phase::Live | Phase::Assisting) {
            *self.gateway.loading_at.lock().unpoisoned() = Some(now);
        }
        let Some(since) = self.waits_since else { return };
        let late = end_of_wait(since, *self.gateway.loading_at.lock().unpoisoned());
        // A blocked process would only take the events from one that still answers.
        let is_late = now >= late && !self.progress.journal().is_stalled(now);
        let is_needed = self.commands.has_asked()
            || self.subscriptions.unwritten_guilds().any(|it| self.knowledge.awaits(it));
        if !is_starting || is_late || is_needed {
            (self.waits_since, self.subscriptions.events_wait) = (None, false);
            if is_starting {
                let bot_shard = self.claim.process.bot_shard;
                info!(%bot_shard, is_late, "a process of the bot gets its events before it is ready");
            }
        }
        self.start_loaded();
    }

    /// Lets the events of the loaded shards come, unless an old process should still get them.
    pub(super) fn start_loaded(&mut self) {
        if self.waits_since.is_none() || !self.has_predecessor() {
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

fn end_of_wait(since: Instant, loading_at: Option<Instant>) -> Instant {
    let last_guilds = loading_at.map_or(since, |it| it.max(since));
    (last_guilds + READY_WITHIN).min(since + READY_WITH_OTHERS_WITHIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_ends_ten_seconds_after_the_last_guilds_and_within_a_minute() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);

        let ends = [None, Some(0), Some(130), Some(155)].map(|it| end_of_wait(at(100), it.map(at)));

        assert_eq!(ends, [110, 110, 140, 160].map(at));
    }
}
