//! Gives lists to other nodes, and takes theirs. A list travels as its records: first its own, then those of each block.

use std::{collections::BTreeSet, io, path::Path};

use tokio::sync::oneshot;

use super::{MemberList, MemberLists, MemberWork, file::MemberFile};
use crate::guilds::{
    GuildCopyPosition, GuildReader, Guilds,
    queue::{GuildCopyId, GuildCopyWork},
};
use apolo_base::model::{GuildId, Sequence, ShardId};

/// Lists are read together until they have this many bytes. The other node writes them in a millisecond.
const BATCH_FULL: usize = 512 * 1024;

/// A larger list is not sent, because both nodes hold it in memory. This is about a million members.
const LIST_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The most bytes that [`LentLists::read`] returns.
pub const LIST_BATCH_BYTES_MAX: usize = BATCH_FULL + 2 * LIST_BYTES_MAX as usize;

/// The lists that a copy can use.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WantedLists {
    /// They must reach at least this far.
    pub since: GuildCopyPosition,
    /// The guilds whose lists it has already.
    pub have: Vec<GuildId>,
}

/// What a node has of a shard's lists.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ListStatus {
    /// Whether it has any, however old.
    pub has_lists: bool,
    /// Whether the shard runs there, and waits for no more lists.
    pub is_settled: bool,
}

/// Lists as they were at one moment. They can be read on any thread, even after their file is replaced.
#[derive(Debug)]
pub struct LentLists {
    /// They contain all changes up to here.
    pub up_to: Sequence,
    lists: Vec<(GuildId, MemberList)>,
}

/// A request of another node about a shard's lists.
pub(in crate::guilds) enum ListRequest {
    Status(oneshot::Sender<ListStatus>),
    Lists(WantedLists, oneshot::Sender<Option<LentLists>>),
}

impl Guilds {
    /// What this node has of a shard's lists of members.
    pub async fn list_status(&self, shard: ShardId) -> ListStatus {
        self.ask_about_lists(shard, ListRequest::Status).await.unwrap_or_default()
    }

    /// The lists that another node wants. `None` if this node has none that reach far enough.
    pub async fn lend_lists(&self, shard: ShardId, wanted: WantedLists) -> Option<LentLists> {
        self.ask_about_lists(shard, |answer| ListRequest::Lists(wanted, answer)).await?
    }

    async fn ask_about_lists<T>(
        &self,
        shard: ShardId,
        ask: impl FnOnce(oneshot::Sender<T>) -> ListRequest,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.writer
            .as_ref()?
            .queue
            .push(GuildCopyId::NONE, GuildCopyWork::LendLists(shard, ask(answer)));
        answered.await.ok()
    }
}

impl GuildReader {
    /// The lists to fetch from another node. `None` if the copy takes none. Call [`Self::end_lists`] afterwards.
    pub async fn wanted_lists(&self) -> Option<WantedLists> {
        self.ask(|answer| GuildCopyWork::Members(MemberWork::Want(answer))).await?
    }

    /// Adds what [`LentLists::read`] has returned on another node. Returns whether the copy takes more of them.
    pub async fn add_lists(&self, up_to: Sequence, records: Vec<u8>) -> bool {
        let add = |answer| GuildCopyWork::Members(MemberWork::Add { up_to, records, answer });
        self.ask(add).await.unwrap_or_default()
    }

    /// Waits briefly while lists are on their way. discord.py would request each list that its guilds lack, and sends
    /// only 110 requests a minute even to a node.
    pub async fn await_lists(&self) {
        self.ask(|answer| GuildCopyWork::Members(MemberWork::AwaitArrival(answer))).await;
    }

    /// Notes that no more lists are on their way.
    pub fn end_lists(&self) {
        self.push(GuildCopyWork::Members(MemberWork::EndArrival));
    }
}

impl ListRequest {
    /// Answers from the open lists, or else from the file that was left at `path`.
    pub(in crate::guilds) fn answer(self, path: &Path, open: Option<&mut MemberLists>) {
        match self {
            Self::Status(answer) => {
                let is_settled = open.is_some_and(|lists| lists.is_settled());
                let _ = answer.send(ListStatus { has_lists: path.exists(), is_settled });
            }
            Self::Lists(wanted, answer) => {
                let lent = match open {
                    Some(lists) if lists.has_file() => lists.lend(&wanted),
                    _ => LentLists::left_at(path, &wanted),
                };
                let _ = answer.send(lent);
            }
        }
    }
}

impl LentLists {
    fn left_at(path: &Path, wanted: &WantedLists) -> Option<Self> {
        let GuildCopyPosition { session, position } = &wanted.since;
        let mut file = MemberFile::open(path, session, *position).ok()??;
        Self::of(&mut file, &wanted.have).ok()
    }

    /// The complete lists of a file, except for those of the guilds `have`.
    pub(super) fn of(file: &mut MemberFile, have: &[GuildId]) -> io::Result<Self> {
        let have = have.iter().collect::<BTreeSet<_>>();
        let mut lists = Vec::new();
        for guild in file.guilds().into_iter().rev().filter(|guild| !have.contains(guild)) {
            let list = file.list(guild, Sequence(u64::MAX))?;
            lists.extend(
                list.filter(|list| list.bytes() <= LIST_BYTES_MAX).map(|list| (guild, list)),
            );
        }
        Ok(Self { up_to: file.reaches(), lists })
    }

    /// Reads the records of the next lists from the disk. Empty after the last one.
    pub fn read(&mut self) -> Vec<u8> {
        let mut records = Vec::new();
        while records.len() < BATCH_FULL
            && let Some((guild, list)) = self.lists.pop()
        {
            // A damaged list is left out. The next check of the file reports it.
            records.append(&mut list.records(guild).unwrap_or_default());
        }
        records
    }
}
