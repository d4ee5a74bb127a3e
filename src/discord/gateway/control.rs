//! What other parts of the node may ask of a running connector: to replay events, to end its session, and to send gateway commands.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use thiserror::Error;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep_until},
};

use apolo_base::model::{Sequence, SessionNumber, Unpoisoned as _};

/// The largest gateway command in bytes (Gateway docs, "Sending Events").
pub const COMMAND_BYTES_MAX: usize = 4_096;

/// How many commands may wait for Discord's rate limit of 120 in 60 s: half a minute's worth. As many requests may too.
pub const COMMANDS_WAITING_MAX: usize = 64;

/// How many commands are sent within [`SENT_WITHIN`]. Fewer than 120, because Discord counts heartbeats too.
const SENT_MAX: usize = 110;

/// Requests wait once this many commands were sent. The rest is kept for voice and presence, which users wait for.
const REQUESTS_UP_TO: usize = 100;

/// Longer than Discord's minute, because a command that is delayed on its way may arrive together with those of the
/// next minute.
const SENT_WITHIN: Duration = Duration::from_secs(62);

/// A heartbeat that names no event. The bridge adds the number.
pub(super) const HEARTBEAT: &str = r#"{"op":1,"d":null}"#;

/// Asks a shard to replay events of its session.
#[derive(Clone, Debug, Default)]
pub struct ReplayRequests(Arc<CommandSlot>);

#[derive(Debug, Default)]
struct CommandSlot {
    request: Mutex<Option<ResumeFrom>>,
    asked: Notify,
    ending: Notify,
}

/// A request to go back in a session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct ResumeFrom {
    pub(crate) session: SessionNumber,
    pub(crate) after: Sequence,
    pub(crate) undecodable: Option<Sequence>,
}

impl ReplayRequests {
    /// Drops the connection, keeps the session, and RESUMEs after the sequence `after`.
    ///
    /// `after` is the highest sequence that needs no second delivery. `undecodable` is the sequence that the caller
    /// could not decode, if that is the reason for the request. When this event arrives again, it is marked
    /// [`Oddity::Undecodable`](super::Oddity::Undecodable).
    ///
    /// This may cost the session, because Discord may have forgotten the events that a heartbeat has named.
    ///
    /// The caller must ignore all dispatches in the queue up to [`FeedMarker::Rewound`](super::FeedMarker::Rewound) or
    /// [`FeedMarker::SessionStarted`](super::FeedMarker::SessionStarted). The latter comes if the session has ended in
    /// the meantime; the request is then dropped.
    ///
    /// If there are two requests before the connector sees the first, they become one with the lower sequence.
    pub fn resume_from(
        &self,
        session: SessionNumber,
        after: Sequence,
        undecodable: Option<Sequence>,
    ) {
        let mut slot = self.0.request.lock().unpoisoned();
        let after = match *slot {
            Some(earlier) if earlier.session == session => earlier.after.min(after),
            Some(_) | None => after,
        };
        *slot = Some(ResumeFrom { session, after, undecodable });
        drop(slot);
        self.0.asked.notify_one();
    }

    /// Ends the session, so that the shard identifies anew. Does nothing if the shard has none.
    pub fn end_session(&self) {
        self.0.ending.notify_one();
    }

    /// Waits for [`Self::end_session`]. Cancel safe.
    pub(super) async fn ending(&self) {
        self.0.ending.notified().await;
    }

    /// Waits for a request and takes it. Cancel safe.
    pub(crate) async fn asked(&self) -> ResumeFrom {
        loop {
            if let Some(request) = self.taken() {
                return request;
            }
            self.0.asked.notified().await;
        }
    }

    /// Takes a request, if there is one.
    pub(super) fn taken(&self) -> Option<ResumeFrom> {
        self.0.request.lock().unpoisoned().take()
    }
}

/// Sends gateway commands on a shard's connection, within Discord's rate limit.
#[derive(Clone, Debug)]
pub struct Commands {
    sender: mpsc::Sender<String>,
    requests: mpsc::Sender<String>,
    shared: Arc<OutboxState>,
}

