//! Fetches the guilds of a new shard from another node.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{sync::Semaphore, time::sleep};

use super::{
    intake::CopyAssembler,
    message::{CopyRequest, Item, Reaches, decode, encode},
};
use crate::guilds::GuildReader;
use crate::log::{debug, info};
use crate::model::{NodeId, SessionId, ShardId};
use crate::transport::{Protocol, Transport};

/// How long a node may take to answer. After that it counts as unreachable.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The longest wait between two frames. The other node may be sending many copies at once.
const FRAME_WITHIN: Duration = Duration::from_secs(10);

/// How often to try. The other node may still be closing its file, or be busy with others.
const TRIES: usize = 4;

/// The wait between two tries. All tries together take about as long as a survey would wait anyway.
const RETRY: Duration = Duration::from_secs(1);

/// A copy that another node may have.
pub(super) struct CopyFetcher {
    pub(super) transport: Transport,
    pub(super) nodes: Vec<NodeId>,
    pub(super) shard: ShardId,
    pub(super) session: SessionId,
    pub(super) guilds: GuildReader,
    pub(super) turns: Arc<Semaphore>,
}

impl CopyFetcher {
    /// Fetches the copy. Returns whether it is complete now.
    pub(super) async fn fetch(self) -> bool {
        for nth in 0..TRIES {
            if nth > 0 {
                sleep(RETRY).await;
            }
            let _turn = self.turns.acquire().await;
            if !self.guilds.is_lacking() {
                return true;
            }
            for node in self.nodes_with_a_copy().await {
                if self.fetch_from(node).await {
                    info!(shard = self.shard.number().0, %node, "fetched the shard's guilds from another node");
                    return true;
                }
            }
        }
        debug!(
            shard = self.shard.number().0,
            "no other node has a copy of the shard's guilds that fits"
        );
        false
    }

    /// The nodes that have a copy of this session, the most recent one first.
    async fn nodes_with_a_copy(&self) -> Vec<NodeId> {
        let ask = encode(&CopyRequest::Have(vec![self.shard]));
        let asked = self.nodes.iter().map(|node| {
            let asked = self.transport.request(*node, Protocol::Guilds, &ask, ANSWER_WITHIN);
            async move { Some((*node, decode::<Reaches>(&asked.await.ok()?)?)) }
        });
        let answers = join_all(asked).await.into_iter().flatten();
        let mut found: Vec<_> = answers
            .filter_map(|(node, reaches)| {
                let (_, reach) = reaches.into_iter().find(|(shard, _)| *shard == self.shard)?;
                (reach.session == self.session).then_some((Reverse(reach.position), node))
            })
            .collect();
        found.sort_unstable();
        found.into_iter().map(|(_, node)| node).collect()
    }

    async fn fetch_from(&self, node: NodeId) -> bool {
        let Some(filler) = self.guilds.filler() else { return false };
        let Ok(mut stream) = self.transport.open(node, Protocol::Guilds, ANSWER_WITHIN).await
        else {
            return false;
        };
        if stream.send(&encode(&CopyRequest::Fetch(self.shard)), ANSWER_WITHIN).await.is_err() {
            return false;
        }
        stream.finish();
        let mut intake = CopyAssembler::new(filler);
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
