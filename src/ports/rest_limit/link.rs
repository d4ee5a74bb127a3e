//! The stream between a node and the leader, from both ends.

use std::time::Duration;

use thiserror::Error;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    RestLimiter,
    permits::Permits,
    wire::{self, RestMessage},
};
use apolo_base::codec::CodecError;
use apolo_base::log::debug;
use apolo_base::model::NodeId;
use apolo_consensus::lease::Timing;
use apolo_consensus::raft::Leadership;
use apolo_consensus::transport::{
    FrameBatch, Peer, Protocol, Stream, StreamError, StreamReceiver, StreamSender, Transport,
    TransportError,
};

/// The most messages in a frame. Lists of counts and pauses are rare and below 150 kB, so frames stay small enough.
const FRAME_MESSAGES_MAX: usize = 256;

/// After this long without a heartbeat, the leader ends a node's stream.
const FOLLOWER_SILENT_MAX: Duration = Duration::from_secs(5);

/// The pause before a node tries again with the same leader.
const RETRY: Duration = Duration::from_millis(500);

/// What the limiter needs of its cluster.
#[derive(Debug)]
pub struct RestCluster {
    pub me: NodeId,
    pub transport: Transport,
    pub leadership: watch::Receiver<Leadership>,
    /// Heartbeats are as frequent as lease renewals.
    pub timing: Timing,
}

/// Why a stream has ended.
#[derive(Debug, Error)]
enum LinkError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("the stream was closed")]
    Closed,
}

impl RestLimiter {
    /// Gets permits from whichever node leads, and grants them to nodes that ask. Runs until Raft has stopped.
    pub async fn share(&self, cluster: RestCluster) {
        let serving = self.clone();
        cluster
            .transport
            .register(Protocol::Rest, move |peer: Peer, _: Protocol, stream: Stream| {
                serving.clone().serve(peer.node, stream)
            });
        let mut leadership = cluster.leadership.clone();
        let named = |seen: &Leadership| match *seen {
            Leadership::Leading { .. } => Some(cluster.me),
            Leadership::Following { leader } => leader,
        };
        let mut leader = None;
        loop {
            self.change(|permits, now| permits.set_leading(leader == Some(cluster.me), now));
            let following = async {
                match leader.filter(|leader| *leader != cluster.me) {
                    Some(leader) => self.follow(&cluster, leader).await,
                    None => std::future::pending().await,
                }
            };
            // During an election, the last leader goes on for as long as it answers.
            let is_other = |seen: &Leadership| named(seen).is_some_and(|node| Some(node) != leader);
            let elected = async { leadership.wait_for(is_other).await.map(|seen| named(&seen)) };
            let next = tokio::select! {
                biased;
                elected = elected => elected,
                () = following => unreachable!("it tries for ever"),
            };
            let Ok(next) = next else { return self.change(Permits::lose_leader) };
            leader = next;
        }
    }

    /// Keeps a stream to the leader. Whenever there is none, this node grants its own permits.
    async fn follow(&self, cluster: &RestCluster, leader: NodeId) {
        loop {
            if let Err(error) = self.link(cluster, leader).await {
                debug!(%error, node = %leader, "the leader grants no REST permits");
                self.change(Permits::lose_leader);
                sleep(RETRY).await;
            }
        }
    }

    /// Uses one stream. Returns `Ok` when its connection was replaced by a newer one.
    async fn link(&self, cluster: &RestCluster, leader: NodeId) -> Result<(), LinkError> {
        let Timing { renew_every, renew_within, .. } = cluster.timing;
        // 1. Wait for the leader's first answer. Until then, permits come from where they came before.
        let greeting = async {
            let mut stream = cluster.transport.open(leader, Protocol::Rest, renew_within).await?;
            let mut hello = self.change(|permits, now| permits.hello(now));
            let sent = Instant::now();
            send(&mut stream.sender, &mut hello, renew_within).await?;
            self.receive(&mut stream.receiver, renew_within, Permits::hear_leader).await?;
            Ok::<_, LinkError>((stream, sent.elapsed()))
        };
        let greeted = timeout(renew_within, greeting).await;
        let (stream, round_trip) = greeted.map_err(|_| StreamError::Late)??;
        // 2. Ask it for all permits, until a heartbeat stays unanswered.
        let unsent = self.change(|permits, now| permits.follow(round_trip, now));
        let heartbeats = async {
            let retired = stream.retired;
            while timeout(renew_every, retired.cancelled()).await.is_err() {
                self.change(Permits::heartbeat);
            }
        };
        let silent_max = renew_every + renew_within;
        tokio::select! {
            biased;
            () = heartbeats => Ok(()),
            ended = self.carry(stream.sender, stream.receiver, unsent, silent_max, Permits::hear_leader) => ended,
        }
    }

    async fn serve(self, node: NodeId, stream: Stream) {
        let (follower, unsent) = self.change(|permits, now| permits.add_follower(node, now));
        let hear =
            |permits: &mut Permits, message, now| permits.hear_follower(follower, message, now);
        if let Err(error) =
            self.carry(stream.sender, stream.receiver, unsent, FOLLOWER_SILENT_MAX, hear).await
        {
            debug!(%error, %node, "a node no longer asks for REST permits");
        }
        self.change(|permits, now| permits.remove_follower(follower, now));
    }

    /// Sends and receives messages until the stream fails.
    async fn carry<Out: RestMessage, In: RestMessage>(
        &self,
        mut sender: StreamSender,
        mut receiver: StreamReceiver,
        mut unsent: mpsc::Receiver<Out>,
        silent_max: Duration,
        hear: impl Fn(&mut Permits, In, Instant) + Copy,
    ) -> Result<(), LinkError> {
        receiver.read_ahead();
        let sending = async {
            let mut messages = Vec::new();
            while unsent.recv_many(&mut messages, FRAME_MESSAGES_MAX).await > 0 {
                send(&mut sender, &mut messages, silent_max).await?;
                messages.clear();
            }
            Err(LinkError::Closed)
        };
        let receiving = async {
            loop {
                self.receive(&mut receiver, silent_max, hear).await?;
            }
        };
        tokio::select! {
            biased;
            ended = sending => ended,
            ended = receiving => ended,
        }
    }

    async fn receive<In: RestMessage>(
        &self,
        receiver: &mut StreamReceiver,
        within: Duration,
        hear: impl Fn(&mut Permits, In, Instant),
    ) -> Result<(), LinkError> {
        let frame = receiver.receive(within).await?.ok_or(LinkError::Closed)?;
        let messages = wire::decode(&frame)?;
        self.change(|permits, now| {
            messages.into_iter().for_each(|message| hear(permits, message, now))
        });
        Ok(())
    }
}

async fn send<T: RestMessage>(
    sender: &mut StreamSender,
    messages: &mut [T],
    within: Duration,
) -> Result<(), StreamError> {
    let mut frame = FrameBatch::default();
    frame.push_with(|bytes| wire::append(bytes, messages));
    sender.send_batch(frame, within).await
}
