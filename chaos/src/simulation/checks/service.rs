//! Checks what the bot has got during a lasting trouble, and what the status says while it is down.

use std::time::Duration;

use apolo::HealthStatus;
use tokio::time::sleep;

use super::{Condition, check};
use crate::simulation::record;
use crate::simulation::system::now;
use crate::simulation::troubles::{Limits, Trouble};
use crate::simulation::world::{Phase, World};

/// The events of this span after a trouble also count, because its end can do harm too.
pub(crate) const AFTER_TROUBLE: Duration = Duration::from_secs(5);

/// After this time without a sign of the bot, the status must not say "healthy".
const DOWN_FROM: Duration = Duration::from_secs(15);

/// A bot may have its guilds for this long before its first sign. Suspected events wait for 3 s.
const ANSWERS_WITHIN: Duration = Duration::from_secs(4);

/// Compares a node's status with the work of its bot. It runs in that node.
pub(crate) async fn watch_status(world: &World, machine: usize) -> Option<()> {
    let worked_at = || world.events.lock().worked_at;
    while world.phase() <= Phase::Faults {
        let last = worked_at();
        let mut is_healthy = false;
        if !last.is_zero() && now() >= last + DOWN_FROM {
            let view = world.node(machine)?.probe.api.upgrade()?.survey().await;
            is_healthy = view.health.is_some() && view.verdict() == HealthStatus::Healthy;
        }
        sleep(ANSWERS_WITHIN).await;
        check(Condition::StatusIsTrue, !is_healthy || worked_at() > last, || {
            format!("node{machine} has said so, and the bot is down since {last:.3?}")
        });
    }
    None
}

/// A trouble, and Discord's counts when it began.
#[derive(Debug)]
pub(crate) struct Service {
    world: &'static World,
    trouble: Trouble,
    ends_at: Duration,
    events: usize,
    sessions: usize,
    connections: u64,
}

impl Service {
    pub(crate) fn watch(world: &'static World, trouble: Trouble) -> Self {
        let discord = world.discord.lock();
        Self {
            world,
            trouble,
            ends_at: now() + trouble.span(),
            events: discord.happened_at.len(),
            sessions: discord.sessions.len(),
            connections: discord.connections_opened,
        }
    }

    /// Checks at the end of the trouble that each shard and each node has connected at most once a second.
    pub(crate) fn check_connections(&self) {
        let plan = &self.world.plan;
        let span = self.trouble.span();
        let opened = self.world.discord.lock().connections_opened - self.connections;
        let most = (u64::from(plan.shards) + plan.nodes as u64) * span.as_secs();
        check(Condition::NoStorm, opened <= most, || format!("{opened} connections in {span:?}"));
    }

    /// Whether each event has arrived, or is late already.
    pub(crate) fn is_decided(&self) -> bool {
        let waits = self.waits();
        let wait_max = self.trouble.limits().wait_max;
        let ledger = self.world.events.lock();
        waits.iter().all(|(wait, event)| *wait > wait_max || ledger.was_delivered(*event))
    }

    pub(crate) fn check(&self) {
        let Limits { wait_max, late_percent_max, may_identify, .. } = self.trouble.limits();
        let waits = self.waits();
        let name = self.trouble.name();
        let all = waits.len();
        let late = waits.iter().filter(|(wait, _)| *wait > wait_max).count();
        let (longest, event) = waits.into_iter().max().unwrap_or_default();
        let summary = format!(
            "{name}: {late} of {all} events wait over {wait_max:?}; event {event} waits {longest:.2?}"
        );
        record::tell(&summary);
        if !may_identify {
            let new = self.world.discord.lock().sessions.len() - self.sessions;
            check(Condition::NoIdentify, new == 0, || format!("{new} new sessions; {summary}"));
        }
        check(Condition::EventsInTime, late * 100 <= all * late_percent_max, || summary);
    }

    /// How long each event has waited, with its number.
    fn waits(&self) -> Vec<(Duration, u64)> {
        let discord = self.world.discord.lock();
        let ledger = self.world.events.lock();
        let from = if self.trouble.limits().holds_events { self.ends_at } else { Duration::ZERO };
        let events = discord.happened_at.iter().zip(1..).skip(self.events);
        let wait = |(at, event): (&Duration, u64)| {
            (ledger.delivered_at(event).unwrap_or_else(now).saturating_sub(from.max(*at)), event)
        };
        events.take_while(|(at, _)| **at < self.ends_at + AFTER_TROUBLE).map(wait).collect()
    }
}
