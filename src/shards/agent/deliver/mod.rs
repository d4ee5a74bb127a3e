//! Delivers events from a shard's queue to the bot's handlers.
//!
//! The [`Deliverer`] waits, commits and calls the bot. Its parts keep the state:
//!
//! | part | knows |
//! |---|---|
//! | `window` | how far delivery may be ahead of the committed checkpoint, and which events are repeats |
//! | `lanes` | which events wait: handlers of one guild run in order, those of different guilds concurrently |
//! | `tracker` | which events are finished |
//! | `unfinished` | which events start again after a lapse of the lease |
//! | `backlog` | the limits that the cluster's gateway sets |
//! | `guild_counter`, `outcome`, `progress` | what the agent reports: the shard's [`Progress`] |
//! | `introductions` | what the bot has to be told about its guilds |
//! | `resharding` | which events are compared or skipped, and when the shard pauses |
//!
//! Order of calls: [`Deliverer::new`], then [`Deliverer::run`], which takes items from the queue. An event goes to
//! `dispatch`, and from there to `start_handler`. When the handler has finished, `record_outcome` marks the event.
//!
//! The member counts of guilds are committed (`CountGuilds`) before the checkpoint passes them, because a RESUME does
//! not bring them again. If the shard stops before all groups of consumers have acknowledged an event, the outcome is
//! `LeftToNextOwner`, and the checkpoint stays before that event.

mod backlog;
mod guild_counter;
mod handlers;
mod introductions;
mod lanes;
pub(super) mod outcome;
pub(super) mod progress;
pub(super) mod resharding;
mod sessions;
#[cfg(test)]
mod tests;
mod tracker;
mod unfinished;
mod window;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::{BoxFuture, join};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use self::resharding::ShardRole;
use super::report::{
    live_guild_counts::LiveGuildCounts, uncommitted_guild_counts::UncommittedGuildCounts,
};
use crate::backlog::{BacklogFeed, KeptByDiscord};
use crate::bot::{Context, DynBot, EventPosition, Notice, ShardContext};
use apolo_base::log::debug;
use apolo_base::model::{Checkpoint, Sequence, Session, SessionNumber, when_woken};
use apolo_consensus::state::resharding::CallChanges;
use apolo_consensus::state::{State, claims::BacklogNote};
use apolo_discord::gateway::{
    Dispatch, EventTypeFlags, Feed, FeedMarker, GatewayItem, HARMLESS_HOLE_MAX, Interactions,
    Oddity, ReplayBuffer,
};
use apolo_discord::guilds::GuildCopy;
use backlog::BacklogLink;
use guild_counter::GuildCounter;
use lanes::Lanes;
use outcome::Outcomes;
use progress::{Progress, ProgressPublisher};
use tracker::Tracker;

use handlers::{FinishedHandler, HandlerWork, PendingEvent};
use introductions::Introductions;
use unfinished::UnfinishedEvents;
use window::{AHEAD_WITH_BACKLOG_MAX, BATCH, DeliveryWindow, WindowSize};

/// How many handlers of a shard may run at once. A shard has at most 2,500 guilds, most of them idle, and more handlers
/// than this would only wait for the same database.
const RUNNING_MAX: usize = 256;

/// How many events may wait for running handlers of their guilds. At this number, the deliverer takes nothing more from
/// the queue. The queue then fills up, and the connection falls behind. This bounds the memory for events.
const WAITING_MAX: usize = 1_024;

/// The same in bytes, because a chunk of members has half a megabyte. It is as much as the queue holds.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// How many bytes of events the bot may have without having finished or acknowledged them.
const UNFINISHED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How many notices may wait for a slow notice handler. If there are more, events wait too.
const NOTICES_MAX: usize = 256;

/// How long the copy of the guilds may take to write its last changes when the shard stops. Events whose changes are
/// not written by then are delivered again.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// For how long after a stop handlers still start for events that others have overtaken. All other events of the shard
/// wait meanwhile, and an interaction must be answered within 3 s.
const OVERTAKEN_WITHIN: Duration = Duration::from_secs(2);

