//! Keeps events from being repeated when a process ends without a crash.
//!
//! The events of a process's last second usually come again, because one of them may have crashed the process. Two kinds
//! of end avoid that:
//!
//! - The supervisor is about to send a signal. The process first gets no more events, and time to handle those that it
//!   has.
//! - The process ends on purpose, as after a `!restart` command. Neither an exit status nor a close code proves that,
//!   because libraries close in an orderly way after an error too. So the scripts of `cli/launch`, which see why the
//!   process ends, send a last heartbeat with the number of the last handled event.

use std::{collections::HashMap, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{BotDisconnect, BotSession, Interruption};
use crate::proxy::supervised::DispatchFile;
use apolo_base::log::warn;
use apolo_base::model::SessionId;
use apolo_consensus::state::claims::ClaimRequest;
use apolo_shards::backlog::DropReason;

/// How long a process may take to handle its last events. An event counts as handled a second after it was read.
const HANDLED_WITHIN: Duration = Duration::from_secs(3);

/// A process that ends after this long a silence has hung. The shortest `--hang-timeout` is a little longer.
const HUNG_AFTER: Duration = Duration::from_secs(4);

/// The sessions, each with whether it has handled all its events. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct EndingSessions(watch::Sender<HashMap<SessionId, bool>>);

/// Stops the events of some sessions for good. Keep this guard until their process has ended.
#[derive(Debug)]
pub struct StoppedEvents {
    all: EndingSessions,
    own: Vec<SessionId>,
}

impl EndingSessions {
    /// Gives these sessions no more events, and waits until they have handled those that they have.
    pub async fn stop_events(&self, sessions: Vec<SessionId>) -> StoppedEvents {
        let stopped = self.stop_events_at_once(sessions);
        let mut all = self.0.subscribe();
        let handled =
            all.wait_for(|all| stopped.own.iter().all(|session| all.get(session) != Some(&false)));
        drop(timeout(HANDLED_WITHIN, handled).await);
        stopped
    }

    pub(super) fn changes(&self) -> watch::Receiver<HashMap<SessionId, bool>> {
        self.0.subscribe()
    }

    /// Like [`Self::stop_events`], without the wait.
    pub fn stop_events_at_once(&self, sessions: Vec<SessionId>) -> StoppedEvents {
        self.0
            .send_modify(|all| all.extend(sessions.iter().map(|session| (session.clone(), false))));
        StoppedEvents { all: self.clone(), own: sessions }
    }
}

impl Drop for StoppedEvents {
    fn drop(&mut self) {
        self.all.0.send_modify(|all| self.own.iter().for_each(|session| _ = all.remove(session)));
    }
}

impl BotSession<'_, '_> {
    /// Notices that the process is about to end, and reports when it has handled its events.
    pub(super) fn follow_ending(&mut self) {
        let ending = &self.gateway.ending.0;
        let session = &self.claim.process.session;
        self.life.follow_ending(ending.borrow().contains_key(session));
        if self.life.is_ending() && self.progress.has_handled_all(Instant::now()) {
            ending.send_modify(|all| {
                if let Some(has_handled) = all.get_mut(session) {
                    *has_handled = true;
                }
            });
        }
    }

    /// Ends the session of a process that has to end while its node counts as lost. If it got its claim back, a displaced
    /// process would get no events until this one has ended.
    pub(super) fn refuse_return_if_ending(&mut self) -> Result<(), Interruption> {
        let is_ending = self.gateway.ending.0.send_if_modified(|all| {
            let Some(has_handled) = all.get_mut(&self.claim.process.session) else { return false };
            // It has had no event since the node's lease ended.
            *has_handled = true;
            true
        });
        self.life.follow_ending(is_ending);
        if is_ending { Err(Interruption::Disconnected(BotDisconnect::Done)) } else { Ok(()) }
    }

    pub(super) fn is_hung(&self) -> bool {
        self.progress.journal().unanswered_for(Instant::now()) >= HUNG_AFTER
    }

    /// The sequence number of the last event that a hung process has begun. `None` if the process does not hang, or has no
    /// dispatch file. Also `None` while a displaced process could take over again, because the old code may well handle
    /// that event.
    pub(super) fn hangs_after(&self) -> Option<u64> {
        let claims = self.gateway.relay.claims();
        let own = self.claim.process.bot_shard;
        let mut displaced =
            claims.waiting().iter().filter(|claim| claim.request == ClaimRequest::Fallback);
        if !self.is_hung() || displaced.any(|claim| claim.process.bot_shard.excludes(own)) {
            return None;
        }
        self.connection.dispatched.as_ref()?.last_sequence()
    }

    /// Any handler that a hung process has begun may block the next process too. So the events up to `sequence` are
    /// dropped.
    pub(super) fn skip_begun_events(&mut self, sequence: u64) {
        let events = self.count_as_handled_through(sequence);
        if events > 0 {
            let bot_shard = self.claim.process.bot_shard;
            warn!(%bot_shard, events, "the bot has hung within a second of these events, so they do not come again");
            self.gateway.relay.backlogs().count_dropped(bot_shard, DropReason::Hang, events);
        }
    }

    /// Under `--repeats off`, the next process gets the events whose handlers a dead process has not begun. The others are
    /// dropped. Returns `false` if that is not known.
    pub(super) fn settle_begun_events(&mut self) -> bool {
        let backlogs = self.gateway.relay.backlogs();
        let file = self.connection.dispatched.as_ref();
        // discord.js writes 0 until it is ready, and handles some events meanwhile.
        let Some(begun @ 1..) = file.and_then(DispatchFile::last_sequence) else { return false };
        if !backlogs.forbids_repeats() {
            return false;
        }
        // The next event may have reached a listener for raw events, or have crashed the library itself.
        let doubted =
            if self.life.hung_after().is_some() { begun } else { begun.saturating_add(1) };
        let events = self.count_as_handled_through(doubted);
        backlogs.count_dropped(self.claim.process.bot_shard, DropReason::Repeat, events);
        self.rewind_unhandled();
        true
    }

    /// Returns how many events that were.
    fn count_as_handled_through(&mut self, sequence: u64) -> u64 {
        let unhandled = self.progress.journal().unhandled().count();
        self.subscriptions.handle(self.progress.remove_through(sequence));
        (unhandled - self.progress.journal().unhandled().count()) as u64
    }

    /// No handler has seen the other events, so even interactions must come again.
    fn rewind_unhandled(&mut self) {
        self.progress.remove_if(|event| event.is_early);
        self.subscriptions.rewind_to_handled();
    }

    /// Counts exactly the announced events as handled. Returns `false` if the process has announced no end.
    pub(super) fn settle_deliberate_end(&mut self) -> bool {
        let Some(sequence) = self.connection.socket.ends_after else { return false };
        self.count_as_handled_through(sequence);
        self.rewind_unhandled();
        true
    }
}
