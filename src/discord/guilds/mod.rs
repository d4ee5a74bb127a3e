//! Each node's copies of its shards' guilds.
//!
//! For each guild, a copy contains the GUILD_CREATE that Discord would send now. So a bot that starts, or whose node
//! was restarted, gets its guilds without an IDENTIFY. The copy can show a guild as it was before any event that the
//! bot may still get. The bot then gets the guild, that event, and all later ones.
//!
//! ```text
//!  deliverer ── take ──▶ GuildCopy ──▶ WorkQueue ──▶ GuildCopyWriter (one thread) ──▶ guilds/<shard> (one file each)
//!      ▲                                 ▲               │
//!      └──────────── written ────────────┼───────────────┘
//!  consumers ── guild(id, before) ──▶ GuildReader
//! ```
//!
//! How a deliverer uses it:
//!
//! 1. [`Guilds::shard`] when the shard starts, with the session and the checkpoint that it resumes from.
//! 2. [`GuildCopy::begin_session`] when Discord has started a new session, before its READY.
//! 3. [`GuildCopy::take`] for every event, in the order in which they arrive, including repeated ones.
//! 4. [`GuildCopy::committed`] whenever the cluster has committed a higher checkpoint.
//! 5. Report no checkpoint above [`GuildCopy::written`]. [`GuildCopy::changed`] waits until that may have grown.
//! 6. [`GuildCopy::flush`] before the final report. Then drop the copy.
//!
//! What it promises:
//!
//! - **After a process is killed, its copies are complete**, at least up to the committed checkpoint. Nothing is
//!   synced, so a power failure can damage a copy. A copy that lacks events or belongs to another session is still
//!   shown until its guilds arrive again.
//! - **Damage is found and repaired.** Each record has a checksum, and the files are read again and again. A copy that
//!   has lost guilds says that it is incomplete (`damage`).
//! - **Repeated events change nothing**, and missing sequence numbers do not matter.
//! - **Unknown fields survive.** JSON is only parsed where something changes. The rest stays as it came.
//! - **No async task waits for the disk**, and no shard waits for a broken copy. If the disk is nearly full or can't be
//!   written, the node suspends its copies until there is room. If it stalls, changes wait in memory, and the checkpoint
//!   may pass them (`stall`). A process that is killed then leaves an incomplete copy.
//!
//! Of the members, a guild contains the bot and those in voice channels. Discord sends the same to a bot without the
//! intent for presences. With that intent, a small guild comes with all members, and keeps them. Once a bot has
//! requested all members of a guild, `members` keeps a list of them.
//!
//! The presences of other users and the last message of each channel change too often to be written. `volatile` keeps
//! them in memory, and adds them when a guild is shown.
//!
//! A file is a sequence of records (`file/record`): whole guilds, and the events that have changed them since. Memory only
//! has the positions of the records (`file/index`). Once the checkpoint has passed about as many bytes of changes as the
//! guild has, these are folded into a new whole guild. When much of the file is obsolete, the file is rewritten. `file`
//! has the format, and `change` the rules.

pub mod availability;
mod change;
mod cleanup;
mod copy;
mod damage;
mod file;
mod fill;
mod filler;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod joins;
mod lend;
mod members;
mod open_copy;
mod queue;
mod reader;
mod shard;
mod stall;
#[cfg(test)]
mod tests;
mod threads;
mod volatile;
mod window;
mod writer;

use std::{
    fs::DirBuilder,
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
};

use metrics::gauge;
use tokio::{sync::watch, time::Instant};

pub use availability::{Availability, availability, named_by_ready};
pub use change::table::changes_guilds;
pub use copy::GuildCopy;
pub use file::pack::{pack, unpack};
pub use file::record::READY;
pub use filler::GuildFiller;
pub use joins::RecentJoins;
pub use lend::{
    GuildCopyPosition, GuildCopyUpdate, GuildRecords, Snapshot, StandbyFeed, StandbyRoom,
};
pub use members::{
    KeptMember, LIST_BATCH_BYTES_MAX, LentLists, ListStatus, MemberList, MemberRequest, WantedLists,
};
pub use reader::{GuildReader, Revision};

use apolo_base::log::warn;
use apolo_base::model::{Sequence, SessionId, ShardId, ShardSet};
use apolo_base::vital::vital_thread;
use queue::WorkQueue;
use writer::{FreeBytes, GuildCopyWriter};

/// The folder within the data directory.
const FOLDER: &str = "guilds";

/// A file that the data directory of every member has. Older versions refuse a directory that contains unknown names
/// but not this file.
const IDENTITY: &str = "identity";

/// Only the node's user may access the folder.
const MODE: u32 = 0o700;

/// The intent `GUILD_PRESENCES`.
const PRESENCES: u64 = 1 << 8;

/// The copies of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Guilds {
    /// `None` if the node keeps no copies.
    writer: Option<Arc<WriterHandle>>,
}

