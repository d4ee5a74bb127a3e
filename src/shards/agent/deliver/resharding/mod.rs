//! A shard's part in a resharding.
//!
//! | shard | its events |
//! |---|---|
//! | live | are delivered, except for those that an old shard has delivered, and during a pause |
//! | new, before the switch | only change its copy of the guilds; its checkpoint follows the leader's comparison |
//! | old, after the switch | are only searched for the ends and the servers of its voice calls |
//!
//! Until the switch, both sets give the leader a `fingerprint` of each event. `pause` stops a live shard, and `calls`
//! finds the voice calls of old sessions.

mod calls;
pub(crate) mod fingerprint;
mod pause;

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use self::{
    calls::OldCalls,
    fingerprint::{fingerprint, is_answer},
    pause::{Pause, PauseStage},
};
use super::{Deliverer, FenceClosed};
use crate::agent::tap::{ShardActivity, ShardTap, TapOrders, TappedEvent};
use crate::backlog::{BacklogFeed, BacklogFlow};
use crate::bot::{Context, EventPosition, Notice, guild_of};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::log::warn;
use apolo_base::model::{Checkpoint, Sequence, SessionNumber, ShardId, data_within};
use apolo_consensus::state::{State, resharding::SkippedEvents};
use apolo_discord::gateway::{EventName, ReceivedSequence};

/// How often a paused shard checks whether it may stop. This is a hundredth of the longest pause.
const PAUSE_CHECK_EVERY: Duration = Duration::from_millis(20);

/// How long the first events of a new shard wait for the bot's handler of [`Notice::Resharded`].
const NOTICE_WITHIN: Duration = Duration::from_secs(1);

/// What a deliverer knows about a resharding.
#[derive(Debug)]
pub(crate) struct ShardRole {
    pub(crate) key: ShardId,
    pub(crate) tap: Arc<ShardTap>,
    kind: ShardKind,
    orders: watch::Receiver<TapOrders>,
    /// The orders that the shard follows.
    current: TapOrders,
    pub(super) received: ReceivedSequence,
    /// The fingerprints that are not published yet.
    tapped: Vec<TappedEvent>,
    last_answer: Option<Instant>,
    pause: Option<Pause>,
    /// What the bot must be told first.
    notice: Option<Notice>,
}

#[derive(Debug)]
enum ShardKind {
    /// With the events that it skips, and their session.
    Live(Option<(SessionNumber, SkippedEvents)>),
    New(OldCalls),
    Old(OldCalls),
}

impl Default for ShardRole {
    fn default() -> Self {
        Self::new(&State::default(), ShardId(0), ReceivedSequence::default(), None)
    }
}

impl ShardRole {
    /// The role of a shard that starts.
    pub(in crate::agent) fn new(
        state: &State,
        shard: ShardId,
        received: ReceivedSequence,
        notice: Option<Notice>,
    ) -> Self {
        let kind = match state.resharding().side.as_ref() {
            Some(side) if shard.is_side() && side.attempt.is_some() => {
                ShardKind::New(OldCalls::new(side))
            }
            Some(side) if shard.is_side() => ShardKind::Old(OldCalls::new(side)),
            _ => {
                let session = state.shard(shard).map(|shard| shard.checkpoint().session);
                ShardKind::Live(session.zip(state.skipped_by(shard).cloned()))
            }
        };
        // An earlier run may have told the leader where it has stopped.
        let pause = if shard.is_side() { None } else { state.resharding().pause() };
        let tap = Arc::<ShardTap>::default();
        tap.orders.send_modify(|orders| orders.pause = pause);
        Self {
            key: state.key_of(shard),
            kind,
            orders: tap.orders.subscribe(),
            tap,
            current: TapOrders::default(),
            received,
            tapped: Vec::new(),
            last_answer: None,
            pause: pause.map(|id| Pause { id, stage: PauseStage::Stopped }),
            notice,
        }
    }

    /// Whether the shard needs a copy of its guilds, and counts them.
    pub(in crate::agent) const fn has_guilds(&self) -> bool {
        !matches!(self.kind, ShardKind::Old(_))
    }

    /// Whether the shard takes no more events.
    pub(super) fn is_stopped(&self) -> bool {
        self.pause.is_some_and(|pause| pause.stage == PauseStage::Stopped)
    }

    /// The last skipped event. Guilds that are shown before it would lack its change for good.
    pub(in crate::agent) fn last_skipped(&self) -> Checkpoint {
        match &self.kind {
            ShardKind::Live(Some((session, it))) => {
                Checkpoint { session: *session, sequence: it.last() }
            }
            _ => Checkpoint::default(),
        }
    }

    /// Waits until there is something to do. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let is_stopping = self.pause.is_some() && !self.is_stopped();
        tokio::select! {
            biased;
            // This holds the sender, so the channel stays open.
            _ = self.orders.changed() => {}
            () = async { sleep(PAUSE_CHECK_EVERY).await }, if is_stopping => {}
        }
    }
}

