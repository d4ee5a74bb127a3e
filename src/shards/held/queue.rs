//! The held commands that wait for one process, at its entry node. Time is an argument.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use futures_util::future::select_all;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{HeldCommands, interaction::HeldInteraction};

/// How many commands a process has unanswered at once. It has only just started, and live commands come too.
const PLACES: usize = 4;

/// How long an unanswered command keeps its place.
const PLACE_FOR: Duration = Duration::from_secs(1);

/// The owners bound its length. `T` tells the owner which event is meant.
#[derive(Debug)]
pub(crate) struct CommandQueue<T> {
    /// By the interaction's id, which orders the commands of all shards.
    unwritten: BTreeMap<u64, QueuedCommand<T>>,
    places: Vec<Place<T>>,
}

#[derive(Debug)]
struct QueuedCommand<T> {
    event: T,
    interaction: HeldInteraction,
    raw: Arc<String>,
    deadline: Instant,
}

#[derive(Debug)]
struct Place<T> {
    event: T,
    called_back: CancellationToken,
    until: Instant,
}

impl<T> Default for CommandQueue<T> {
    fn default() -> Self {
        Self { unwritten: BTreeMap::new(), places: Vec::new() }
    }
}

impl<T> CommandQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.unwritten.is_empty() && self.places.is_empty()
    }

    /// Adds a payload with a marked token, which has `waited` at its owner.
    pub(crate) fn push(&mut self, event: T, raw: Arc<String>, waited: Duration, now: Instant) {
        let Some(interaction) = HeldInteraction::read(&raw) else { return };
        let (id, deadline) =
            (interaction.interaction.id, now + interaction.within.saturating_sub(waited));
        self.unwritten.insert(id, QueuedCommand { event, interaction, raw, deadline });
    }

    /// The payload that must be written now, if a place is free. From now on, the node translates its answers.
    pub(crate) fn write_next(&mut self, held: &HeldCommands, now: Instant) -> Option<Arc<String>> {
        let is_free = self.places.len() < PLACES;
        let first = self.unwritten.first_entry().filter(|it| is_free && now < it.get().deadline)?;
        let QueuedCommand { event, interaction, raw, .. } = first.remove();
        let called_back = held.begin_record(interaction);
        self.places.push(Place { event, called_back, until: now + PLACE_FOR });
        Some(raw)
    }

    /// Removes and returns the events that have left their places, or have expired.
    pub(crate) fn take_finished(&mut self, held: &HeldCommands, now: Instant) -> Vec<T> {
        let left =
            self.places.extract_if(.., |it| it.called_back.is_cancelled() || now >= it.until);
        let mut finished: Vec<T> = left.map(|it| it.event).collect();
        for (_, expired) in self.unwritten.extract_if(.., |_, it| now >= it.deadline) {
            let (this, interaction) = (held.clone(), expired.interaction);
            held.0.tasks.spawn(async move { this.expire(&interaction).await });
            finished.push(expired.event);
        }
        finished
    }

    /// Empties the queue. Returns the events that were written, and those that were not.
    pub(crate) fn close(&mut self) -> (Vec<T>, Vec<T>) {
        let Self { unwritten, places } = std::mem::take(self);
        let written = places.into_iter().map(|it| it.event).collect();
        (written, unwritten.into_values().map(|it| it.event).collect())
    }

    /// Waits until [`Self::take_finished`] frees a place. Cancel safe.
    pub(crate) async fn place_freed(&self) {
        let Some(oldest) = self.places.first() else { return pending().await };
        let callbacks: Vec<_> =
            self.places.iter().map(|it| Box::pin(it.called_back.cancelled())).collect();
        drop(timeout_at(oldest.until, select_all(callbacks)).await);
    }
}
