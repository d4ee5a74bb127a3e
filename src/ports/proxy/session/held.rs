//! A session's part in `--hold-commands`.
//!
//! A bot that has just started may not be able to answer yet. So held commands are written only once the process has
//! **settled**: it gets events, and has had its guilds for a few seconds. A process that is ending or stalled would let
//! interactions expire, so the session gives those back to the shards' owners, which can hold them.

use std::time::Duration;

use tokio::time::Instant;

use super::{BotSession, progress::WrittenEvent};
use crate::proxy::supervised::UpdateContent;
use apolo_base::log::warn;
use apolo_base::model::ShardId;
use apolo_discord::gateway::EventName;
use apolo_shards::backlog::{DropReason, WaitingEvent};
use apolo_shards::bot::Event;
use apolo_shards::held::{CommandQueue, HELD_AFTER, with_interaction};

/// How long a process has all its guilds before it gets held commands. Bots open their database when they are ready.
const SETTLES_FOR: Duration = Duration::from_secs(3);

/// A session's part in holding commands.
#[derive(Debug, Default)]
pub(super) struct SessionCommands {
    pub(super) queue: CommandQueue<WrittenEvent>,
    /// Since when the process has all its guilds.
    pub(super) loaded_at: Option<Instant>,
    /// How many interactions were dropped as unanswerable, or withheld. The log reports the number once the process has
    /// settled.
    pub(super) missed: u64,
    has_settled: bool,
    /// Whether an owner was told that the process gets no more events.
    has_given_back: bool,
    /// Whether the process has not answered a ping for a second. A command that is written to it would probably fail.
    is_stalled: bool,
}

impl BotSession<'_, '_> {
    /// Takes a held command from its owner.
    pub(super) fn take_held(&mut self, shard: ShardId, event: WaitingEvent) {
        let written = WrittenEvent { shard, position: event.position, is_early: true };
        if self.gateway.held.is_some() {
            let waited = Duration::from_millis(event.waited_ms.into());
            return self.held.queue.push(written, event.raw, waited, Instant::now());
        }
        // The owner's node has `--hold-commands`, and this node does not. This node could not translate the bot's answer,
        // so the command is dropped.
        let backlogs = self.gateway.relay.backlogs();
        backlogs.count_dropped(self.claim.process.bot_shard, DropReason::Interaction, 1);
        self.subscriptions.handle(vec![written]);
    }

    /// Follows the process's start and end. Call it periodically.
    pub(super) fn follow_held(&mut self, now: Instant) {
        let can_hold = self.gateway.held.is_some() && self.is_ready();
        self.held.is_stalled = can_hold && self.progress.journal().is_stalled(now);
        if self.is_pausing() {
            self.give_back();
        } else if std::mem::take(&mut self.held.has_given_back) {
            // An owner that has got interactions back sends no more events on its channel. The process goes on after all,
            // so the channels end, and the next check subscribes again.
            self.claim.process.bot_shard.shards(self.shards).for_each(|shard| self.detach(shard));
        }
        let is_loaded = self.life.is_live() && !self.subscriptions.lacks_guilds();
        self.held.loaded_at = is_loaded.then(|| self.held.loaded_at.unwrap_or(now));
        let has_just_settled = !self.held.has_settled && self.is_settled(now);
        self.follow_bypass(has_just_settled);
        if has_just_settled {
            self.held.has_settled = true;
            if self.held.missed > 0 && self.gateway.runs_bot && self.gateway.held.is_none() {
                warn!(
                    commands = self.held.missed,
                    "commands failed while the bot was starting; with `--hold-commands 2min`, they would wait for it"
                );
            }
        }
        self.finish_held();
    }

    /// Whether the process gets no events for now.
    pub(super) const fn is_pausing(&self) -> bool {
        self.life.is_ending() || self.held.is_stalled
    }

    /// Acknowledges the finished held commands to their owners.
    pub(super) fn finish_held(&mut self) {
        let Some(held) = self.gateway.held.as_ref() else { return };
        if self.held.queue.is_empty() {
            return;
        }
        self.subscriptions.handle(self.held.queue.take_finished(held, Instant::now()));
        self.acknowledge_progress();
    }

    /// Writes as many held commands as the process may have.
    pub(super) fn write_held(&mut self) {
        let gateway = self.gateway;
        let Some(held) = gateway.held.as_ref() else { return };
        if self.held.queue.is_empty() {
            return;
        }
        let now = Instant::now();
        if self.is_settled(now) && !self.gets_held(now) {
            self.subscriptions.handle(self.held.queue.withhold(held));
            return self.acknowledge_progress();
        }
        while self.is_settled(now)
            && self.progress.has_room()
            && let Some(raw) = self.held.queue.write_next(held, now)
        {
            self.note_waiting_command(now);
            self.share(ShardId(0), || UpdateContent::Held(raw.clone()));
            let event = Event::undecoded(EventName::new("INTERACTION_CREATE"), raw);
            let data = event.data().unwrap_or("null");
            let mended = with_interaction(data);
            // The journal's events may be sent again. A held command must never come twice, so it stays out.
            self.write_own(event.name(), mended.as_deref().unwrap_or(data));
        }
    }

    /// Gives the owners all interactions that are not written, so that they can hold them for the next process.
    pub(super) fn give_back(&mut self) {
        if self.gateway.held.is_none() || self.life.is_assisting() {
            return;
        }
        let (written, unwritten) = self.held.queue.close(Instant::now());
        self.subscriptions.handle(written);
        self.held.has_given_back |= self.subscriptions.give_back(unwritten);
    }

    /// Whether a lost owner may have held this repeated interaction: it may have answered Discord, or even passed the
    /// interaction on as a held command.
    pub(super) fn may_have_been_held(
        &self,
        event: &WaitingEvent,
        data: &str,
        now: Instant,
    ) -> bool {
        let interactions = &self.gateway.interactions;
        let waited = Duration::from_millis(event.waited_ms.into());
        self.gateway.held.is_some()
            && event.is_repeated
            && interactions.age(data, waited, now) + interactions.clock().error() >= HELD_AFTER
    }

    pub(super) fn is_settled(&self, now: Instant) -> bool {
        let has_waited = self.held.loaded_at.is_some_and(|at| now >= at + SETTLES_FOR);
        has_waited && self.life.has_started() && !self.is_pausing()
    }
}
