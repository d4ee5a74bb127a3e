//! What the gateway and the supervisor of a bot on the same node tell each other about the bot's connections.
//!
//! The supervisor knows processes, and the gateway knows connections. To link the two, each **start** of the bot's
//! command has an id, which the scripts put into the gateway's URL as `apolo_start`. Only the start's own node knows the
//! id.
//!
//! In a deploy:
//!
//! 1. The supervisor adds the new start (`starts`), so that the old start's connections never count for the new one.
//! 2. The new process logs in. If it does so several times, `clients` chooses the client that gets the claim. An older
//!    start never displaces a newer one.
//! 3. The supervisor asks for pongs, to see that the new process answers. A process that has to end gets a `ClaimBar`,
//!    so that it can't take the claim back by reconnecting.
//!
//! After a crash:
//!
//! 1. The connection counts as closed. If another client of the start can carry on, `clients` lets that client step up.
//! 2. If the process has just had a waiting command, `waiting` withholds such commands from the next process.
//! 3. A process that hangs instead shows here by its unanswered pings. `dispatched` tells which events it had begun.

mod clients;
mod dispatched;
mod live_count;
mod outage;
mod starts;
mod waiting;

pub(super) use clients::{
    ClientOrigin, ClientRole, Departure, Handover, OwnClient, SharedCommand, SharedUpdate,
    UpdateContent,
};
pub(super) use dispatched::DispatchFile;
pub(super) use live_count::{Counted, LiveCount};
pub use starts::{BotStart, StartId};
pub(super) use waiting::Exposure;
pub use waiting::WithheldCommands;

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use apolo_base::model::{BotShard, SessionId, ShardTotal, Unpoisoned as _};
use apolo_consensus::state::claims::BotProcess;

/// How long the status shows that an extra client has lost events.
const OVERFLOW_SHOWN_FOR: Duration = Duration::from_mins(10);

/// The connections of this node's gateway, as a supervisor sees them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SupervisedConnections {
    /// The open connections, and the last closed connection of each bot shard.
    known: Arc<Mutex<Vec<KnownConnection>>>,
    starts: Arc<Mutex<Vec<Weak<BotStart>>>>,
    bars: Arc<Mutex<Vec<Weak<ClaimBar>>>>,
    /// The REST requests that wait for their permit or their answer.
    requests: LiveCount,
    /// The connections that are still open a minute after they were displaced, outside a deploy.
    displaced: LiveCount,
    /// When an extra client has last lost the events that it had not read.
    overflowed_at: Arc<Mutex<Option<Instant>>>,
    /// When a process that has not connected yet will probably repeat a failed REST request. Until then, the process
    /// counts as waiting for Discord.
    retries_at: Arc<Mutex<Option<Instant>>>,
    /// When a process has last got no READY, because no node reaches Discord.
    ready_withheld_at: Arc<Mutex<Option<Instant>>>,
    waiting: Arc<waiting::WaitingRisks>,
    /// Set if the bot does not see the usual places of the dispatch files.
    dispatch_folder: Arc<OnceLock<PathBuf>>,
}

/// While this value exists, a start gets no claim on a bot shard. A field that is `None` stands for all shards or starts.
#[derive(Debug)]
pub struct ClaimBar {
    shard: Option<BotShard>,
    start: Option<StartId>,
}

#[derive(Debug)]
struct KnownConnection {
    bot_shard: BotShard,
    session: SessionId,
    start: Option<StartId>,
    began: Instant,
    answers: PingAnswers,
}

/// Whether a connection's process owes an answer. Any frame counts as one, such as a heartbeat. Clones share this.
#[derive(Clone, Debug, Default)]
pub(super) struct PingAnswers {
    state: Arc<Mutex<PingState>>,
    /// Whether a deploy waits for a pong. No other frame will do, because libraries send those from other threads too.
    owes_pong: Arc<AtomicBool>,
    /// Whether the process has sent other frames, but no pong, since its READY.
    ignores_pings: Arc<AtomicBool>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum PingState {
    #[default]
    Answered,
    Unanswered(Instant),
    /// If the node has closed the connection, the process may still hang with an unanswered ping.
    Closed(Option<Instant>),
}

impl SupervisedConnections {
    /// When the oldest unanswered ping was sent, on the connections of this start.
    pub fn unanswered_since(&self, start: &BotStart) -> Option<Instant> {
        let known = self.known.lock().unpoisoned();
        let own = known.iter().filter(|connection| start.has_connection(connection));
        own.filter_map(|connection| connection.answers.state().unanswered_since()).min()
    }