/// Stores sessions, so that the next process or the next owner can resume them.
pub(crate) trait SessionLog: Send + Sync {
    /// Returns when the session is durable, or `false` if this node no longer owns the shard.
    fn start_session(&self, session: Session) -> BoxFuture<'_, bool>;
    /// Returns when it is durable that the session is lost, or `false` if this node no longer owns the shard.
    fn lose_session(&self, session: SessionNumber) -> BoxFuture<'_, bool>;
    /// Returns when it is durable which bot shards miss events, or when that can't be made durable.
    fn note_backlog(&self, note: Option<BacklogNote>) -> BoxFuture<'_, ()>;
    /// Returns when it is durable that later owners skip these events, or when that can't be made durable.
    fn skip_events(&self, session: SessionNumber, events: Vec<Sequence>) -> BoxFuture<'_, ()>;
    /// Returns when it is durable which voice calls the old sessions have, or `false` if this node no longer owns the
    /// shard.
    fn note_calls(&self, changes: CallChanges) -> BoxFuture<'_, bool>;
}

/// Delivers one shard's events.
pub(crate) struct Deliverer {
    bot: Arc<dyn DynBot>,
    shared: Arc<ShardContext>,
    contexts: watch::Receiver<Arc<ShardContext>>,
    log: Arc<dyn SessionLog>,
    progress: ProgressPublisher,
    notices: mpsc::Sender<(Context, Notice)>,
    window: DeliveryWindow,
    tracker: Tracker,
    states: watch::Receiver<Arc<State>>,
    report_early: Arc<Notify>,
    /// Whether the handlers of the session had their time to finish, and none has started since.
    drained: bool,
    lanes: Lanes<PendingEvent>,
    running: JoinSet<FinishedHandler>,
    unfinished: UnfinishedEvents,
    guild_counter: GuildCounter,
    outcomes: Outcomes,
    wanted: EventTypeFlags,
    /// The node's copy of the shard's guilds.
    guilds: GuildCopy,
    introductions: Introductions,
    backlog: BacklogLink,
    role: ShardRole,
    interactions: Interactions,
    /// No earlier owner has delivered an event that was made after this time.
    began: Instant,
}

/// Delivery has ended because the node lost the shard.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct FenceClosed;

/// The inputs of a deliverer.
pub(crate) struct DeliveryStart {
    pub(crate) bot: Arc<dyn DynBot>,
    /// The shard's context, which is replaced with each new lease.
    pub(crate) contexts: watch::Receiver<Arc<ShardContext>>,
    pub(crate) log: Arc<dyn SessionLog>,
    pub(crate) progress: Arc<Mutex<Progress>>,
    /// Asks for an early report.
    pub(crate) report_early: Arc<Notify>,
    /// The checkpoint that the shard is resumed from.
    pub(crate) session: SessionNumber,
    pub(crate) handled: Sequence,
    /// Whether the cluster has no report of the shard, or none since it stopped in an orderly way.
    pub(crate) unreported: bool,
    /// The guild counts up to the checkpoint.
    pub(crate) live_counts: LiveGuildCounts,
    /// The guild counts from here on.
    pub(crate) uncommitted: Arc<Mutex<UncommittedGuildCounts>>,
    /// The node's copy of the shard's guilds.
    pub(crate) guilds: GuildCopy,
    /// Keeps the events for processes on the cluster's gateway.
    pub(crate) backlog: Option<BacklogFeed>,
    /// The shard's part in a resharding.
    pub(crate) role: ShardRole,
    /// Tells the age of an interaction.
    pub(crate) interactions: Interactions,
}

