//! Tells a bot how far a shard's events have been delivered, so that it can show guilds at a point between two events.

use std::{collections::HashMap, future::pending};

use tokio::sync::watch;

use super::{Deliverer, HandlerWork};
use crate::bot::DeliveryPoint;

/// Waits for the bot's requests. The start of the shard counts as the first request.
pub(super) struct PointRequests(Option<watch::Receiver<u64>>);

impl PointRequests {
    pub(super) fn new(mut asked: Option<watch::Receiver<u64>>) -> Self {
        if let Some(asked) = &mut asked {
            asked.mark_changed();
        }
        Self(asked)
    }

    /// Waits until the bot asks. Cancel safe.
    pub(super) async fn asked(&mut self) {
        let Some(asked) = &mut self.0 else { return pending().await };
        if asked.changed().await.is_err() {
            // The bot is gone, and the shard will stop too.
            pending().await
        }
    }
}

impl Deliverer {
    /// Tells the bot which events of this shard it has got, and which are still queued.
    pub(super) fn tell_point(&self) {
        let mut queued = HashMap::new();
        for (lane, pending) in self.lanes.queued() {
            let is_event = matches!(pending.work, HandlerWork::Event { .. });
            if is_event
                && pending.position.session == self.window.session()
                && let Some(guild) = lane
            {
                queued.entry(guild).or_insert(pending.position.sequence);
            }
        }
        self.bot.take_point(DeliveryPoint {
            shard: self.shared.shard,
            epoch: self.shared.epoch,
            session: self.window.session(),
            taken: self.window.taken(),
            queued,
            guilds: self.shared.guilds.clone(),
        });
    }
}
