//! Lets a command wait while the bot is away (`--hold-commands`). Here, a command is a slash command, a context menu, a
//! button or a select menu.
//!
//! The shard's owner acknowledges it with a private message, the **note**. The next process gets it with a **marked
//! token**, which only its own node understands. That node translates the process's calls into edits and follow-ups.
//!
//! Promises:
//!
//! - A private answer never becomes public. Discord refuses a marked token, and a node forwards none.
//! - A held command is written to one process, once. In doubt, it is dropped.
//! - A user has one held command on each shard. Further ones get a notice.
//! - Held clicks on one message take turns, and each gets the message as it is then.
//! - Each note stays true if every node dies.
//! - A click is acknowledged only if its note can follow. A channel's limit delays only the follow-ups of that channel.
//!
//! ```text
//!  owner:       backlog ──▶ WaitingCommands ── notes ──▶ Discord
//!                                 │ ▲ given back            ▲
//!  entry node:  session ◀── CommandQueue ──▶ Record ◀── answer ◀── the bot's REST calls
//! ```
//!
//! `interaction`, `json` and `translate` are pure, `body` reads and writes uploads, and `limits` paces and repeats requests.
//! Nothing is stored or replicated, and no token is logged.
//!
//! The way of a command:
//!
//! 1. The backlog passes on an interaction that is 2 s old and was never written to a process (`backlog/held.rs`). A
//!    session whose process is ending or gone gives its unwritten ones back (`proxy/session/held.rs`).
//! 2. The owner sends the note, and later sends the command to the next claim. Only that entry node can give it back.
//! 3. The session writes it 3 s after the guilds (`queue`), and the node begins a record of it.
//! 4. The REST port translates each call with the marked token by this record. Without a record, it answers 404.

mod answer;
mod body;
mod click;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod interaction;
mod json;
mod limits;
mod notes;
mod queue;
#[cfg(test)]
pub(crate) mod tests;
mod translate;
mod waiting;

pub use interaction::{is_marked, with_interaction};
pub use queue::CommandQueue;
pub use waiting::HELD_AFTER;
pub(crate) use waiting::{HELD_BEFORE, Offer, WaitingCommand, WaitingCommands};

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use metrics::{counter, gauge};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};
use tokio_util::task::TaskTracker;

use answer::SharedRecord;
use apolo_base::config::HoldNotes;
use apolo_base::log::info;
use apolo_base::model::Unpoisoned as _;
use apolo_discord::gateway::DiscordClock;
use limits::ChannelLimits;

/// The memory for a node's held commands.
const ROOM_BYTES: usize = 16 * 1024 * 1024;

/// The least part of it for one command. So at most 1,024 wait, which a bot answers in about a minute.
const COMMAND_BYTES_MIN: usize = 16 * 1024;

/// How many acknowledgements are on their way at once. With 200 ms for each, that is 320 a second.
const ACKNOWLEDGEMENTS_MAX: usize = 64;

/// How many notes are edited at once. These edits have time, so they must not delay acknowledgements.
const EDITS_MAX: usize = 16;

/// How many bytes of the bot's large requests are read at once, and so the largest request. Each is read whole, because
/// discord.js sends the JSON after the files. This is enough for two of the largest files of a boosted guild.
const UPLOAD_BYTES_MAX: usize = 256 * 1024 * 1024;

/// How long a stopping node waits for its last edits. A note that misses its edit is still true.
const FINISH_WITHIN: Duration = Duration::from_secs(2);

/// How often the log says what has become of held commands.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Sends a request to Discord's API. If no answer comes, it makes one with the status 502.
pub type DiscordSender =
    Box<dyn Fn(Request<Bytes>) -> BoxFuture<'static, Response<Bytes>> + Send + Sync>;

/// A node's part in holding commands, as an owner and as an entry node. Clones share it.
#[derive(Clone)]
pub struct HeldCommands(Arc<HeldState>);