    /// Asks the gateway to ping these sessions. The returned function says whether all of them have answered since.
    pub fn ask_for_pongs(&self, sessions: &[SessionId]) -> impl Fn() -> bool + use<> {
        let known = self.known.lock().unpoisoned();
        let own = known.iter().filter(|connection| sessions.contains(&connection.session));
        let asked: Vec<_> = own.map(|connection| connection.answers.clone()).collect();
        asked.iter().for_each(|answers| answers.owes_pong.store(true, Relaxed));
        move || !asked.iter().any(PingAnswers::owes_pong)
    }

    /// For how long a process that is still connected has owed an answer.
    pub fn longest_silence(&self, now: Instant) -> Option<Duration> {
        let known = self.known.lock().unpoisoned();
        let open = known
            .iter()
            .map(|connection| connection.answers.state())
            .filter(|state| state.is_open());
        Some(now - open.filter_map(PingState::unanswered_since).min()?)
    }

    /// The numbers of the bot shards with a connected process that ignores pings, or has owed an answer for `at_least`.
    pub fn silent_bot_shards(&self, at_least: Duration, now: Instant) -> BTreeSet<u32> {
        let is_silent = |answers: &PingAnswers| {
            let state = answers.state();
            let is_late = state.unanswered_since().is_some_and(|since| now >= since + at_least);
            state.is_open() && (is_late || answers.ignores_pings.load(Relaxed))
        };
        let known = self.known.lock().unpoisoned();
        let silent = known.iter().filter(|connection| is_silent(&connection.answers));
        silent.map(|connection| connection.bot_shard.index).collect()
    }

    /// Whether the library of a process that is still connected answers no ping.
    pub fn has_ignored_pings(&self) -> bool {
        let known = self.known.lock().unpoisoned();
        known.iter().any(|connection| {
            connection.answers.ignores_pings.load(Relaxed) && connection.answers.state().is_open()
        })
    }

    /// The numbers of the bot shards that have had a connection here, and have none now.
    pub fn closed(&self, total: ShardTotal) -> BTreeSet<u32> {
        let known = self.known.lock().unpoisoned();
        let [open, closed] = [true, false].map(|is_open| {
            let own = known.iter().filter(|connection| connection.bot_shard.total == total);
            let such = own.filter(|connection| connection.answers.state().is_open() == is_open);
            such.map(|connection| connection.bot_shard.index).collect::<BTreeSet<_>>()
        });
        &closed - &open
    }

    /// Whether a process that is starting waits for Discord: for its READY, or for the REST API. Requests can't be told
    /// apart by their process, so none counts while any process is connected here.
    pub fn awaits_discord(&self, now: Instant) -> bool {
        let will_retry = self.retries_at.lock().unpoisoned().is_some_and(|at| now < at);
        (will_retry || self.requests.has_any()) && !self.has_process() || self.withholds_ready(now)
    }

    /// Whether a connection that another has displaced stays open, although no deploy is about to end its process.
    pub fn has_displaced(&self) -> bool {
        self.displaced.has_any()
    }

    /// Whether an extra client has lately lost events, because it read them too slowly.
    pub fn has_overflowed(&self, now: Instant) -> bool {
        self.overflowed_at.lock().unpoisoned().is_some_and(|at| now < at + OVERFLOW_SHOWN_FOR)
    }

    pub(super) fn note_overflow(&self, now: Instant) {
        *self.overflowed_at.lock().unpoisoned() = Some(now);
    }