impl Deliverer {
    /// Creates a deliverer, and starts a task that passes notices to the bot.
    pub(crate) fn new(start: DeliveryStart) -> Self {
        let DeliveryStart { bot, log, progress, report_early, backlog, role, .. } = start;
        let DeliveryStart {
            session, handled, unreported, live_counts, uncommitted, guilds, ..
        } = start;
        let mut contexts = start.contexts;
        let shared = Arc::clone(&contexts.borrow_and_update());
        let wanted = bot.events();
        let has_backlog = shared.states.borrow().claims().total().is_some();
        let size = WindowSize::of(has_backlog);
        let checkpoint = Checkpoint { session, sequence: handled };
        let window = if unreported {
            DeliveryWindow::after_stop(checkpoint)
        } else {
            DeliveryWindow::after_crash(checkpoint, size)
        };
        let introductions = Introductions::new(bot.introductions(), guilds.reader());
        let (notices, inbox) = mpsc::channel(NOTICES_MAX);
        tokio::spawn(sessions::pass_notices(Arc::clone(&bot), inbox));
        Self {
            bot,
            log,
            progress: ProgressPublisher::new(progress),
            notices,
            window,
            tracker: Tracker::new(handled),
            states: shared.states.clone(),
            report_early,
            drained: false,
            lanes: Lanes::default(),
            running: JoinSet::new(),
            unfinished: UnfinishedEvents::default(),
            guild_counter: GuildCounter::new(live_counts, uncommitted),
            outcomes: Outcomes::default(),
            wanted,
            guilds,
            introductions,
            backlog: BacklogLink::new(backlog),
            role,
            interactions: start.interactions,
            began: Instant::now(),
            shared,
            contexts,
        }
    }

    /// Delivers events until `stop`. Then lets handlers finish for at most `grace`.
    ///
    /// # Errors
    ///
    /// [`FenceClosed`] if this node has lost the shard.
    pub(crate) async fn run(
        mut self,
        mut feed: Feed,
        stop: CancellationToken,
        grace: Duration,
    ) -> Result<(), FenceClosed> {
        let mut stopped = std::pin::pin!(when_woken(stop.cancelled()));
        let mut batch = Vec::with_capacity(BATCH);
        if self.window.is_unreported() {
            self.report_early.notify_one();
            self.read_committed_checkpoint();
        }
        self.read_backlog_limits();
        self.tell_resharded().await;
        self.follow_resharding().await?;
        loop {
            self.wait_for_lease().await?;
            feed.limit_bytes(self.backlog.queue_bytes_max());
            let most = self.window.batch_max();
            // 1. Wait for a finished handler, for new items, or for anything else to do.
            let taken = tokio::select! {
                biased;
                () = &mut stopped => break,
                () = self.shared.lapsed.cancelled() => continue,
                Some(done) = self.running.join_next(), if !self.running.is_empty() => {
                    self.note_finished_handler(done);
                    0
                }
                () = self.backlog.changed() => 0,
                () = self.role.changed() => 0,
                () = self.guilds.changed(), if self.progress.waits_for_copy() => 0,
                () = self.introductions.due(), if self.has_room() => 0,
                changed = self.states.changed(), if self.window.awaits_commit(self.window_size()) => {
                    if changed.is_err() {
                        break;
                    }
                    self.read_committed_checkpoint();
                    0
                }
                taken = feed.recv_many(&mut batch, most), if self.has_room() => {
                    if taken == 0 {
                        break;
                    }
                    taken
                }
            };
            // 2. Handle the new items, then publish the progress.
            self.take_items(batch.drain(..taken)).await?;
            if self.backlog.feed().is_some_and(BacklogFeed::is_withdrawn) {
                stop.cancel();
            }
        }
        // 3. After a stop: let running handlers finish, and leave the waiting events to the next owner.
        self.stop(grace).await;
        Ok(())
    }

    async fn take_items(
        &mut self,
        items: impl Iterator<Item = GatewayItem>,
    ) -> Result<(), FenceClosed> {
        for item in items {
            self.wait_for_lease().await?;
            match item {
                GatewayItem::Dispatch(dispatch) => self.dispatch(dispatch),
                GatewayItem::Marker(marker) => self.take_marker(marker).await?,
            }
        }
        self.start_introductions();
        self.follow_resharding().await?;
        self.publish_progress();
        Ok(())
    }

