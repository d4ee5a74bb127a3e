//! Lets a new process of a bot take over from a running one without a gap.
//!
//! The new process has to build its cache first, which takes some seconds. Meanwhile, the old process handles the
//! events that change no guild, such as messages and slash commands. All other events wait for the new process, because
//! its cache needs them. When the new process is ready, the old one gets no more events. If the new process ends before
//! the old one, the old one identifies again and continues.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use tokio::{
    sync::mpsc,
    time::{Instant, interval, sleep_until},
};

use super::{connection::PerNodeConnection, session::interaction_id};
use crate::groups::TakenEvent;
use crate::proxy::{
    connection::frames::{self, BotDisconnect, BotFrame, dispatch},
    session::journal::Journal,
};
use apolo_base::log::info;
use apolo_base::model::{GuildId, ShardShare};
use apolo_discord::guilds::changes_guilds;
use apolo_shards::bot::Event;
use apolo_shards::bot::EventIdentity;

/// How many events can wait until the old process reads them. If there are more, the new process gets them.
const LENT_MAX: usize = 256;

/// The maximum number of events that the old process gets in total, because it remembers all of them.
const LENT_IN_ALL_MAX: usize = 16_384;

/// How often to check whether the new process is still running.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The old process, as the new process's session sees it.
#[derive(Debug)]
pub(super) struct Predecessor {
    /// `None` once the new process has read its guilds.
    lent: Option<mpsc::Sender<TakenEvent>>,
    /// Contains at most as many events as were lent.
    returned: mpsc::UnboundedReceiver<Returned>,
    /// The position in the new process's journal after its last guild. `None` while guilds are sent.
    told: Option<u64>,
    /// Guilds with a change that waits for the new process. All later events of these guilds wait too.
    changed: HashSet<GuildId>,
    left: usize,
}

/// An event that comes back from the old process.
#[derive(Debug)]
pub(super) enum Returned {
    Handled(TakenEvent),
    Unhandled(TakenEvent),
}

/// The events that the old process has been lent. When this is dropped, the new process gets back those that were not
/// handled.
#[derive(Debug)]
pub(super) struct Lent {
    events: mpsc::Receiver<TakenEvent>,
    returned: mpsc::UnboundedSender<Returned>,
    journal: Journal<TakenEvent>,
}

/// Connects an old process with its successor. `sequence` is the sequence number of the old process's last payload.
pub(super) fn succession(sequence: u64, now: Instant) -> (Predecessor, Lent) {
    let (lent, events) = mpsc::channel(LENT_MAX);
    let (returned, back) = mpsc::unbounded_channel();
    let (changed, left) = (HashSet::new(), LENT_IN_ALL_MAX);
    let predecessor = Predecessor { lent: Some(lent), returned: back, told: None, changed, left };
    (predecessor, Lent { events, returned, journal: Journal::after(sequence, now) })
}

impl Predecessor {
    /// Whether the old process may handle this event. This must be called in the order of the events.
    pub(super) fn may_have(&mut self, event: &Event) -> bool {
        if self.lent.is_none() || self.left == 0 {
            return false;
        }
        if changes_guilds(event.name()) {
            self.changed.extend(event.guild());
            return false;
        }
        !is_answer(event.name()) && event.guild().is_none_or(|guild| !self.changed.contains(&guild))
    }

    /// Lends an event to the old process. Returns the event if that process is slow or gone.
    pub(super) fn lend(&mut self, taken: TakenEvent) -> Result<(), TakenEvent> {
        let Some(lent) = &self.lent else { return Err(taken) };
        lent.try_send(taken).map_err(|error| match error {
            mpsc::error::TrySendError::Full(taken) | mpsc::error::TrySendError::Closed(taken) => {
                taken
            }
        })?;
        self.left -= 1;
        Ok(())
    }

    /// Whether the old process still gets events.
    pub(super) const fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// Records that all guilds have been sent to the new process. Its journal has this position now.
    pub(super) const fn told_guilds(&mut self, position: u64) {
        self.told = Some(position);
    }