    /// Counts a displaced connection until the result is dropped.
    pub(super) fn displaced(&self) -> Counted {
        self.displaced.add()
    }

    /// Counts a REST request until the result is dropped.
    pub(super) fn request(&self) -> Counted {
        self.requests.add()
    }

    /// A request has got an answer after which libraries wait for this long.
    pub(super) fn will_retry(&self, after: Duration) {
        if !self.has_process() {
            let mut at = self.retries_at.lock().unpoisoned();
            *at = (*at).max(Instant::now().checked_add(after));
        }
    }

    fn has_process(&self) -> bool {
        self.has_process_of(None)
    }

    /// `None` stands for any bot shard.
    fn has_process_of(&self, bot_shard: Option<BotShard>) -> bool {
        self.known.lock().unpoisoned().iter().any(|connection| {
            connection.answers.state().is_open()
                && bot_shard.is_none_or(|own| own == connection.bot_shard)
        })
    }

    /// A process that has to end may reconnect, and would displace its successor. So its start gets no claim until the
    /// result is dropped. Connections without a start's id might be that process, so they wait too.
    #[must_use]
    pub fn bar(&self, shard: Option<BotShard>, start: Option<StartId>) -> Arc<ClaimBar> {
        self.note_signal(shard, Instant::now());
        let bar = Arc::new(ClaimBar { shard, start });
        let mut bars = self.bars.lock().unpoisoned();
        bars.retain(|bar| bar.strong_count() > 0);
        bars.push(Arc::downgrade(&bar));
        bar
    }

    pub(super) fn is_barred(&self, wanted: BotShard, start: Option<StartId>) -> bool {
        self.bars.lock().unpoisoned().iter().filter_map(Weak::upgrade).any(|bar| {
            bar.shard.is_none_or(|shard| shard == wanted)
                && bar.start.zip(start).is_none_or(|(barred, own)| barred == own)
        })
    }

    /// Records a connection that asks for a bot shard. A process that was only slow may have reconnected, so the closed
    /// connections of that bot shard are forgotten, with their unanswered pings.
    pub(super) fn begin(
        &self,
        process: &BotProcess,
        start: Option<StartId>,
        answers: &PingAnswers,
    ) {
        self.name(process, start);
        let bot_shard = process.bot_shard;
        let session = process.session.clone();
        let mut known = self.known.lock().unpoisoned();
        known.retain(|connection| match connection.answers.state() {
            PingState::Closed(_) => !connection.bot_shard.excludes(bot_shard),
            _ => {
                connection.session != session
                    && !Arc::ptr_eq(&connection.answers.state, &answers.state)
            }
        });
        let began = Instant::now();
        let answers = answers.clone();
        known.push(KnownConnection { bot_shard, session, start, began, answers });
    }

    /// Stops watching a connection that has become an extra client, because an extra client's silence holds no event
    /// back.
    pub(super) fn forget(&self, answers: &PingAnswers) {
        self.known
            .lock()
            .unpoisoned()
            .retain(|connection| !Arc::ptr_eq(&connection.answers.state, &answers.state));
    }
}

impl PingAnswers {
    pub(super) fn pinged(&self) {
        let mut state = self.state.lock().unpoisoned();
        if *state == PingState::Answered {
            *state = PingState::Unanswered(Instant::now());
        }
    }

    pub(super) fn owes_pong(&self) -> bool {
        self.owes_pong.load(Relaxed)
    }

    pub(super) fn ponged(&self) {
        self.owes_pong.store(false, Relaxed);
        self.ignores_pings.store(false, Relaxed);
    }

    /// Records that the process ignores pings. Returns `true` if that was not known yet.
    pub(super) fn note_ignored_pings(&self) -> bool {
        !self.ignores_pings.swap(true, Relaxed)
    }

    /// The process has sent a frame, or its end of the connection has closed.
    pub(super) fn heard(&self, is_open: bool) {
        let mut state = self.state.lock().unpoisoned();
        let is_open = is_open && state.is_open();
        *state = if is_open { PingState::Answered } else { PingState::Closed(None) };
    }

