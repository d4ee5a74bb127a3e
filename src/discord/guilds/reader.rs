//! The side of a copy that consumers use.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::{oneshot, watch};

use super::{
    GuildFiller,
    file::record::READY,
    queue::{GuildCopyCondition, GuildCopyId, GuildCopyWork, WorkQueue},
};
use apolo_base::model::{GuildId, Sequence};

/// Shows the guilds of one shard. After the [`super::GuildCopy`] is dropped, it has no guilds.
///
/// Each call sees everything that was taken before it. While the file is still being read, calls wait.
#[derive(Clone, Debug)]
pub struct GuildReader {
    /// `None` if the node keeps no copies.
    copy: Option<Source>,
    /// Whether the node is meant to keep copies.
    is_wanted: bool,
    lack: Arc<Lack>,
}

/// What the clones of a reader tell each other about missing guilds.
#[derive(Debug, Default)]
struct Lack {
    is_awaited: AtomicBool,
    needs_survey: AtomicBool,
}

/// Identifies a period in which a copy was complete and up to date.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Revision(u32);

#[derive(Clone, Debug)]
struct Source {
    queue: Arc<WorkQueue>,
    id: GuildCopyId,
    standing: watch::Receiver<GuildCopyCondition>,
    /// The number of fills that [`GuildReader::filled`] has already reported.
    fills: u32,
}

impl GuildReader {
    pub(super) fn new(
        copy: Option<(Arc<WorkQueue>, GuildCopyId, watch::Receiver<GuildCopyCondition>)>,
        is_wanted: bool,
    ) -> Self {
        let copy = copy.map(|(queue, id, standing)| Source { queue, id, standing, fills: 0 });
        Self { copy, is_wanted, lack: Arc::default() }
    }

    /// Returns the `d` of a guild's GUILD_CREATE, as the guild was before the event `before`. That event must be above
    /// the committed checkpoint. `Sequence(u64::MAX)` returns the newest state. Returns `None` if the guild is unknown,
    /// or if the bot was not in it at that time.
    ///
    /// `unavailable` is `true` while Discord reports an outage of the guild. The other fields are then as they were
    /// before the outage, or missing. Presences are always the newest known ones.
    pub async fn guild(&self, id: GuildId, before: Sequence) -> Option<String> {
        let has_presences = self.has_presences();
        self.ask(|answer| GuildCopyWork::Guild { id, before, has_presences, answer }).await?
    }