    /// Stops lending events once the new process has read its guilds.
    pub(super) fn relieve(&mut self, has_read: impl Fn(u64) -> bool) {
        if self.told.is_some_and(has_read) {
            self.lent = None;
        }
    }

    pub(super) fn returned(&mut self) -> Option<Returned> {
        self.returned.try_recv().ok()
    }
}

/// Whether an event answers a command. It is then only for the process that has sent the command.
fn is_answer(name: &str) -> bool {
    matches!(
        name,
        "READY"
            | "RESUMED"
            | "RATE_LIMITED"
            | "GUILD_MEMBERS_CHUNK"
            | "SOUNDBOARD_SOUNDS"
            | "VOICE_SERVER_UPDATE"
    )
}

impl Lent {
    /// All events that the process has read count as handled. The process will soon be stopped on purpose, so its end
    /// does not mean that it has crashed on them.
    fn count_read_as_handled(&mut self) {
        for taken in self.journal.remove_read_if(|_| true) {
            self.give_back(Returned::Handled(taken));
        }
    }

    /// The process has answered an interaction, so this event is handled.
    fn answered(&mut self, interaction: u64) {
        for taken in self.journal.remove_if(|taken| interaction_id(taken) == Some(interaction)) {
            self.give_back(Returned::Handled(taken));
        }
    }

    fn give_back(&self, event: Returned) {
        // If the successor has ended, its events go to the next process anyway.
        let _ = self.returned.send(event);
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.events.close();
        let unread = std::iter::from_fn(|| self.events.try_recv().ok());
        let unhandled: Vec<_> =
            self.journal.remove_if(|_| true).into_iter().chain(unread).collect();
        for taken in unhandled {
            self.give_back(Returned::Unhandled(taken));
        }
    }
}

impl PerNodeConnection<'_> {
    /// Serves a process that has handed over. It returns if the successor has ended, so that this process has to
    /// identify again. The result has the events that it was lent.
    pub(super) async fn assist(
        &mut self,
        share: ShardShare,
        mut lent: Lent,
    ) -> Result<BTreeSet<EventIdentity>, BotDisconnect> {
        info!("a new process of the bot takes over");
        let mut places = BTreeSet::new();
        self.assist_until_end(share, &mut lent, &mut places).await?;
        info!("the new process of the bot has ended, so the one before it takes over again");
        self.hub.claims.successor_failed(share, Instant::now());
        self.socket.write(frames::INVALID_SESSION.to_owned()).await?;
        Ok(places)
    }

    async fn assist_until_end(
        &mut self,
        share: ShardShare,
        lent: &mut Lent,
        places: &mut BTreeSet<EventIdentity>,
    ) -> Result<(), BotDisconnect> {
        let mut check_interval = interval(CHECK_EVERY);
        loop {
            lent.count_read_as_handled();
            if let Some(ping) = lent.journal.ping(Instant::now(), true) {
                self.socket.ping(ping).await?;
                self.socket.flush().await?;
            }
            let next_ping = lent.journal.next_ping();
            tokio::select! {
                heard = self.socket.incoming.recv() => match heard {
                    Some(BotFrame::Pong(payload)) => lent.journal.pong(&payload, Instant::now()),
                    other => self.hear(other, None).await?,
                },
                Some(taken) = lent.events.recv() => {
                    places.insert(taken.place());
                    let (event, sequence) = (taken.event(), lent.journal.next_sequence());
                    let data = event.data().unwrap_or("null");
                    self.socket.write(dispatch(event.name(), sequence, data)).await?;
                    lent.journal.sent(taken);
                }
                Ok(interaction) = self.answered.recv() => lent.answered(interaction),
                () = sleep_until(next_ping) => {}
                () = self.stop.cancelled() => return Err(BotDisconnect::Stopping),
                _ = check_interval.tick() => {
                    self.outgoing.send(&self.hub.registry);
                    if lent.journal.is_silent(Instant::now()) {
                        return Err(BotDisconnect::Gone);
                    }
                    if lent.journal.is_empty() && self.hub.claims.is_free(share, Instant::now()) {
                        return Ok(());
                    }
                }
            }
        }
    }
}
