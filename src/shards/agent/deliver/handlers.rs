//! Calls the bot's handlers, and notes how they end.
//!
//! A handler is polled once where it starts. It gets a task of its own only if it has to wait. Most handlers don't, so
//! their events cost neither a task nor a look-up of their guild.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures_util::future::FutureExt as _;
use metrics::histogram;
use tokio::{task::JoinError, time::Instant};

use super::Deliverer;
use crate::agent::deliver::{
    lanes::{Lane, LaneEntry},
    outcome::HandlerFailure,
};
use crate::bot::{Context, Event, EventOutcome, EventPosition, PendingOutcome, guild_of};
use apolo_base::log::{debug, error, warn};
use apolo_base::model::{Checkpoint, GuildId, Sequence};
use apolo_discord::gateway::{EventName, EventTypeFlags};

/// An event or a guild that a handler will be called for.
pub(super) struct PendingEvent {
    pub(super) work: HandlerWork,
    pub(super) position: EventPosition,
    pub(super) generation: u64,
}

/// The input of a handler call.
pub(super) enum HandlerWork {
    Event {
        name: EventName,
        raw: Arc<String>,
    },
    /// A guild that the bot may not know, as it was before the event `before`.
    Guild {
        guild: GuildId,
        before: Sequence,
    },
}

/// A handler that has finished.
pub(super) struct FinishedHandler {
    lane: Lane,
    /// The event that it was called for. `None` if it was called for a guild.
    event: Option<Sequence>,
    generation: u64,
    failure: Option<HandlerFailure>,
}

impl LaneEntry for PendingEvent {
    fn bytes(&self) -> usize {
        match &self.work {
            HandlerWork::Event { raw, .. } => raw.len(),
            HandlerWork::Guild { .. } => 0,
        }
    }
}

impl HandlerWork {
    /// The lane in which the handler has to run. For an event, this searches its JSON for the guild.
    pub(super) fn lane(&self) -> Lane {
        match self {
            Self::Event { name, raw } => guild_of(name.as_str(), raw),
            Self::Guild { guild, .. } => Some(*guild),
        }
    }
}

impl Deliverer {
    /// Notes that a handler has finished, and starts the next one in its lane.
    pub(super) fn note_finished_handler(&mut self, done: Result<FinishedHandler, JoinError>) {
        let done = done.expect("handlers catch their panics and are aborted only with this task");
        match done.event {
            Some(sequence) => self.record_outcome(sequence, done.generation, done.failure),
            None => {
                self.introductions.finished();
                self.note_introduction(done.failure);
            }
        }
        while let Some(pending) = self.lanes.next(done.lane) {
            if self.start_handler(pending, Some(done.lane)) == Started::Runs {
                break;
            }
        }
    }

    /// Starts an event's handler, or lets it wait for the one that runs in its lane.
    pub(super) fn start_in_turn(&mut self, pending: PendingEvent) {
        if self.lanes.is_idle() {
            self.start_handler(pending, None);
            return;
        }
        let lane = pending.work.lane();
        if let Some(pending) = self.lanes.wait(lane, pending) {
            self.start_handler(pending, Some(lane));
        }
    }