    async fn stop(&mut self, grace: Duration) {
        let backlog = std::mem::take(&mut self.backlog);
        let _ = timeout(grace, join(self.finish_handlers(), backlog.stop())).await;
        self.backlog = backlog;
        let _ = timeout(FLUSH_WITHIN, self.guilds.flush()).await;
        self.publish_progress();
        let _ = timeout(FLUSH_WITHIN, self.commit_final_note()).await;
    }

    /// Events that others have overtaken are still delivered. The checkpoint can't pass them, so the next owner would
    /// deliver those others again.
    async fn finish_handlers(&mut self) -> Result<(), FenceClosed> {
        let delivered = self.window.delivered();
        self.lanes.retain_waiting(|pending| pending.position.sequence < delivered);
        if let Ok(drained) = timeout(OVERTAKEN_WITHIN, self.wait_for_handlers()).await {
            return drained;
        }
        self.lanes.clear_waiting();
        self.wait_for_handlers().await
    }

    /// Tells the next owner exactly which events the stopped shard takes with it.
    async fn commit_final_note(&mut self) {
        self.read_committed_checkpoint();
        let Some(backlog) = self.backlog.feed() else { return };
        let checkpoint = self.progress.kept().max(self.window.committed());
        let handled = backlog.handled_early(checkpoint);
        if !handled.is_empty() {
            self.log.skip_events(self.window.session(), handled).await;
        }
        let note = backlog.final_note(checkpoint);
        if note.as_ref() != self.states.borrow().backlog_notes().get(&self.shared.shard) {
            self.log.note_backlog(note).await;
        }
        // The next owner would take the events that have only waited here for repeats, and drop them.
        let Some(handled) = backlog.end_unread(checkpoint) else { return };
        let shard = self.shared.shard;
        let skips_them = |state: &Arc<State>| {
            handled.iter().all(|event| {
                state.skipped_by(shard).is_some_and(|skipped| skipped.contains(*event))
            })
        };
        if self.states.wait_for(skips_them).await.is_ok() {
            self.progress.limit_delivered(checkpoint);
            if backlog.forbids_repeats() {
                self.progress.limit_inherited(checkpoint);
            }
        }
    }

    fn window_size(&self) -> WindowSize {
        WindowSize::of(self.backlog.is_serving())
    }

    fn has_room(&self) -> bool {
        self.lanes.waiting() < WAITING_MAX
            && self.lanes.waiting_bytes() < WAITING_BYTES_MAX
            && self.running.len() < RUNNING_MAX
            && self.unfinished.bytes() < UNFINISHED_BYTES_MAX
            // Even an endless window waits for handlers, which bounds the memory for their events.
            && (self.tracker.open() as u64) < AHEAD_WITH_BACKLOG_MAX
            && self.window.has_room(self.window_size())
            && !self.role.is_stopped()
            && !self.backlog.is_full()
    }

    /// Reads the backlog's limits. Returns how far the checkpoint may go.
    fn read_backlog_limits(&mut self) -> Sequence {
        let buffer = ReplayBuffer::of(self.guild_counter.totals().guilds)
            .min(self.role.received.buffer_limit());
        self.guilds.limit_checkpoint_delay(buffer.half());
        self.backlog.note_kept(KeptByDiscord { buffer, named: self.role.received.named() });
        self.backlog.read_limits(self.window.position(self.tracker.handled()))
    }

    /// Reads from the state how far the shard's checkpoint is committed, and whether the shard is reported as running.
    fn read_committed_checkpoint(&mut self) {
        let state = self.states.borrow_and_update();
        let Some(shard) = state.shard(self.shared.shard) else { return };
        if self.window.note_committed(shard.checkpoint()) {
            self.guilds.committed(self.backlog.oldest_needed(self.window.committed()));
        }
        if shard.epoch() == Some(self.shared.epoch) && shard.health().last_check.is_some() {
            self.window.note_reported();
        }
    }

