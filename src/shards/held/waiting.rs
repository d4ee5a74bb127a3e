//! The held commands of one shard, at its owner. Time is an argument.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{sync::oneshot::error::TryRecvError, time::Instant};

use super::{HeldCommands, interaction::Interaction, notes::NoteTask};
use apolo_base::model::{Checkpoint, Epoch, GuildId};

/// An interaction is held when it is this old, and no process has got it. Discord allows 3 s.
pub const HELD_AFTER: Duration = Duration::from_secs(2);

/// After this time, an acknowledgement would reach Discord too late.
pub(crate) const HELD_BEFORE: Duration = Duration::from_millis(2_800);

/// An interaction in a backlog.
#[derive(Clone, Debug)]
pub(crate) struct WaitingCommand {
    pub(crate) position: Checkpoint,
    pub(crate) guild: Option<GuildId>,
    /// The whole payload.
    pub(crate) raw: Arc<String>,
    /// When it has arrived.
    pub(crate) at: Instant,
}

/// What becomes of an interaction that no process has got.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Offer {
    /// It is held, or its user gets a notice. No process may get it with its real token.
    Taken,
    /// It stays an ordinary event.
    Declined,
}

/// Dropping it edits the notes of the commands that no process may have.
#[derive(Debug)]
pub(crate) struct WaitingCommands {
    held: HeldCommands,
    /// An earlier owner may have delivered any interaction that was made before this time.
    since: Instant,
    followed_at: Instant,
    commands: BTreeMap<Checkpoint, KeptCommand>,
}

#[derive(Debug)]
struct KeptCommand {
    command: WaitingCommand,
    user: u64,
    stage: KeptStage,
    note: NoteTask,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum KeptStage {
    Acknowledging,
    /// Its payload has the marked token.
    Ready,
    /// It was sent to this claim. Only its entry node can say that it was not written.
    Sent(Epoch),
}

impl WaitingCommands {
    pub(crate) const fn new(held: HeldCommands, now: Instant) -> Self {
        Self { held, since: now, followed_at: now, commands: BTreeMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// The guild of each held command.
    pub(crate) fn guilds(&self) -> impl Iterator<Item = Option<GuildId>> {
        self.commands.values().map(|kept| kept.command.guild)
    }

    /// How long the bot may be away before nothing is held any more.
    pub(crate) fn within(&self) -> Duration {
        self.held.0.within
    }

    /// When [`Self::follow`] was last called.
    pub(crate) const fn followed_at(&self) -> Instant {
        self.followed_at
    }

    /// Holds an interaction that was never written to a process. `None` until it is [`HELD_AFTER`] old.
    pub(crate) fn hold(&mut self, command: WaitingCommand, now: Instant) -> Option<Offer> {
        let Some(interaction) = self.read(&command.raw, now) else { return Some(Offer::Declined) };
        if self.held.age(&interaction, command.at, now) < HELD_AFTER {
            return None;
        }
        let user = interaction.user;
        if self.has_user(user) {
            self.held.refuse(interaction, command.at);
            return Some(Offer::Taken);
        }
        let Some(note) = self.held.keep(interaction, Arc::clone(&command.raw), command.at) else {
            return Some(Offer::Declined);
        };
        let stage = KeptStage::Acknowledging;
        self.commands.insert(command.position, KeptCommand { command, user, stage, note });
        Some(Offer::Taken)
    }

    /// Answers an interaction of any age with a notice, if its user has a held one.
    pub(crate) fn refuse_repeat(&self, raw: &str, at: Instant, now: Instant) -> Offer {
        let interaction = if self.is_empty() { None } else { self.read(raw, now) };
        interaction.filter(|interaction| self.has_user(interaction.user)).map_or(
            Offer::Declined,
            |repeat| {
                self.held.refuse(repeat, at);
                Offer::Taken
            },
        )
    }

    /// Returns the commands that must be sent now. `claim_of` names the latest claim on a guild's bot shard, and says
    /// whether its process gets events.
    pub(crate) fn follow(
        &mut self,
        claim_of: impl Fn(Option<GuildId>) -> (Epoch, bool),
        now: Instant,
    ) -> Vec<WaitingCommand> {
        let within = self.within();
        let mut due = Vec::new();
        self.followed_at = now;
        self.commands.retain(|_, kept| {
            let is_in_time = now < kept.command.at + within;
            if kept.stage == KeptStage::Acknowledging {
                match kept.note.marked.try_recv() {
                    Ok(raw) => {
                        kept.command.raw = raw;
                        kept.stage = KeptStage::Ready;
                    }
                    Err(error) => return is_in_time && error == TryRecvError::Empty,
                }
            }
            let (claim, is_served) = claim_of(kept.command.guild);
            if kept.stage == KeptStage::Ready && is_served && is_in_time {
                kept.stage = KeptStage::Sent(claim);
                due.push(kept.command.clone());
            }
            is_in_time && (kept.stage == KeptStage::Ready || kept.stage == KeptStage::Sent(claim))
        });
        due
    }

    /// The entry node is done with these events. Their users may send further commands.
    pub(crate) fn handled(&mut self, events: &[Checkpoint]) {
        for position in events {
            if self
                .commands
                .get(position)
                .is_some_and(|kept| matches!(kept.stage, KeptStage::Sent(_)))
            {
                self.commands.remove(position);
            }
        }
    }

    /// The entry node of this claim has not written this event, and never will.
    pub(crate) fn take_back(&mut self, position: Checkpoint, claim: Epoch) {
        let kept = self.commands.get_mut(&position);
        if let Some(kept) = kept.filter(|kept| kept.stage == KeptStage::Sent(claim)) {
            kept.stage = KeptStage::Ready;
        }
    }

    fn read(&self, raw: &str, now: Instant) -> Option<Interaction> {
        let clock = &self.held.0.clock;
        let own = now.saturating_duration_since(self.since);
        Interaction::read(raw).filter(|interaction| clock.is_younger_than(interaction.id, own, now))
    }

    fn has_user(&self, user: u64) -> bool {
        self.commands.values().any(|kept| kept.user == user)
    }
}

impl Drop for KeptCommand {
    fn drop(&mut self) {
        if let (KeptStage::Sent(_), Some(passed_on)) = (self.stage, self.note.passed_on.take()) {
            let _ = passed_on.send(());
        }
    }
}
