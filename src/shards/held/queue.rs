//! The held commands that wait for one process, at its entry node. Time is an argument.
//!
//! A command is **held** if it came while the bot was away. apolo has then answered it with a **note**, a private message
//! that asks its user to wait. A process that has just started could crash under all of them at once, so it gets only a few
//! at a time.
//!
//! A click's payload contains its message, which an earlier click's handler may have changed since. So clicks on one message
//! take turns, and the message is fetched again in each turn. Other commands pass the clicks that wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::select_all;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    HeldCommands, HoldOutcome,
    answer::{ANSWER_WITHIN, DEFERRED_EDITS_WITHIN, EDITS_WITHIN},
    click::PresentClick,
    interaction::{HeldInteraction, Interaction},
};
use apolo_base::config::Note;

/// A message is read again if its click could not be written within this time.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// How many commands a process has unanswered at once. It has only just started, and live commands come too.
const PLACES: usize = 4;

/// How long an unanswered command keeps its place.
const PLACE_FOR: Duration = Duration::from_secs(1);

/// The owners bound its length. `T` tells the owner which event is meant.
#[derive(Debug)]
pub struct CommandQueue<T> {
    /// By the interaction's id, which orders the commands of all shards.
    unwritten: BTreeMap<u64, QueuedCommand<T>>,
    places: Vec<Place<T>>,
    /// The last written click on each message.
    clicks: BTreeMap<u64, WrittenClick>,
    /// When the queue was last closed, as for a stalled process. If that process goes on, it first handles the clicks that
    /// it has got before, so further clicks wait for a while.
    closed_at: Option<Instant>,
}

#[derive(Debug)]
struct QueuedCommand<T> {
    event: T,
    interaction: HeldInteraction,
    raw: Arc<String>,
    not_before: Instant,
    deadline: Instant,
    /// When a click's message was fetched, and the click's payload with that message, or the reason to give the click up.
    reading: Option<Arc<OnceLock<(Instant, PresentClick)>>>,
}

#[derive(Debug)]
struct WrittenClick {
    id: u64,
    /// The id of its note.
    note: u64,
    at: Instant,
}

#[derive(Debug)]
struct Place<T> {
    event: T,
    called_back: CancellationToken,
    until: Instant,
}

impl<T> Default for CommandQueue<T> {
    fn default() -> Self {
        Self {
            unwritten: BTreeMap::new(),
            places: Vec::new(),
            clicks: BTreeMap::new(),
            closed_at: None,
        }
    }
}

