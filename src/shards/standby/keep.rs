//! Keeps copies for other nodes, and sends copies to new owners.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::watch;

use super::{
    intake::GuildCopyAssembler,
    lists::{self, ListFetcher, ListFollower},
    message::{
        GuildCopyRequest, Item, KeepFrame, Reaches, ReceivedPositions, StoredLists, decode, encode,
    },
    sending::{Frame, SendProgress, Sending},
};
use apolo_base::log::{debug, info};
use apolo_base::model::{NodeId, Sequence, ShardId};
use apolo_consensus::state::State;
use apolo_consensus::transport::{Peer, Protocol, Stream, StreamRefused, Transport};
use apolo_discord::guilds::{GuildCopy, Guilds, ListStatus, WantedLists};

/// How long a frame may take to arrive.
pub(super) const FRAME_WITHIN: Duration = Duration::from_secs(10);

/// The longest silence on a stream. An owner sends something at least three times within this time.
pub(super) const QUIET_MAX: Duration = Duration::from_secs(60);

/// The most shards that one request may name. No node has more.
const SHARDS_MAX: usize = apolo_base::model::SHARDS_MAX as usize;

/// Serves the requests of other nodes.
#[derive(Clone, Debug)]
struct GuildCopyServer {
    me: NodeId,
    guilds: Guilds,
    states: watch::Receiver<Arc<State>>,
    lists: ListFetcher,
}

/// A copy that this node keeps for another one.
struct KeptCopy {
    copy: GuildCopy,
    intake: GuildCopyAssembler,
    position: Sequence,
    /// Whether all guilds have arrived.
    is_complete: bool,
    /// Fetches the lists of members, once the owner has any.
    lists: Option<ListFollower>,
}

impl KeptCopy {
    /// Whether the owner has to send the copy again, because it was suspended or has lost guilds.
    fn is_broken(&self) -> bool {
        self.copy.is_closed() || self.is_complete && self.copy.reader().is_lacking()
    }
}

/// Starts to serve the protocol.
pub(super) fn serve(
    transport: &Transport,
    me: NodeId,
    guilds: Guilds,
    states: watch::Receiver<Arc<State>>,
) {
    let server = GuildCopyServer { me, guilds, states, lists: ListFetcher::new(transport.clone()) };
    transport.register(Protocol::Guilds, move |peer: Peer, _: Protocol, stream: Stream| {
        let server = server.clone();
        async move { server.serve(&peer, stream).await }
    });
}

impl GuildCopyServer {
    async fn serve(&self, peer: &Peer, mut stream: Stream) {
        let Ok(Some(frame)) = stream.receive(FRAME_WITHIN).await else { return };
        match decode::<GuildCopyRequest>(&frame) {
            Some(GuildCopyRequest::Have(shards)) => {
                let answer = encode(&self.reaches(&shards).await);
                let _ = stream.send(&answer, FRAME_WITHIN).await;
                stream.finish();
            }
            Some(GuildCopyRequest::Fetch(shard)) => self.lend(shard, stream).await,
            Some(GuildCopyRequest::Keep) => {
                debug!(node = %peer.node, "keeps copies of another node's guilds");
                self.receive_copies(peer.node, stream).await;
                debug!(node = %peer.node, "no longer keeps copies of another node's guilds");
            }
            Some(GuildCopyRequest::HaveLists(shard)) => {
                let ListStatus { has_lists, is_settled } = self.guilds.list_status(shard).await;
                let answer = encode(&StoredLists { has_lists, is_settled });
                let _ = stream.send(&answer, FRAME_WITHIN).await;
                stream.finish();
            }
            Some(GuildCopyRequest::FetchLists { shard, since, have }) => {
                let wanted = WantedLists { since: since.into(), have };
                lists::send(self.guilds.lend_lists(shard, wanted).await, stream).await;
            }
            None => stream.refuse(StreamRefused::NotServed),
        }
    }