    /// Whether the shard's session has the intent for presences.
    pub(super) fn has_presences(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.queue.has_presences.load(Ordering::Relaxed))
    }

    /// Returns the `d` of the last READY, without its guilds. The bot's user in it is up to date.
    pub async fn ready(&self) -> Option<String> {
        self.guild(READY, Sequence(u64::MAX)).await
    }

    /// Like [`Self::ready`], but empty if READY is among what the copy [lacks](Self::is_lacking). `None` if it is closed.
    pub async fn ready_or_empty(&self) -> Option<String> {
        let id = READY;
        let before = Sequence(u64::MAX);
        let has_presences = false;
        let ready =
            self.ask(|answer| GuildCopyWork::Guild { id, before, has_presences, answer }).await?;
        ready.or_else(|| self.is_lacking().then(String::new))
    }

    /// The guilds in the copy that the bot is in now, in ascending order.
    pub async fn ids(&self) -> Vec<GuildId> {
        self.ids_before(Sequence(u64::MAX)).await
    }

    /// The guilds that the bot was in before the event `before`, which must be above the committed checkpoint. While
    /// Discord repeats events that the copy has already taken, this differs from [`GuildReader::ids`].
    pub async fn ids_before(&self, before: Sequence) -> Vec<GuildId> {
        self.ask(|answer| GuildCopyWork::Ids { before, answer }).await.unwrap_or_default()
    }

    /// Whether the bot is in this guild now, and the copy has it.
    pub(super) async fn holds(&self, id: GuildId) -> bool {
        self.ask(|answer| GuildCopyWork::HasGuild(id, answer)).await.unwrap_or_default()
    }

    /// Whether guilds may be missing or outdated that Discord does not send again in the shard's session. They then
    /// come from another node or from a survey, after which [`GuildReader::filled`] returns.
    #[must_use]
    pub fn is_lacking(&self) -> bool {
        self.copy
            .as_ref()
            .is_some_and(|copy| *copy.standing.borrow() == GuildCopyCondition::Lacking)
    }

    /// Sets whether a process of the bot waits for missing guilds.
    pub fn set_awaited(&self, is_awaited: bool) {
        self.lack.is_awaited.store(is_awaited, Ordering::Relaxed);
    }

    pub fn is_awaited(&self) -> bool {
        self.lack.is_awaited.load(Ordering::Relaxed)
    }

    /// Sets whether guilds are missing that no other node has.
    pub fn set_needs_survey(&self, needs_survey: bool) {
        self.lack.needs_survey.store(needs_survey, Ordering::Relaxed);
    }

    pub fn needs_survey(&self) -> bool {
        self.lack.needs_survey.load(Ordering::Relaxed)
    }

    /// Whether the file has not been read yet, so that the copy may still turn out to be incomplete.
    pub fn is_opening(&self) -> bool {
        self.copy
            .as_ref()
            .is_some_and(|copy| *copy.standing.borrow() == GuildCopyCondition::Opening)
    }

    /// Like [`Self::is_lacking`], but after the copy has taken all events that wait for it.
    pub async fn is_still_lacking(&self) -> bool {
        self.holds(READY).await;
        self.is_lacking()
    }

    /// Whether all guilds are up to date, or were when the node suspended its copies. False while the file is being
    /// read, and while guilds are missing.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let is_whole = |standing: &GuildCopyCondition| {
            matches!(standing, GuildCopyCondition::Whole { .. } | GuildCopyCondition::GivenUp)
        };
        self.copy.as_ref().is_some_and(|copy| is_whole(&copy.standing.borrow()))
    }

    /// Whether the copy is not kept up to date, because the disk is nearly full or can't be written.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.copy.as_ref().map_or(self.is_wanted, |copy| {
            copy.queue.is_closed() || *copy.standing.borrow() == GuildCopyCondition::GivenUp
        })
    }

    /// Whether a guild that was just read may be outdated, or missing although the bot is in it.
    pub fn is_outdated(&self) -> bool {
        let is_outdated = |standing| {
            matches!(standing, GuildCopyCondition::Lacking | GuildCopyCondition::GivenUp)
        };
        self.copy.as_ref().is_some_and(|copy| is_outdated(*copy.standing.borrow()))
    }

    /// Returns `None` while guilds may be missing or outdated. Guilds that were read between two equal revisions are
    /// right. All others must be read again once there is a revision.
    pub fn revision(&self) -> Option<Revision> {
        match *self.copy.as_ref()?.standing.borrow() {
            GuildCopyCondition::Whole { fills } => Some(Revision(fills)),
            _ => None,
        }
    }

    /// Waits until the copy has a [`revision`](Self::revision). Cancel safe.
    pub async fn up_to_date(&self) {
        let Some(copy) = &self.copy else { return pending().await };
        let mut standing = copy.standing.clone();
        if standing.wait_for(|now| matches!(now, GuildCopyCondition::Whole { .. })).await.is_err() {
            // The copy is closed.
            pending().await
        }
    }

    /// Waits until missing guilds have been added. Each time is reported once. Cancel safe.
    pub async fn filled(&mut self) {
        let Some(copy) = &mut self.copy else { return pending().await };
        let before = copy.fills;
        let is_filled = |now: &GuildCopyCondition| matches!(now, GuildCopyCondition::Whole { fills } if *fills > before);
        let now = copy.standing.wait_for(is_filled).await.map(|now| *now);
        match now {
            Ok(GuildCopyCondition::Whole { fills }) => copy.fills = fills,
            // The copy is closed.
            _ => pending().await,
        }
    }

    /// Returns a filler, which adds missing guilds. `None` if the node keeps no copies.
    #[must_use]
    pub fn filler(&self) -> Option<GuildFiller> {
        self.copy.as_ref().map(|copy| GuildFiller::new(Arc::clone(&copy.queue), copy.id))
    }

    /// Waits until the disk stalls. Calls get no answer meanwhile. Cancel safe.
    pub(super) async fn stalled(&self) {
        let Some(copy) = &self.copy else { return pending().await };
        copy.queue.steps.stalled().await;
    }

    pub(super) async fn ask<T>(
        &self,
        work: impl FnOnce(oneshot::Sender<T>) -> GuildCopyWork,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.push(work(answer));
        answered.await.ok()
    }

    pub(super) fn push(&self, work: GuildCopyWork) {
        if let Some(copy) = &self.copy {
            copy.queue.push(copy.id, work);
        }
    }
}
