//! What the gateway and the supervisor of a bot on the same node tell each other about the bot's connections.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use tokio::time::Instant;

use crate::base::model::{BotShard, Unpoisoned as _};

/// The connections of this node's gateway, as a supervisor sees them. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SupervisedConnections {
    /// The open ones, and the last closed one of each bot shard.
    known: Arc<Mutex<Vec<KnownConnection>>>,
    bars: Arc<Mutex<Vec<Weak<Option<BotShard>>>>>,
    /// Each REST request that waits for its permit or its answer has a weak reference.
    requests: Arc<()>,
    /// Until when a process that has not connected yet waits to repeat a request.
    retries_at: Arc<Mutex<Option<Instant>>>,
}

/// Until it is dropped, no connection to this node gets a claim on a bot shard.
#[derive(Debug)]
#[must_use]
pub(crate) struct ClaimBar {
    _shard: Arc<Option<BotShard>>,
}

#[derive(Debug)]
struct KnownConnection {
    bot_shard: BotShard,
    began: Instant,
    answers: PingAnswers,
}

/// Whether a connection's process owes an answer. Any frame counts as one, such as a heartbeat. Clones share this.
#[derive(Clone, Debug, Default)]
pub(super) struct PingAnswers(Arc<Mutex<PingState>>);

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum PingState {
    #[default]
    Answered,
    Unanswered(Instant),
    /// If the node has closed the connection, the process may still hang with an unanswered ping.
    Closed(Option<Instant>),
}

impl SupervisedConnections {
    /// When the oldest unanswered ping was sent, on the connections that have asked for this bot shard since `started`.
    /// `None` stands for all bot shards.
    pub(crate) fn unanswered_since(
        &self,
        shard: Option<BotShard>,
        started: Instant,
    ) -> Option<Instant> {
        let known = self.known.lock().unpoisoned();
        let own = known
            .iter()
            .filter(|it| it.began >= started && shard.is_none_or(|own| own == it.bot_shard));
        own.filter_map(|it| it.answers.state().unanswered_since()).min()
    }

    /// For how long a process that is still connected has owed an answer.
    pub(crate) fn longest_silence(&self, now: Instant) -> Option<Duration> {
        let known = self.known.lock().unpoisoned();
        let open = known.iter().map(|it| it.answers.state()).filter(|it| it.is_open());
        Some(now - open.filter_map(PingState::unanswered_since).min()?)
    }

    /// Whether a process that is starting waits for Discord's REST API. Requests can't be told apart by their process,
    /// so none counts while any process is connected here.
    pub(crate) fn awaits_discord(&self, now: Instant) -> bool {
        let will_retry = self.retries_at.lock().unpoisoned().is_some_and(|at| now < at);
        (will_retry || Arc::weak_count(&self.requests) > 0) && !self.has_process()
    }

    /// A new process does not wait to repeat the requests of an earlier one.
    pub(crate) fn forget_retries(&self) {
        *self.retries_at.lock().unpoisoned() = None;
    }

    /// Counts a REST request until the result is dropped.
    pub(super) fn request(&self) -> Weak<()> {
        Arc::downgrade(&self.requests)
    }

    /// A request has got an answer after which libraries wait for this long.
    pub(super) fn will_retry(&self, after: Duration) {
        if !self.has_process() {
            let mut at = self.retries_at.lock().unpoisoned();
            *at = (*at).max(Instant::now().checked_add(after));
        }
    }

    fn has_process(&self) -> bool {
        self.known.lock().unpoisoned().iter().any(|it| it.answers.state().is_open())
    }

    /// Keeps a process that has to end from displacing its successor. Its connections can't be told from those of other
    /// processes at this node, so these wait too. `None` stands for all bot shards.
    pub(crate) fn bar(&self, shard: Option<BotShard>) -> ClaimBar {
        let (shard, mut bars) = (Arc::new(shard), self.bars.lock().unpoisoned());
        bars.retain(|it| it.strong_count() > 0);
        bars.push(Arc::downgrade(&shard));
        ClaimBar { _shard: shard }
    }