/// The sets of shards that need copies. Files are named by the keys of their shards.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct OpenSets {
    pub live: ShardSet,
    pub next: Option<ShardSet>,
    /// The newest set that this node knows of.
    pub last: ShardSet,
}

impl OpenSets {
    fn has_closed(self, key: ShardId) -> bool {
        let set = ShardSet::of_key(key);
        set <= self.last && set != self.live && Some(set) != self.next
    }
}

/// The queue of the writer's thread. Dropping it waits until the thread has written everything that is left.
#[derive(Debug)]
struct WriterHandle {
    queue: Arc<WorkQueue>,
    thread: Option<JoinHandle<()>>,
}

impl Guilds {
    /// Opens the copies in a node's data directory. Call this once the node is a member, because the folder is only
    /// created next to an identity file. If that fails, the node keeps no copies, and logs the reason.
    #[must_use]
    pub fn open(data_dir: &Path) -> Self {
        Self::open_with(data_dir, Box::new(writer::free_bytes))
    }

    /// The folder with the copies of a data directory.
    pub fn folder_in(data_dir: &Path) -> PathBuf {
        data_dir.join(FOLDER)
    }

    fn open_with(data_dir: &Path, free_bytes: FreeBytes) -> Self {
        let writer = folder(data_dir).and_then(|folder| WriterHandle::new(folder, free_bytes));
        let writer = writer.inspect_err(|error| {
            warn!(%error, "this node keeps no copies of its guilds, because it can't use their folder");
            gauge!("apolo_guild_copies_given_up").set(1.0);
        });
        Self { writer: writer.ok().map(Arc::new) }
    }

    /// Since when guilds arrive faster than they are written, if they do. `None` if the node keeps no copies.
    #[must_use]
    pub fn behind_since(&self) -> Option<watch::Receiver<Option<Instant>>> {
        self.writer.as_ref().map(|writer| writer.queue.behind_since.subscribe())
    }

    /// Notes the intents of the shards' sessions, as bits. They decide whether guilds are shown with presences.
    pub fn note_intents(&self, intents: u64) {
        if let Some(writer) = &self.writer {
            writer.queue.has_presences.store(intents & PRESENCES != 0, Ordering::Relaxed);
        }
    }

    /// Notes whether checkpoints follow their events only after a second. The copies are then written less often.
    pub fn note_late_checkpoints(&self, are_late: bool) {
        if let Some(writer) = &self.writer {
            writer.queue.has_late_checkpoints.store(are_late, Ordering::Relaxed);
        }
    }

    /// Deletes the copies of all other sets, once they are no longer open.
    pub fn note_sets(&self, sets: OpenSets) {
        if let Some(writer) = &self.writer {
            writer.queue.push(writer.queue.new_copy(), queue::GuildCopyWork::NoteSets(sets));
        }
    }

    /// Opens the copy of a shard that starts on this node.
    ///
    /// If the file belongs to `session` and reaches `checkpoint`, the copy continues from there. Otherwise, the old
    /// guilds are shown until their GUILD_CREATEs replace them. Returns at once, because the file is read on the
    /// writer's thread.
    #[must_use]
    pub fn shard(
        &self,
        shard: ShardId,
        session: Option<&SessionId>,
        checkpoint: Sequence,
    ) -> GuildCopy {
        let Some(writer) = &self.writer else { return GuildCopy::unusable() };
        GuildCopy::new(Arc::clone(writer), shard, session, checkpoint, false)
    }
}

impl WriterHandle {
    fn new(folder: PathBuf, free_bytes: FreeBytes) -> io::Result<Self> {
        let queue = Arc::new(WorkQueue::default());
        let work = Arc::clone(&queue);
        #[cfg(feature = "simulation")]
        if apolo_base::hooks::installed().is_some() {
            tokio::spawn(GuildCopyWriter::run_simulated(folder, work));
            return Ok(Self { queue, thread: None });
        }
        let write = vital_thread("the thread that writes guilds", move || {
            // Closes the queue even after a panic, so that nothing waits for this thread.
            let _closing = Closing(&work);
            GuildCopyWriter::new(folder, free_bytes).run(&work);
        });
        let thread = thread::Builder::new().name("guilds".to_owned()).spawn(write)?;
        Ok(Self { queue, thread: Some(thread) })
    }
}

impl Drop for WriterHandle {
    fn drop(&mut self) {
        self.queue.close();
        if let Some(thread) = self.thread.take() {
            // The panic has already been logged.
            let _panicked = thread.join();
        }
    }
}

struct Closing<'q>(&'q WorkQueue);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.abandon();
        if thread::panicking() {
            gauge!("apolo_guild_copies_given_up").set(1.0);
        }
    }
}

/// Returns the folder, and creates it if necessary.
fn folder(data_dir: &Path) -> io::Result<PathBuf> {
    let folder = Guilds::folder_in(data_dir);
    if !folder.is_dir() {
        if !data_dir.join(IDENTITY).exists() {
            return Err(io::Error::other("the data directory has no identity file"));
        }
        DirBuilder::new().mode(MODE).create(&folder)?;
    }
    Ok(folder)
}