    async fn take_marker(&mut self, marker: FeedMarker) -> Result<(), FenceClosed> {
        match marker {
            FeedMarker::SessionStarted(session) => self.begin_session(session).await?,
            FeedMarker::SessionLost { session, after, received, reason } => {
                self.end_session(session, after, received, reason).await?;
            }
            FeedMarker::Rewound { session, after } if session == self.window.session() => {
                self.tracker.end_generation();
                self.tracker.restart(after);
                self.window.rewind(after);
                self.unfinished = UnfinishedEvents::default();
                self.lanes.clear_waiting();
                // Guilds to introduce may have been among the dropped items.
                self.introductions.begin();
            }
            FeedMarker::Rewound { .. } => {}
            FeedMarker::Connected { resumed } => {
                // Comes after a replay, whose events have all been passed to handlers by then.
                debug!(shard = self.shared.shard.0, resumed, "connected");
                self.window.note_replayed();
                self.guilds.note_replayed();
                self.send_notice(Notice::ShardReady { resumed }).await;
            }
            FeedMarker::Disconnected { reason } => {
                self.send_notice(Notice::ShardDisconnected { reason }).await
            }
        }
        Ok(())
    }

    fn dispatch(&mut self, dispatch: Dispatch) {
        let Dispatch { name, json, sequence, oddity } = dispatch;
        if let Some(Oddity::Gap { after }) = oddity {
            self.note_hole(after, sequence);
        }
        let raw = Arc::new(json);
        self.window.note_taken(sequence);
        if name.as_str() == "RESUMED" {
            self.window.note_resumed();
        }
        self.tracker.begin(sequence);
        self.guilds.take(name.as_str(), sequence, &raw);
        if self.role.has_guilds() {
            self.guild_counter.observe(&name, &raw, self.window.position(sequence));
        }
        if !self.record_for_resharding(name.as_str(), &raw, sequence) {
            return;
        }
        let redelivered = self.window.is_redelivery(sequence);
        let position = EventPosition { session: self.window.session(), sequence, redelivered };
        let redelivered = redelivered && !self.is_new_interaction(name.as_str(), &raw, sequence);
        self.backlog.push(EventPosition { redelivered, ..position }, &name, &raw);
        let work = HandlerWork::Event { name, raw };
        let pending = PendingEvent { work, position, generation: self.tracker.generation() };
        self.start_in_turn(pending);
    }

    /// Tells the copy of the guilds if Discord has left out the events between these two.
    fn note_hole(&mut self, after: Sequence, before: Sequence) {
        let last = Sequence(before.0.saturating_sub(1));
        if last.0.saturating_sub(after.0) > HARMLESS_HOLE_MAX
            && self.role.received.has_omitted_from(self.window.position(last))
        {
            self.guilds.omit(last);
        }
    }

    /// Whether this is an interaction that no earlier owner can have delivered. An entry node drops a marked one unless it
    /// can tell that itself, and it knows Discord's time less exactly than the node at which interactions arrive.
    ///
    /// The end of the replay alone does not prove it, because a replay may contain an earlier RESUMED.
    fn is_new_interaction(&self, name: &str, payload: &str, sequence: Sequence) -> bool {
        name == "INTERACTION_CREATE"
            && self.window.follows_replay(sequence)
            && self.interactions.is_younger_than(payload, self.began.elapsed(), Instant::now())
    }

    fn publish_progress(&mut self) {
        if let Some(backlog) = self.backlog.feed() {
            backlog.note_replay(self.window.position(self.window.inherited()));
        }
        let handled = self.read_backlog_limits();
        self.window.note_heartbeats(self.role.received.heartbeats(), self.role.received.sequence());
        if self.window.is_filling() {
            self.read_committed_checkpoint();
        }
        self.progress.publish(Progress {
            session: self.window.session(),
            handled,
            written: self.guilds.written(),
            delivered: self.window.delivered(),
            inherited: self.window.inherited(),
            totals: self.guild_counter.totals(),
            open: self.tracker.open(),
            outcomes: self.outcomes.totals(),
        });
        if self.window.take_early_report(handled, self.window_size(), Instant::now()) {
            self.report_early.notify_one();
        }
    }
}