#[derive(Debug, Default)]
struct OutboxState {
    is_connected: AtomicBool,
    /// Whether commands are refused, because the shard is about to be replaced.
    is_paused: AtomicBool,
    /// Whether commands are refused, because the shard may have another owner by now.
    lacks_lease: AtomicBool,
    last_sent: Mutex<Option<Instant>>,
}

/// Why a command was not accepted.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum CommandError {
    /// Discord would close the connection with 4002.
    #[error("a gateway command has at most 4096 bytes, but this one has {0}")]
    TooLong(usize),
    /// The shard has no connection, or it is not ready.
    #[error("the shard is not connected")]
    Disconnected,
    /// Too many commands are already waiting for the rate limit.
    #[error("64 gateway commands are already waiting for Discord's rate limit")]
    Full,
}

impl Commands {
    /// Queues a command, which is JSON.
    ///
    /// Commands are sent in order, as soon as Discord's limit of 120 in 60 s allows. Only requests, such as for members,
    /// let others go first. If the connection ends first, commands are sent after the RESUME. If the session ends first, they are dropped.
    ///
    /// # Errors
    ///
    /// If the command is too long, the shard is not connected, or too many commands are waiting.
    pub fn try_send(&self, json: String) -> Result<(), CommandError> {
        if json.len() > COMMAND_BYTES_MAX {
            return Err(CommandError::TooLong(json.len()));
        }
        let OutboxState { is_connected, is_paused, lacks_lease, .. } = &*self.shared;
        if !is_connected.load(Ordering::Relaxed)
            || is_paused.load(Ordering::Relaxed)
            || lacks_lease.load(Ordering::Relaxed)
        {
            return Err(CommandError::Disconnected);
        }
        let queue = if is_request(&json) { &self.requests } else { &self.sender };
        queue.try_send(json).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CommandError::Full,
            mpsc::error::TrySendError::Closed(_) => CommandError::Disconnected,
        })
    }

    /// Queues a heartbeat in addition to the regular ones. Returns whether it was accepted.
    pub fn try_heartbeat(&self) -> bool {
        self.try_send(HEARTBEAT.to_owned()).is_ok()
    }

    /// Sets whether new commands are refused. Waiting ones are still sent.
    pub fn set_paused(&self, is_paused: bool) {
        self.shared.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// Sets whether new commands are refused, because the node has no lease.
    pub fn set_lacks_lease(&self, lacks_lease: bool) {
        self.shared.lacks_lease.store(lacks_lease, Ordering::Relaxed);
    }

    /// When the last command was sent, or `now` if some are waiting.
    pub fn last_used(&self, now: Instant) -> Option<Instant> {
        let is_waiting = [&self.sender, &self.requests]
            .iter()
            .any(|sender| sender.capacity() < sender.max_capacity());
        if is_waiting { Some(now) } else { *self.shared.last_sent.lock().unpoisoned() }
    }
}

/// Whether a command asks for members, sounds or channels. Libraries send one for each guild, hundreds at once.
fn is_request(json: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Command {
        op: u8,
    }
    serde_json::from_str(json).is_ok_and(|Command { op }| matches!(op, 8 | 31 | 43))
}

/// The receiving end of [`Commands`].
#[derive(Debug)]
pub(super) struct Outbox {
    receiver: mpsc::Receiver<String>,
    requests: mpsc::Receiver<String>,
    /// When the last [`SENT_MAX`] commands were sent.
    sent: VecDeque<Instant>,
    shared: Arc<OutboxState>,
}

impl Outbox {
    pub(super) fn new() -> (Commands, Self) {
        let (sender, receiver) = mpsc::channel(COMMANDS_WAITING_MAX);
        let (requests, requested) = mpsc::channel(COMMANDS_WAITING_MAX);
        let shared = Arc::<OutboxState>::default();
        let sent = VecDeque::with_capacity(SENT_MAX);
        let commands = Commands { sender, requests, shared: Arc::clone(&shared) };
        (commands, Self { receiver, requests: requested, sent, shared })
    }

    pub(super) fn set_connected(&self, connected: bool) {
        self.shared.is_connected.store(connected, Ordering::Relaxed);
    }