    pub(super) fn is_barred(&self, wanted: BotShard) -> bool {
        let bars = self.bars.lock().unpoisoned();
        bars.iter().filter_map(Weak::upgrade).any(|shard| shard.is_none_or(|it| it == wanted))
    }

    /// A connection asks for a bot shard. It may be the next one of a process that was only slow.
    pub(super) fn begin(&self, bot_shard: BotShard, answers: &PingAnswers) {
        let mut known = self.known.lock().unpoisoned();
        known.retain(|it| match it.answers.state() {
            PingState::Closed(_) => !it.bot_shard.excludes(bot_shard),
            _ => !Arc::ptr_eq(&it.answers.0, &answers.0),
        });
        known.push(KnownConnection { bot_shard, began: Instant::now(), answers: answers.clone() });
    }
}

impl PingAnswers {
    pub(super) fn pinged(&self) {
        let mut state = self.0.lock().unpoisoned();
        if *state == PingState::Answered {
            *state = PingState::Unanswered(Instant::now());
        }
    }

    /// The process has sent a frame, or its end of the connection has closed.
    pub(super) fn heard(&self, is_open: bool) {
        let mut state = self.0.lock().unpoisoned();
        let is_open = is_open && state.is_open();
        *state = if is_open { PingState::Answered } else { PingState::Closed(None) };
    }

    /// The node has closed the connection.
    pub(super) fn closed(&self) {
        let mut state = self.0.lock().unpoisoned();
        *state = PingState::Closed(state.unanswered_since());
    }

    fn state(&self) -> PingState {
        *self.0.lock().unpoisoned()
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
        all.begin(BotShard::ONLY, &answers);
        answers.pinged();
        answers
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_the_node_has_disconnected_is_silent_until_it_connects_again() {
        let (all, now) = (SupervisedConnections::default(), Instant::now());
        let answers = pinged_connection(&all);
        assert_eq!(all.longest_silence(now), Some(Duration::ZERO));

        answers.closed();

        assert_eq!(all.longest_silence(now), None, "the status says that it is disconnected");
        assert_eq!(all.unanswered_since(None, now), Some(now));
        assert_eq!(
            all.unanswered_since(None, now + Duration::from_secs(1)),
            None,
            "a later process"
        );
        all.begin(BotShard::ONLY, &PingAnswers::default());
        assert_eq!(all.unanswered_since(None, now), None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_process_that_is_starting_waits_for_discord() {
        let (all, now) = (SupervisedConnections::default(), Instant::now());
        let (request, minute) = (all.request(), Duration::from_secs(60));
        assert!(all.awaits_discord(now));
        drop(request);
        assert!(!all.awaits_discord(now));
        all.will_retry(minute);
        assert_eq!([now, now + minute].map(|at| all.awaits_discord(at)), [true, false]);
        all.forget_retries();

        let (connection, request) = (pinged_connection(&all), all.request());
        all.will_retry(minute);

        assert!(!all.awaits_discord(now));
        connection.closed();
        drop(request);
        assert!(!all.awaits_discord(now));
    }

    #[test]
    fn a_bar_holds_back_only_its_own_bot_shard_and_only_until_it_is_dropped() {
        let all = SupervisedConnections::default();
        let [own, other] = [0, 1].map(|index| BotShard::new(index, 2).unwrap());

        let bar = all.bar(Some(own));

        assert_eq!([own, other].map(|it| all.is_barred(it)), [true, false]);
        drop(bar);
        assert!(!all.is_barred(own));
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_has_answered_or_disconnected_is_not_silent() {
        let (all, now) = (SupervisedConnections::default(), Instant::now());
        let [answering, gone] = [(); 2].map(|()| pinged_connection(&all));

        answering.heard(true);
        gone.heard(false);
        gone.pinged();

        assert_eq!(all.unanswered_since(None, now), None);
    }
}