    async fn reaches(&self, shards: &[ShardId]) -> Reaches {
        let mut reaches = Vec::new();
        for shard in shards.iter().take(SHARDS_MAX) {
            if let Some(reach) = self.guilds.reach(*shard).await {
                reaches.push((*shard, reach.into()));
            }
        }
        reaches
    }

    async fn lend(&self, shard: ShardId, mut stream: Stream) {
        let Some(snapshot) = self.guilds.snapshot(shard, None, None).await else {
            return stream.refuse(StreamRefused::Failed);
        };
        let guilds = snapshot.guilds.len();
        let mut sending = Sending::new(shard, snapshot);
        loop {
            let mut frame = Frame::default();
            let progress = sending.fill(&self.guilds, &mut frame).await;
            if progress == SendProgress::Failed {
                return stream.refuse(StreamRefused::Failed);
            }
            if stream.send(&encode(&frame.items), FRAME_WITHIN).await.is_err() {
                return;
            }
            if progress == SendProgress::Complete {
                break;
            }
        }
        stream.finish();
        info!(shard = shard.number().0, guilds, "sent the shard's guilds to its new owner");
        // Waits until the other node has read the last frame. Dropping the stream earlier would lose it.
        let _ = stream.receive(FRAME_WITHIN).await;
    }

    async fn receive_copies(&self, owner: NodeId, mut stream: Stream) {
        let mut kept = BTreeMap::<ShardId, KeptCopy>::new();
        while let Ok(Some(frame)) = stream.receive(QUIET_MAX).await {
            let Some((items, new_lists)) = decode::<KeepFrame>(&frame) else {
                return stream.refuse(StreamRefused::Failed);
            };
            let mut taken = BTreeMap::new();
            for item in items {
                let shard = item.shard();
                taken.insert(shard, self.take(&mut kept, item).await);
            }
            for shard in new_lists {
                if let Some(KeptCopy { copy, lists, .. }) = kept.get_mut(&shard) {
                    let follow = || self.lists.clone().follow(owner, shard, copy.reader());
                    lists.get_or_insert_with(follow).note_offer();
                }
            }
            let broken = kept.extract_if(.., |_, copy| copy.is_broken());
            taken.extend(broken.map(|(shard, _)| (shard, None)));
            let taken: ReceivedPositions = taken.into_iter().collect();
            if stream.send(&encode(&taken), FRAME_WITHIN).await.is_err() {
                return;
            }
        }
    }

    /// Applies an item. Returns how far the copy is afterwards, or `None` if this node does not keep it.
    async fn take(&self, kept: &mut BTreeMap<ShardId, KeptCopy>, item: Item) -> Option<Sequence> {
        let shard = item.shard();
        if let Item::Begin { reach, .. } = &item {
            // A shard that runs here has its own copy, and a file may only have one writer.
            kept.remove(&shard);
            if self.owns(shard) {
                return None;
            }
            let copy = self.guilds.keep(shard, &reach.session, reach.position);
            let intake = GuildCopyAssembler::new(copy.reader().filler()?);
            kept.insert(
                shard,
                KeptCopy {
                    copy,
                    intake,
                    position: reach.position,
                    is_complete: false,
                    lists: None,
                },
            );
        }
        let it = kept.get_mut(&shard)?;
        match item {
            Item::Begin { .. } | Item::Records { .. } => it.intake.take(item),
            Item::End(_) => {
                it.is_complete = it.intake.finish().await;
                if !it.is_complete {
                    kept.remove(&shard);
                    return None;
                }
            }
            Item::Change { name, sequence, payload, .. } => {
                it.copy.take(&name, sequence, &Arc::new(payload));
            }
            Item::Position { position, committed, .. } => {
                it.copy.pass(position);
                it.copy.committed(committed);
                it.position = position;
            }
            Item::LetGo(_) => {
                kept.remove(&shard);
                return None;
            }
        }
        Some(it.position)
    }

    fn owns(&self, shard: ShardId) -> bool {
        let state = self.states.borrow();
        let owner = state.id_of(shard).and_then(|id| state.shard(id)?.assignment());
        owner.is_some_and(|owner| owner.node == self.me)
    }
}