    /// Starts a handler by polling it once.
    pub(super) fn start_handler(&mut self, pending: PendingEvent, lane: Option<Lane>) -> Started {
        if self.shared.fence.is_down() {
            self.shared.lapsed.cancel();
            self.unfinished.keep(pending);
            return Started::Deferred;
        }
        self.drained = false;
        let PendingEvent { position, generation, .. } = pending;
        let sequence = position.sequence;
        let context = Context::new(Arc::clone(&self.shared), position);
        let bot = Arc::clone(&self.bot);
        let (event, polled) = match &pending.work {
            HandlerWork::Guild { guild, before } => (
                None,
                first_poll(|| PendingOutcome::Handler(bot.introduce(context, *guild, *before))),
            ),
            HandlerWork::Event { name, raw } => {
                self.outcomes.count(name, position.redelivered);
                if !self.wants(name) {
                    self.record_outcome(sequence, generation, None);
                    return Started::Finished;
                }
                let event = self.decode(name, raw, sequence);
                self.window.note_delivered(Checkpoint { session: position.session, sequence });
                (Some(sequence), first_poll(|| bot.deliver(context, event)))
            }
        };
        let result = match polled {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(handler)) => {
                let lane = lane.unwrap_or_else(|| pending.work.lane());
                self.unfinished.keep_started(pending);
                self.lanes.start(lane);
                if event.is_none() {
                    self.introductions.started();
                }
                let handler = AssertUnwindSafe(handler).catch_unwind();
                let began = Instant::now();
                self.running.spawn(async move {
                    let failure = failure_of(handler.await);
                    if event.is_some() {
                        histogram!("apolo_handler_seconds").record(began.elapsed());
                    }
                    FinishedHandler { lane, event, generation, failure }
                });
                return Started::Runs;
            }
            Err(panic) => Err(panic),
        };
        if matches!(result, Ok(EventOutcome::LeftToNextOwner)) {
            self.unfinished.keep_started(pending);
        }
        match event {
            Some(sequence) => self.record_outcome(sequence, generation, failure_of(result)),
            None => self.note_introduction(failure_of(result)),
        }
        Started::Finished
    }

    fn wants(&self, name: &EventName) -> bool {
        self.wanted.is_all()
            || name.kind().is_none_or(|kind| self.wanted.contains(EventTypeFlags::from(kind)))
    }

    /// Decodes the event if the bot wants twilight's types. If that fails, the event is delivered as raw JSON, because
    /// Discord would only send the same again.
    fn decode(&mut self, name: &EventName, raw: &Arc<String>, sequence: Sequence) -> Event {
        if !self.bot.typed() {
            return Event::undecoded(name.clone(), Arc::clone(raw));
        }
        Event::decode(name.clone(), Arc::clone(raw)).unwrap_or_else(|(event, error)| {
            // The log names each type only once, because members can cause any number of these events.
            if self.outcomes.undecodable(name) {
                warn!(shard = self.shared.shard.0, %sequence, %name, %error, "could not decode an event, so it is delivered as raw JSON; others of this type may follow");
            } else {
                debug!(shard = self.shared.shard.0, %sequence, %name, %error, "could not decode an event, so it is delivered as raw JSON");
            }
            event
        })
    }

    pub(super) fn record_outcome(
        &mut self,
        sequence: Sequence,
        generation: u64,
        failure: Option<HandlerFailure>,
    ) {
        // An event that was left unhandled comes again. If its session has ended, it does not, and counts as failed.
        if matches!(failure, Some(HandlerFailure::Unhandled))
            && generation == self.tracker.generation()
        {
            if self.shared.stopping.is_cancelled() {
                // The checkpoint stays before this event, so the later ones come again in any case.
                self.lanes.clear_waiting();
            }
            return;
        }
        self.unfinished.finish(generation, sequence);
        if let Some(failure) = failure {
            self.outcomes.failed(&failure);
            // Logged in quotes, because it may contain text from a user. A line break in it must not start a new log
            // line.
            let failure = failure.to_string();
            error!(shard = self.shared.shard.0, %sequence, ?failure, "a handler failed");
        }
        if generation == self.tracker.generation() {
            self.tracker.finish(sequence);
        }
    }
}

/// Polls a new handler once. Returns its result, or the handler itself if it has to wait. The error is a panic.
fn first_poll(
    handler: impl FnOnce() -> PendingOutcome,
) -> Result<Result<EventOutcome, PendingOutcome>, Box<dyn Any + Send>> {
    catch_unwind(AssertUnwindSafe(|| {
        let mut handler = handler();
        // No waker is needed: the task that the handler may move to polls it again at once.
        (&mut handler).now_or_never().ok_or(handler)
    }))
}

/// Whether a handler has already finished.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Started {
    Finished,
    Runs,
    /// It waits for the next lease.
    Deferred,
}

fn failure_of(result: Result<EventOutcome, Box<dyn Any + Send>>) -> Option<HandlerFailure> {
    match result {
        Ok(EventOutcome::Handled) => None,
        Ok(EventOutcome::Failed(error)) => Some(HandlerFailure::error(error.as_ref())),
        Ok(EventOutcome::LeftToNextOwner) => Some(HandlerFailure::Unhandled),
        Err(panic) => Some(HandlerFailure::panic(panic.as_ref())),
    }
}
