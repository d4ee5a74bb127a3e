//! Fetches the guilds of a new shard from another node.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep},
};

use super::{
    intake::GuildCopyAssembler,
    message::{GuildCopyRequest, Item, Reaches, decode, encode},
};
use apolo_base::log::{debug, info};
use apolo_base::model::{NodeId, SessionId, ShardId};
use apolo_consensus::state::{Drain, NodePresence, NodeRecord, State};
use apolo_consensus::transport::{Protocol, Transport};
use apolo_discord::guilds::GuildReader;

/// How long a node may take to answer. After that it counts as unreachable.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The longest wait between two frames. The other node may be sending many copies at once.
const FRAME_WITHIN: Duration = Duration::from_secs(10);

/// How often to try at least. The other node may still be closing its file, or be busy with others.
const TRIES: usize = 4;

/// The wait between two tries. All tries together take about as long as a survey would wait anyway.
const RETRY: Duration = Duration::from_secs(1);

/// How long to keep asking a node that is slow, or is being restarted. It may have the copy, and a survey costs an
/// identify. A process of the bot waits 30 s for complete guilds, which leaves time for the survey.
const AWAITED_MAX: Duration = Duration::from_secs(20);

/// A copy that another node may have.
pub(super) struct GuildCopyFetcher {
    pub(super) transport: Transport,
    pub(super) me: NodeId,
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) shard: ShardId,
    pub(super) session: SessionId,
    pub(super) guilds: GuildReader,
    pub(super) turns: Arc<Semaphore>,
}

impl GuildCopyFetcher {
    /// Fetches the copy. Returns whether it is complete now.
    pub(super) async fn fetch(self) -> bool {
        let deadline = Instant::now() + AWAITED_MAX;
        for nth in 1.. {
            if nth > 1 {
                sleep(RETRY).await;
            }
            let _turn = self.turns.acquire().await;
            if !self.guilds.is_lacking() {
                return true;
            }
            let (nodes, have_all_answered) = self.nodes_with_a_copy().await;
            for node in nodes {
                if self.fetch_from(node).await {
                    info!(shard = self.shard.number().0, %node, "fetched the shard's guilds from another node");
                    return true;
                }
            }
            if nth >= TRIES && (have_all_answered || Instant::now() >= deadline) {
                break;
            }
        }
        debug!(
            shard = self.shard.number().0,
            "no other node has a copy of the shard's guilds that fits"
        );
        false
    }

    /// The nodes that have a copy of this session, the most recent one first. Also returns whether all nodes that are
    /// expected to run have answered.
    async fn nodes_with_a_copy(&self) -> (Vec<NodeId>, bool) {
        let state = Arc::clone(&self.states.borrow());
        let others = || state.nodes().iter().filter(|(id, _)| **id != self.me);
        let expected = others().filter(|(_, node)| is_expected(node)).count();
        let present = others().filter(|(_, node)| node.presence == NodePresence::Present);
        let present: Vec<_> = present.map(|(id, _)| *id).collect();
        let asked = present.into_iter().map(|node| async move {
            Some((node, ask_reaches(&self.transport, node, vec![self.shard]).await?))
        });
        let answers: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let have_all_answered = answers.len() == expected;
        let mut found: Vec<_> = answers
            .into_iter()
            .filter_map(|(node, reaches)| {
                let (_, reach) = reaches.into_iter().find(|(shard, _)| *shard == self.shard)?;
                (reach.session == self.session).then_some((Reverse(reach.position), node))
            })
            .collect();
        found.sort_unstable();
        (found.into_iter().map(|(_, node)| node).collect(), have_all_answered)
    }

    async fn fetch_from(&self, node: NodeId) -> bool {
        let Some(filler) = self.guilds.filler() else { return false };
        let Ok(mut stream) = self.transport.open(node, Protocol::Guilds, ANSWER_WITHIN).await
        else {
            return false;
        };
        if stream.send(&encode(&GuildCopyRequest::Fetch(self.shard)), ANSWER_WITHIN).await.is_err()
        {
            return false;
        }
        stream.finish();
        let mut intake = GuildCopyAssembler::new(filler);
        while let Ok(Some(frame)) = stream.receive(FRAME_WITHIN).await {
            let Some(items) = decode::<Vec<Item>>(&frame) else { return false };
            for item in items {
                match item {
                    // The other node has a copy of a newer session by now.
                    Item::Begin { reach, .. } if reach.session != self.session => return false,
                    Item::End(_) => return intake.finish().await,
                    item => intake.take(item),
                }
            }
        }
        false
    }
}

/// Whether a node runs, or has stopped in an orderly way, which is usually for a restart.
const fn is_expected(node: &NodeRecord) -> bool {
    matches!((node.presence, node.drain), (NodePresence::Present, _) | (_, Drain::Stopping { .. }))
}

/// Asks a node how far its copies of these shards reach. `None` if it does not answer.
pub(super) async fn ask_reaches(
    transport: &Transport,
    node: NodeId,
    shards: Vec<ShardId>,
) -> Option<Reaches> {
    let ask = encode(&GuildCopyRequest::Have(shards));
    decode(&transport.request(node, Protocol::Guilds, &ask, ANSWER_WITHIN).await.ok()?)
}
