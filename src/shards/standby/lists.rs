//! Fetches a shard's lists of members: a new owner from all nodes that have some, and a standby from the owner.
//!
//! Each fetch has a stream of its own, so the changes that the checkpoint waits for never queue behind a list. If a
//! fetch fails, the bot's next request goes to Discord, and nothing else happens.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::{Notify, Semaphore},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    fetch::ANSWER_WITHIN,
    give::BYTES_A_SECOND,
    keep::FRAME_WITHIN,
    message::{GuildCopyRequest, ListBatch, StoredLists, decode, encode},
    sending::PART_MAX,
};
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::debug;
use apolo_base::model::{NodeId, ShardId};
use apolo_consensus::transport::{Protocol, Stream, StreamRefused, Transport, TransportError};
use apolo_discord::guilds::{GuildReader, LIST_BATCH_BYTES_MAX, LentLists, WantedLists};

/// How long a new owner lets its guilds go first. They usually take a fraction of a second.
const GUILDS_FIRST_FOR: Duration = Duration::from_secs(2);

/// How often a new owner asks nodes that do not answer. The bot's requests wait meanwhile.
const TRIES: usize = 3;

/// The wait after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// The least time between two fetches of a standby. A bot that starts gets two new lists a second for each shard.
const PAUSE: Duration = Duration::from_millis(250);

/// The most time between them. The standby may have dropped lists, for example while its disk was nearly full.
const REFRESH: Duration = Duration::from_secs(60);

/// Fetches lists. Its clones fetch one after the other, because there are only a few streams between two nodes.
#[derive(Clone, Debug)]
pub(super) struct ListFetcher {
    transport: Transport,
    turn: Arc<Semaphore>,
}

/// Fetches a standby's lists whenever the owner has new ones, until it is dropped.
#[derive(Debug)]
pub(super) struct ListFollower {
    offered: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl ListFollower {
    pub(super) fn note_offer(&self) {
        self.offered.notify_one();
    }
}

impl ListFetcher {
    pub(super) fn new(transport: Transport) -> Self {
        Self { transport, turn: Arc::new(Semaphore::new(1)) }
    }

    /// Fetches the lists that a new owner lacks. Each node may have other ones.
    pub(super) async fn after_move(
        self,
        shard: ShardId,
        guilds: GuildReader,
        nodes: impl Fn() -> Vec<NodeId>,
    ) {
        let _ = timeout(GUILDS_FIRST_FOR, guilds.up_to_date()).await;
        let mut unasked = if guilds.wanted_lists().await.is_some() { nodes() } else { Vec::new() };
        for nth in 0..TRIES {
            if nth > 0 && !unasked.is_empty() {
                sleep(RETRY).await;
                unasked.retain(|node| nodes().contains(node));
            }
            let asked = unasked.iter().map(|node| ask_stored_lists(&self.transport, *node, shard));
            let answers = join_all(asked).await;
            for (node, stored) in std::mem::take(&mut unasked).into_iter().zip(answers) {
                let is_done = match stored {
                    Some(stored) => {
                        !stored.has_lists || self.fetch(node, shard, &guilds, false).await
                    }
                    None => false,
                };
                if !is_done {
                    unasked.push(node);
                }
            }
        }
        guilds.end_lists();
    }

    /// Starts to fetch the lists of a shard that runs on `owner`.
    pub(super) fn follow(self, owner: NodeId, shard: ShardId, guilds: GuildReader) -> ListFollower {
        let offered = Arc::new(Notify::new());
        let offers = Arc::clone(&offered);
        let task = tokio::spawn(async move {
            let mut wait = REFRESH;
            loop {
                let _ = timeout(wait, offers.notified()).await;
                wait = if self.fetch(owner, shard, &guilds, true).await { REFRESH } else { RETRY };
                guilds.end_lists();
                sleep(PAUSE).await;
            }
        });
        ListFollower { offered, _task: AbortOnDropHandle::new(task) }
    }

    /// Fetches what a node has. Returns `false` if it is worth another try.
    async fn fetch(
        &self,
        node: NodeId,
        shard: ShardId,
        guilds: &GuildReader,
        is_paced: bool,
    ) -> bool {
        let _turn = self.turn.acquire().await;
        let Some(WantedLists { since, have }) = guilds.wanted_lists().await else { return true };
        let request = GuildCopyRequest::FetchLists { shard, since: since.into(), have };
        let bytes = self.receive(node, &request, guilds, is_paced).await;
        debug!(shard = shard.number().0, %node, bytes, "has asked another node for lists of members");
        bytes.is_some()
    }

    /// Returns how many bytes were added.
    async fn receive(
        &self,
        node: NodeId,
        request: &GuildCopyRequest,
        guilds: &GuildReader,
        is_paced: bool,
    ) -> Option<usize> {
        let mut stream = self.transport.open(node, Protocol::Guilds, ANSWER_WITHIN).await.ok()?;
        stream.send(&encode(request), ANSWER_WITHIN).await.ok()?;
        let mut added = 0;
        loop {
            let ListBatch { up_to, bytes } = decode(&stream.receive(FRAME_WITHIN).await.ok()??)?;
            if bytes == 0 {
                return Some(added);
            }
            if bytes > LIST_BATCH_BYTES_MAX {
                return None;
            }
            let mut records = Vec::with_capacity(bytes);
            while records.len() < bytes {
                records.extend_from_slice(&stream.receive(FRAME_WITHIN).await.ok()??);
            }
            if !guilds.add_lists(up_to, records).await {
                return None;
            }
            added += bytes;
            if is_paced {
                sleep(Duration::from_secs_f64(bytes as f64 / BYTES_A_SECOND)).await;
            }
        }
    }
}

/// Sends lists to the node that has asked for them.
pub(super) async fn send(mut lists: Option<LentLists>, mut stream: Stream) -> Option<()> {
    while let Some(mut lent) = lists.take() {
        let (records, lent) = spawn_blocking(move || (lent.read(), lent)).await.ok()?;
        if !records.is_empty() {
            let batch = ListBatch { up_to: lent.up_to, bytes: records.len() };
            stream.send(&encode(&batch), FRAME_WITHIN).await.ok()?;
            for part in records.chunks(PART_MAX) {
                stream.send(part, FRAME_WITHIN).await.ok()?;
            }
            lists = Some(lent);
        }
    }
    stream.send(&encode(&ListBatch::default()), FRAME_WITHIN).await.ok()?;
    stream.finish();
    // Waits until the other node has read the last frame. Dropping the stream earlier would lose it.
    stream.receive(FRAME_WITHIN).await.ok().map(drop)
}

/// Asks a node what it has of a shard's lists. `None` if it does not answer.
pub(super) async fn ask_stored_lists(
    transport: &Transport,
    node: NodeId,
    shard: ShardId,
) -> Option<StoredLists> {
    let ask = encode(&GuildCopyRequest::HaveLists(shard));
    match transport.request(node, Protocol::Guilds, &ask, ANSWER_WITHIN).await {
        Ok(answer) => decode(&answer),
        // It keeps no copies.
        Err(TransportError::Refused { reason: StreamRefused::NotServed, .. }) => {
            Some(StoredLists { has_lists: false, is_settled: true })
        }
        Err(_) => None,
    }
}