struct HeldState {
    /// How long a command may wait.
    within: Duration,
    notes: HoldNotes,
    clock: DiscordClock,
    discord: DiscordSender,
    room: Arc<Semaphore>,
    acknowledgements: Semaphore,
    edits: Semaphore,
    uploads: Arc<Semaphore>,
    channels: ChannelLimits,
    /// When Discord last answered a request of apolo's own with a status that counts towards a ban.
    invalid_at: Mutex<Option<Instant>>,
    /// By the id of the note, so the oldest is first.
    records: Mutex<BTreeMap<u64, Arc<SharedRecord>>>,
    waiting: AtomicU64,
    outcomes: [AtomicU64; HoldOutcome::ALL.len()],
    /// When the outcomes were last logged, and their numbers then.
    logged: Mutex<(Option<Instant>, [u64; HoldOutcome::ALL.len()])>,
    tasks: TaskTracker,
}

/// What has become of a command that came while the bot was away.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HoldOutcome {
    Answered,
    /// A process has got it, and has not answered within 10 s.
    Unanswered,
    /// No process has got it in time, or its shard has stopped here.
    Expired,
    /// An earlier command of its user was waiting, or its component is gone.
    Refused,
    /// There was no room for it, Discord has not confirmed the note or shown the clicked message, or it was withheld from
    /// the process.
    Failed,
}

impl HoldOutcome {
    const ALL: [&str; 5] = ["answered", "unanswered", "expired", "refused", "failed"];
}

impl HeldCommands {
    /// Lets commands wait for at most `within`.
    pub fn new(
        within: Duration,
        notes: HoldNotes,
        clock: DiscordClock,
        discord: DiscordSender,
    ) -> Self {
        for outcome in HoldOutcome::ALL {
            counter!("apolo_held_commands_total", "outcome" => outcome).increment(0);
        }
        gauge!("apolo_held_commands_waiting").set(0.0);
        Self(Arc::new(HeldState {
            within,
            notes,
            clock,
            discord,
            room: Arc::new(Semaphore::new(ROOM_BYTES)),
            acknowledgements: Semaphore::new(ACKNOWLEDGEMENTS_MAX),
            edits: Semaphore::new(EDITS_MAX),
            uploads: Arc::new(Semaphore::new(UPLOAD_BYTES_MAX)),
            channels: ChannelLimits::default(),
            invalid_at: Mutex::default(),
            records: Mutex::default(),
            waiting: AtomicU64::new(0),
            outcomes: Default::default(),
            logged: Mutex::default(),
            tasks: TaskTracker::new(),
        }))
    }

    /// How many commands of this node's shards wait now.
    pub fn waiting(&self) -> u64 {
        self.0.waiting.load(Relaxed)
    }

    /// How many commands have had this outcome at this node.
    pub fn total(&self, outcome: HoldOutcome) -> u64 {
        self.0.outcomes[outcome as usize].load(Relaxed)
    }

    /// Logs the outcomes since the last line, if that is long enough ago.
    pub(crate) fn log(&self, now: Instant) {
        let totals = self.0.outcomes.each_ref().map(|counter| counter.load(Relaxed));
        let mut logged = self.0.logged.lock().unpoisoned();
        if totals != logged.1 && logged.0.is_none_or(|at| now >= at + LOG_EVERY) {
            let news: [u64; 5] = std::array::from_fn(|nth| totals[nth] - logged.1[nth]);
            let [answered, unanswered, expired, refused, failed] = news;
            *logged = (Some(now), totals);
            info!(
                answered,
                unanswered, expired, refused, failed, "commands came while the bot was away"
            );
        }
    }

    /// Waits until the notes of stopped shards say that their commands did not run.
    pub async fn finish(&self) {
        self.0.tasks.close();
        let _ = timeout(FINISH_WITHIN, self.0.tasks.wait()).await;
    }

    fn count(&self, outcome: HoldOutcome) {
        self.0.outcomes[outcome as usize].fetch_add(1, Relaxed);
        let label = HoldOutcome::ALL[outcome as usize];
        counter!("apolo_held_commands_total", "outcome" => label).increment(1);
    }

    /// Counts a command as waiting until `end`.
    async fn while_waiting<T>(&self, end: impl Future<Output = T>) -> T {
        self.0.waiting.fetch_add(1, Relaxed);
        gauge!("apolo_held_commands_waiting").increment(1.0);
        let ended = end.await;
        self.0.waiting.fetch_sub(1, Relaxed);
        gauge!("apolo_held_commands_waiting").decrement(1.0);
        ended
    }
}

impl fmt::Debug for HeldCommands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldCommands").field("within", &self.0.within).finish_non_exhaustive()
    }
}