    /// Waits for a command that may be sent now. Never returns if all senders are gone. Cancel safe.
    pub(super) async fn next(&mut self) -> String {
        let command = loop {
            let now = Instant::now();
            let count = self.count_sent(now);
            let oldest = self.sent.front().copied().unwrap_or(now);
            tokio::select! {
                biased;
                Some(command) = self.receiver.recv(), if count < SENT_MAX => break command,
                Some(request) = self.requests.recv(), if count < REQUESTS_UP_TO => break request,
                () = async { sleep_until(oldest + SENT_WITHIN).await }, if count >= REQUESTS_UP_TO => {}
                else => std::future::pending::<()>().await,
            }
        };
        self.sent.push_back(Instant::now());
        *self.shared.last_sent.lock().unpoisoned() = Some(Instant::now());
        command
    }

    /// Counts a heartbeat beyond the regular ones as a command. Returns `false` if the limit leaves no room for it.
    pub(super) fn admit_heartbeat(&mut self, now: Instant) -> bool {
        let has_room = self.count_sent(now) < SENT_MAX;
        if has_room {
            self.sent.push_back(now);
        }
        has_room
    }

    /// How many commands count towards the limit.
    fn count_sent(&mut self, now: Instant) -> usize {
        while self.sent.pop_front_if(|at| *at + SENT_WITHIN <= now).is_some() {}
        self.sent.len()
    }

    /// Drops the waiting commands, because their session has ended. Returns how many there were.
    pub(super) fn clear(&mut self) -> usize {
        let mut count = 0;
        while self.receiver.try_recv().is_ok() || self.requests.try_recv().is_ok() {
            count += 1;
        }
        count
    }
}

/// A sender whose commands are never sent.
#[cfg(any(test, feature = "testing"))]
pub fn test_commands() -> Commands {
    Outbox::new().0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_refused_when_it_is_too_long_too_many_or_disconnected() {
        let (commands, mut outbox) = Outbox::new();

        assert_eq!(commands.try_send("{}".into()), Err(CommandError::Disconnected));
        outbox.set_connected(true);
        let long = "x".repeat(COMMAND_BYTES_MAX + 1);
        assert_eq!(commands.try_send(long), Err(CommandError::TooLong(COMMAND_BYTES_MAX + 1)));
        for _ in 0..COMMANDS_WAITING_MAX {
            commands.try_send("{}".into()).unwrap();
        }
        assert_eq!(commands.try_send("{}".into()), Err(CommandError::Full));

        assert_eq!(outbox.clear(), COMMANDS_WAITING_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn commands_stay_below_discords_limit_by_a_margin() {
        let (commands, mut outbox) = Outbox::new();
        outbox.set_connected(true);
        let began = Instant::now();
        let mut sent = Vec::new();

        for _ in 0..2 * SENT_MAX {
            commands.try_send("{}".into()).unwrap();
            outbox.next().await;
            sent.push(began.elapsed());
        }

        assert_eq!(sent[SENT_MAX - 1], Duration::ZERO);
        assert_eq!(sent[SENT_MAX], SENT_WITHIN);
        assert_eq!(sent[2 * SENT_MAX - 1], SENT_WITHIN);
    }

    #[tokio::test(start_paused = true)]
    async fn a_voice_command_waits_behind_no_request_for_members() {
        let (commands, mut outbox) = Outbox::new();
        outbox.set_connected(true);
        let began = Instant::now();
        let members = r#"{"op":8}"#;
        let voice = r#"{"d":{},"op":4}"#;
        for _ in 0..REQUESTS_UP_TO {
            commands.try_send(members.into()).unwrap();
            outbox.next().await;
        }
        while commands.try_send(members.into()).is_ok() {}

        commands.try_send(voice.into()).unwrap();

        assert_eq!((&*outbox.next().await, began.elapsed()), (voice, Duration::ZERO));
        assert_eq!((&*outbox.next().await, began.elapsed()), (members, SENT_WITHIN));
    }

    #[tokio::test]
    async fn two_requests_for_one_session_become_one_at_the_lower_sequence() {
        let control = ReplayRequests::default();

        control.resume_from(SessionNumber(1), Sequence(5), None);
        control.resume_from(SessionNumber(1), Sequence(9), Some(Sequence(10)));

        let request = control.asked().await;
        assert_eq!((request.after, request.undecodable), (Sequence(5), Some(Sequence(10))));
        assert_eq!(control.taken(), None);
    }
}
