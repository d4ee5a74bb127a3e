//! Lets events wait until a new process has reported that it is ready.
//!
//! Bots load their commands and open their database in a ready listener, and would ignore earlier events, or crash on
//! them. An unknown library without the scripts reports nothing, so its events wait for a second after it has read its
//! guilds.
//!
//! The events wait at the shards' owners if those can use the time: to lend events to an old process that assists, or to
//! hold commands. Otherwise the events wait in the session, which writes only interactions and members. The wait ends
//! early if the process needs something that comes among the events.
//!
//! A shard that stops, as in a handoff, does not end the wait. If the shard's events wait in the session, the shard delays
//! its stop until the process has handled them, for at most the time that handlers get to finish.
//!
//! A listener may not await the members that it requests. So the wait also lasts while the node answers with `old_lists`.

use tokio::time::Instant;

use super::{
    BotSession,
    life::{WaitEnd, WaitFacts},
};
use crate::proxy::guilds::library::Library;
use apolo_base::log::info;
use apolo_base::model::Unpoisoned as _;
use apolo_consensus::state::claims::ClaimRequest;

impl BotSession<'_, '_> {
    /// Begins the wait, if the process needs one.
    pub(super) fn await_listeners(&mut self, now: Instant) {
        self.life.read_guilds(self.waits_for_listeners(), now);
        self.subscriptions.events_wait = self.life.awaits_ready();
    }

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
            is_unknown: self.is_unknown(),
            loading_at: *self.gateway.loading_at.lock().unpoisoned(),
            is_stalled: self.progress.journal().is_stalled(now),
            needs_events: self.commands.has_asked_for_more()
                || self.commands.has_asked_for_members() && self.subscriptions.delays_members()
                || self.subscriptions.unwritten_guilds().any(|guild| self.knowledge.awaits(guild)),
            awaits_members: self.members.old_lists.are_awaited(),
        };
        if let Some(end) = self.life.follow_wait(facts, now) {
            self.subscriptions.events_wait = false;
            if end != WaitEnd::Ready {
                let bot_shard = self.claim.process.bot_shard;
                let is_late = end == WaitEnd::Late;
                info!(%bot_shard, is_late, "a process of the bot gets its events before it is ready");
            }
        }
        self.start_loaded();
    }

    /// Whether the events wait until the process is ready. Under `--backlog-time 0` they do not: such a bot catches up
    /// from the channels' history, and would see a waiting message twice.
    fn waits_for_listeners(&self) -> bool {
        let has_backlog = !self.gateway.relay.backlogs().time().is_zero();
        // The report may have come before the pong that shows that the process has read its guilds.
        let awaits_members =
            self.connection.accepted.is_starting && self.members.old_lists.are_awaited();
        has_backlog && (self.connection.socket.is_starting || self.is_unknown() || awaits_members)
    }

    /// Whether neither the scripts nor the library's name tell when the process can use its guilds.
    fn is_unknown(&self) -> bool {
        let accepted = &self.connection.accepted;
        let has_scripts = accepted.is_starting || accepted.origin.is_some();
        !has_scripts && self.knowledge.library() == Library::Unknown
    }

    /// Lets the events of the loaded shards come, unless they are better off at the owners.
    pub(super) fn start_loaded(&mut self) {
        if !self.life.awaits_ready() || !self.leaves_events_at_owners() {
            self.subscriptions.start_loaded();
        }
    }

    /// Whether the owners should lend the events to an old process, or hold the commands that this one might ignore.
    pub(super) fn leaves_events_at_owners(&self) -> bool {
        let holds = self.gateway.held.is_some()
            && self.life.awaits_ready()
            && self.knowledge.awaited().next().is_none();
        !self.commands.has_asked_for_members() && (holds || self.has_predecessor())
    }

    /// Whether a process that this one has displaced is still there.
    pub(super) fn has_predecessor(&self) -> bool {
        let claims = self.gateway.relay.claims();
        let own = self.claim.process.bot_shard;
        let mut displaced =
            claims.waiting().iter().filter(|claim| claim.request == ClaimRequest::Fallback);
        displaced.any(|claim| claim.process.bot_shard.excludes(own))
    }
}