impl<T> CommandQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.unwritten.is_empty() && self.places.is_empty()
    }

    /// Adds a held command, which has `waited` at its shard's owner. The token in `raw` has a mark by which the node knows
    /// the bot's answers to it.
    pub fn push(&mut self, event: T, raw: Arc<String>, waited: Duration, now: Instant) {
        let Some(interaction) = HeldInteraction::read(&raw) else { return };
        let id = interaction.interaction.id;
        let deadline = now + interaction.within.saturating_sub(waited);
        let command =
            QueuedCommand { event, interaction, raw, not_before: now, deadline, reading: None };
        self.unwritten.insert(id, command);
    }

    /// Takes an interaction that was not held. Held clicks on its message wait for its handler.
    pub fn note_live(&mut self, raw: &str, now: Instant) {
        let click = if self.unwritten.is_empty() { None } else { Interaction::read(raw) };
        let Some(source) = click.and_then(|click| click.source) else { return };
        for command in
            self.unwritten.values_mut().filter(|command| command.source() == Some(source))
        {
            command.not_before = now + EDITS_WITHIN;
            command.reading = None;
        }
    }

    /// The payload that must be written now, if a place is free. From now on, the node translates its answers. Call it
    /// periodically.
    pub fn write_next(&mut self, held: &HeldCommands, now: Instant) -> Option<Arc<String>> {
        let (id, present) = self.prepare(held, now)?;
        let QueuedCommand { event, interaction, .. } = self.unwritten.remove(&id)?;
        if let Err((outcome, note)) = present {
            held.give_up(interaction, outcome, note);
            self.places.push(Place { event, called_back: CancellationToken::new(), until: now });
            return None;
        }
        let click = WrittenClick { id, note: interaction.note, at: now };
        self.clicks.extend(interaction.interaction.source.map(|source| (source, click)));
        let called_back = held.begin_record(interaction);
        self.places.push(Place { event, called_back, until: now + PLACE_FOR });
        present.ok()
    }

    /// Prepares a command for each free place. Returns the first one with its id, once that is prepared.
    fn prepare(&mut self, held: &HeldCommands, now: Instant) -> Option<(u64, PresentClick)> {
        self.clicks.retain(|_, click| now < click.at + ANSWER_WITHIN);
        let has_caught_up = self.closed_at.is_none_or(|at| now >= at + DEFERRED_EDITS_WITHIN);
        let mut seen = BTreeSet::new();
        let due = self.unwritten.iter_mut().filter(|(id, command)| {
            let has_turn = |source: u64| {
                has_caught_up
                    && seen.insert(source)
                    && self
                        .clicks
                        .get(&source)
                        .is_none_or(|click| click.lets_follow(**id, held, now))
            };
            command.source().is_none_or(has_turn)
                && (command.not_before..command.deadline).contains(&now)
        });
        let mut first = None;
        for (id, command) in due.take(PLACES - self.places.len()) {
            let present = command.prepare(held, now);
            first.get_or_insert((*id, present));
        }
        first.and_then(|(id, present)| Some((id, present?)))
    }

    /// Removes and returns the events that have left their places, or have expired.
    pub fn take_finished(&mut self, held: &HeldCommands, now: Instant) -> Vec<T> {
        let left = self
            .places
            .extract_if(.., |place| place.called_back.is_cancelled() || now >= place.until);
        let mut finished: Vec<T> = left.map(|place| place.event).collect();
        for (_, expired) in self.unwritten.extract_if(.., |_, command| now >= command.deadline) {
            held.give_up(expired.interaction, HoldOutcome::Expired, Note::Expired);
            finished.push(expired.event);
        }
        finished
    }

    /// Gives up all unwritten commands, because the process must not get them. Returns their events.
    pub fn withhold(&mut self, held: &HeldCommands) -> Vec<T> {
        let give_up = |command: QueuedCommand<T>| {
            held.give_up(command.interaction, HoldOutcome::Failed, Note::Retry);
            command.event
        };
        std::mem::take(&mut self.unwritten).into_values().map(give_up).collect()
    }

    /// Empties the queue. Returns the events that were written, and those that were not.
    pub fn close(&mut self, now: Instant) -> (Vec<T>, Vec<T>) {
        self.closed_at = Some(now);
        let unwritten = std::mem::take(&mut self.unwritten);
        let written = self.places.drain(..).map(|place| place.event).collect();
        (written, unwritten.into_values().map(|command| command.event).collect())
    }

    /// Waits until [`Self::take_finished`] frees a place. Cancel safe.
    pub async fn place_freed(&self) {
        let Some(oldest) = self.places.first() else { return pending().await };
        let callbacks: Vec<_> =
            self.places.iter().map(|place| Box::pin(place.called_back.cancelled())).collect();
        drop(timeout_at(oldest.until, select_all(callbacks)).await);
    }
}

impl<T> QueuedCommand<T> {
    const fn source(&self) -> Option<u64> {
        self.interaction.interaction.source
    }

    /// `None` while a click's message is being read.
    fn prepare(&mut self, held: &HeldCommands, now: Instant) -> Option<PresentClick> {
        if self.source().is_none() {
            return Some(Ok(Arc::clone(&self.raw)));
        }
        if let Some(reading) = &self.reading {
            let (at, present) = reading.get()?;
            if now < *at + FRESH_FOR {
                return Some(present.clone());
            }
        }
        let reading = Arc::clone(self.reading.insert(Arc::default()));
        let this = held.clone();
        let click = self.interaction.interaction.clone();
        let raw = Arc::clone(&self.raw);
        held.0.tasks.spawn(async move {
            let present = this.refresh(&click, &raw).await;
            drop(reading.set((Instant::now(), present)));
        });
        None
    }
}

impl WrittenClick {
    /// Nothing shows for certain that a handler has ended. So it also gets the time that it would have had before the
    /// `next` click. An id has its milliseconds above the lowest 22 bits.
    fn lets_follow(&self, next: u64, held: &HeldCommands, now: Instant) -> bool {
        let apart = Duration::from_millis(next.saturating_sub(self.id) >> 22);
        now >= self.at + apart && held.has_finished(self.note, now)
    }
}