    /// The node has closed the connection.
    pub(super) fn closed(&self) {
        let mut state = self.state.lock().unpoisoned();
        *state = PingState::Closed(state.unanswered_since());
    }

    fn state(&self) -> PingState {
        *self.state.lock().unpoisoned()
    }
}

impl PingState {
    const fn is_open(self) -> bool {
        !matches!(self, Self::Closed(_))
    }

    const fn unanswered_since(self) -> Option<Instant> {
        match self {
            Self::Answered => None,
            Self::Unanswered(since) => Some(since),
            Self::Closed(since) => since,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pinged_connection(all: &SupervisedConnections) -> PingAnswers {
        let answers = PingAnswers::default();
        let (address, library, intents, presence) = Default::default();
        let bot_shard = BotShard::ONLY;
        let session = SessionId(rand::random::<u64>().to_string());
        all.begin(
            &BotProcess { bot_shard, session, address, library, intents, presence },
            None,
            &answers,
        );
        answers.pinged();
        answers
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_the_node_has_disconnected_is_silent_until_it_connects_again() {
        let all = SupervisedConnections::default();
        let now = Instant::now();
        let start = BotStart::new(None);
        let answers = pinged_connection(&all);
        assert_eq!(all.longest_silence(now), Some(Duration::ZERO));

        answers.closed();

        assert_eq!(all.longest_silence(now), None, "the status says that it is disconnected");
        assert_eq!(all.unanswered_since(&start), Some(now));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(all.unanswered_since(&BotStart::new(None)), None, "a later process");
        pinged_connection(&all).heard(true);
        assert_eq!(all.unanswered_since(&start), None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_process_that_is_starting_waits_for_discord() {
        let all = SupervisedConnections::default();
        let now = Instant::now();
        let request = all.request();
        let minute = Duration::from_secs(60);
        assert!(all.awaits_discord(now));
        drop(request);
        assert!(!all.awaits_discord(now));
        all.will_retry(minute);
        assert_eq!([now, now + minute].map(|at| all.awaits_discord(at)), [true, false]);
        all.add_start(&BotStart::new(None), &Default::default());

        let connection = pinged_connection(&all);
        let request = all.request();
        all.will_retry(minute);

        assert!(!all.awaits_discord(now));
        connection.closed();
        drop(request);
        assert!(!all.awaits_discord(now));
    }

    #[test]
    fn an_overflow_shows_for_ten_minutes() {
        let all = SupervisedConnections::default();
        let now = Instant::now();
        assert!(!all.has_overflowed(now));

        all.note_overflow(now);

        let shown = [9, 10].map(|minutes| all.has_overflowed(now + Duration::from_mins(minutes)));
        assert_eq!(shown, [true, false]);
    }

    #[test]
    fn a_bot_shard_is_closed_once_its_last_connection_is() {
        let all = SupervisedConnections::default();
        let [old, new] = [(); 2].map(|()| pinged_connection(&all));

        old.closed();
        assert!(all.closed(ShardTotal::ONE).is_empty());
        new.heard(false);

        assert_eq!(all.closed(ShardTotal::ONE), [0].into());
    }

    #[test]
    fn a_bar_holds_back_only_its_own_bot_shard_and_start_and_only_until_it_is_dropped() {
        let all = SupervisedConnections::default();
        let [own, other] = [0, 1].map(|index| BotShard::new(index, 2).unwrap());

        let bar = all.bar(Some(own), Some(StartId(1)));

        assert_eq!([own, other].map(|bot_shard| all.is_barred(bot_shard, None)), [true, false]);
        assert_eq!([1, 2].map(|id| all.is_barred(own, Some(StartId(id)))), [true, false]);
        drop(bar);
        assert!(!all.is_barred(own, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_has_answered_or_disconnected_is_not_silent() {
        let all = SupervisedConnections::default();
        let start = BotStart::new(None);
        let [answering, gone] = [(); 2].map(|()| pinged_connection(&all));

        answering.heard(true);
        gone.heard(false);
        gone.pinged();

        assert_eq!(all.unanswered_since(&start), None);
    }
}
