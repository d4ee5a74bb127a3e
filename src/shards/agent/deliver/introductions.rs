//! Sends guilds to a bot that does not know them yet.
//!
//! When a bot starts, or when a shard moves to it, Discord sends no GUILD_CREATE, because the session continues. So the
//! guilds come from the node's guild copy. Each is queued in its guild's lane, between two events. There, the copy can
//! show the guild exactly as it was at that point.

use std::future::pending;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{Deliverer, HandlerWork, PendingEvent};
use crate::agent::deliver::outcome::HandlerFailure;
use crate::bot::EventPosition;
use apolo_base::log::error;
use apolo_base::model::{GuildId, Sequence};
use apolo_discord::guilds::GuildReader;

/// How many guilds are introduced at the same time. The bot handles them one after the other anyway, and events need
/// room too.
const AT_ONCE_MAX: usize = 32;

/// The guilds of a shard that are still to be introduced.
pub(super) struct Introductions {
    /// Changes when all guilds have to be introduced again. `None` for a bot that wants no guilds.
    rounds: Option<watch::Receiver<u64>>,
    guilds: GuildReader,
    /// The task that lists the guilds for a new round.
    finding: Option<AbortOnDropHandle<Vec<GuildId>>>,
    /// The remaining guilds of this round.
    left: std::vec::IntoIter<GuildId>,
    running: usize,
}

impl Introductions {
    pub(super) fn new(rounds: Option<watch::Receiver<u64>>, guilds: GuildReader) -> Self {
        let left = Vec::new().into_iter();
        let mut introductions = Self { rounds, guilds, finding: None, left, running: 0 };
        introductions.begin();
        introductions
    }

    /// Starts again with all guilds. Those that the bot already knows cost very little.
    pub(super) fn begin(&mut self) {
        if self.rounds.is_some() {
            let guilds = self.guilds.clone();
            let finding = tokio::spawn(async move { guilds.ids().await });
            self.finding = Some(AbortOnDropHandle::new(finding));
        }
    }

    /// The same after the running introductions have been aborted.
    pub(super) fn restart(&mut self) {
        self.running = 0;
        self.begin();
    }

    /// Waits until there are guilds to introduce. Cancel safe.
    pub(super) async fn due(&mut self) {
        loop {
            if let Some(finding) = &mut self.finding {
                self.left = finding.await.unwrap_or_default().into_iter();
                self.finding = None;
                return;
            }
            let Some(rounds) = &mut self.rounds else { return pending().await };
            tokio::select! {
                changed = rounds.changed() => if changed.is_err() {
                    // The bot is gone, and the shard will stop too.
                    return pending().await;
                },
                () = self.guilds.filled() => {}
            }
            self.begin();
        }
    }

    pub(super) const fn started(&mut self) {
        self.running += 1;
    }

    pub(super) const fn finished(&mut self) {
        self.running -= 1;
    }

    fn next(&mut self) -> Option<GuildId> {
        if self.running < AT_ONCE_MAX { self.left.next() } else { None }
    }
}

impl Deliverer {
    /// Starts as many introductions as there is room for.
    pub(super) fn start_introductions(&mut self) {
        while self.has_room()
            && self.may_show_guilds()
            && let Some(guild) = self.introductions.next()
        {
            let position = EventPosition {
                session: self.window.session(),
                sequence: self.window.taken(),
                redelivered: false,
            };
            let before = Sequence(self.window.taken().0 + 1);
            let work = HandlerWork::Guild { guild, before };
            let pending = PendingEvent { work, position, generation: self.tracker.generation() };
            if let Some(pending) = self.lanes.wait(Some(guild), pending) {
                self.start_handler(pending, Some(Some(guild)));
            }
        }
    }

    /// Notes how an introduction ended. If it failed, the bot still gets the guild's events.
    pub(super) fn note_introduction(&mut self, failure: Option<HandlerFailure>) {
        if let Some(failure) =
            failure.filter(|failure| !matches!(failure, HandlerFailure::Unhandled))
        {
            self.outcomes.failed(&failure);
            let failure = failure.to_string();
            error!(shard = self.shared.shard.0, ?failure, "a guild handler failed");
        }
    }
}