impl Deliverer {
    /// Tells the bot that the shards have changed, if they have.
    pub(super) async fn tell_resharded(&mut self) {
        let Some(notice) = self.role.notice.take() else { return };
        let position = EventPosition { session: self.window.session(), ..EventPosition::default() };
        let bot = Arc::clone(&self.bot);
        let context = Context::new(Arc::clone(&self.shared), position);
        let told = tokio::spawn(
            AssertUnwindSafe(async { bot.notice(context, notice).await }).catch_unwind(),
        );
        if !matches!(timeout(NOTICE_WITHIN, told).await, Ok(Ok(Ok(())))) {
            warn!(
                shard = self.shared.shard.0,
                "the notice handler has not finished, but the new shard's events go on"
            );
        }
    }

    /// Whether the bot may be given guilds.
    pub(super) fn may_show_guilds(&self) -> bool {
        self.role.last_skipped() <= self.window.position(self.window.taken())
    }

    /// Looks at an event that the tracker has begun. Returns whether it is delivered.
    pub(super) fn record_for_resharding(
        &mut self,
        name: &str,
        json: &str,
        sequence: Sequence,
    ) -> bool {
        let role = &mut self.role;
        if let Some(intents) = role.current.compared {
            let at = Instant::now();
            role.last_answer = if is_answer(name) { Some(at) } else { role.last_answer };
            let fingerprint = fingerprint(name, json, intents);
            role.tapped.extend(fingerprint.map(|fingerprint| TappedEvent {
                name: EventName::new(name),
                fingerprint,
                sequence,
                at,
            }));
        }
        match &mut role.kind {
            ShardKind::Live(None) => return true,
            ShardKind::Live(Some((session, skipped))) => {
                let is_skipped = *session == self.window.session() && skipped.contains(sequence);
                if !is_skipped || name == "RESUMED" || is_planted(PlantedFault::UnskippedEvents) {
                    return true;
                }
            }
            ShardKind::New(calls) | ShardKind::Old(calls) => {
                if OldCalls::follows(name)
                    && let Some(guild) = guild_of(name, json)
                {
                    let state = Arc::clone(&self.shared.states.borrow());
                    calls.take(name, json, guild, state.old_session_of(guild));
                }
            }
        }
        if name == "VOICE_SERVER_UPDATE"
            && let Some((guild, data)) = guild_of(name, json).zip(data_within(json))
        {
            role.tap.add_voice_server(guild, data.to_owned());
        }
        if !matches!(role.kind, ShardKind::New(_)) {
            self.tracker.finish(sequence);
        }
        false
    }

    /// Follows the leader's orders, and publishes the fingerprints. Call this after each step of the shard.
    pub(super) async fn follow_resharding(&mut self) -> Result<(), FenceClosed> {
        // 1. Commit the calls before the leader can learn that their events have come.
        if let ShardKind::New(calls) | ShardKind::Old(calls) = &mut self.role.kind
            && let Some(changes) = calls.take_changes()
            && !self.log.note_calls(changes).await
        {
            return Err(FenceClosed);
        }

        // 2. Begin or end a pause.
        let orders = *self.role.orders.borrow_and_update();
        let before = std::mem::replace(&mut self.role.current, orders);
        if orders == TapOrders::default() && before == orders && self.role.pause.is_none() {
            return Ok(());
        }
        if orders.pause != self.role.pause.map(|pause| pause.id) {
            self.role.pause = orders.pause.map(|id| Pause { id, stage: PauseStage::AwaitsAnswers });
            if let Some(backlog) = self.backlog.feed() {
                backlog.hurry(orders.pause.is_some());
            }
        }
        self.shared.commands.set_paused(orders.pause.is_some());
        if let Some(pause) = &mut self.role.pause {
            let now = Instant::now();
            let last_command = self.shared.commands.last_used(now).max(self.role.last_answer);
            pause.advance(now, last_command, self.role.received.sequence(), self.window.taken());
        }

        // 3. Let a new shard's checkpoint follow the comparison, and tell the leader.
        if matches!(self.role.kind, ShardKind::New(_))
            && orders.passed.session == self.window.session()
        {
            self.tracker.finish_up_to(orders.passed.sequence);
        }
        let activity = orders.compared.map(|_| self.activity()).unwrap_or_default();
        let taken = self.window.position(self.window.taken());
        self.role.tap.publish(&mut self.role.tapped, taken, activity);
        Ok(())
    }

    fn activity(&self) -> ShardActivity {
        let flow = self.backlog.feed().map_or(BacklogFlow::Empty, BacklogFeed::flow);
        let is_handled = self.tracker.open() == 0 && flow == BacklogFlow::Empty;
        let is_settled =
            self.role.is_stopped() && (is_handled || is_planted(PlantedFault::EarlySwitch));
        match self.role.pause {
            _ if flow == BacklogFlow::Stuck => ShardActivity::WaitsForProcess,
            Some(pause) if is_settled => ShardActivity::Settled(pause.id),
            _ => ShardActivity::Flowing,
        }
    }
}
