//! Sends the copies of this node's shards to one standby.
//!
//! One stream carries the copies of all shards. Each frame is sent after the previous one is acknowledged. For each
//! shard, first the guilds that have changed since the standby's own copy are sent, then every further change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{
        Notify,
        mpsc::{self, error::TryRecvError},
        watch,
    },
    time::{Instant, sleep, sleep_until},
};

use super::{
    keep::QUIET_MAX,
    message::{GuildCopyRequest, Item, Reaches, ReceivedPositions, decode, encode},
    sending::{Frame, PART_MAX, SendProgress, Sending},
};
use apolo_base::log::{debug, info};
use apolo_base::model::{NodeId, ShardId};
use apolo_consensus::transport::{Protocol, StreamError, StreamRefused, Transport, TransportError};
use apolo_discord::guilds::{GuildCopyUpdate, Guilds, StandbyFeed, StandbyRoom};

/// How long the standby may take to answer.
const WITHIN: Duration = Duration::from_secs(10);

/// The wait after a broken stream, or before a copy that could not be followed is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// The wait while this node's own copy is incomplete. After a move, the checkpoint waits for the standby meanwhile.
const INCOMPLETE_RETRY: Duration = Duration::from_millis(250);

/// The longest wait before a node that keeps no copies is asked again. It may have been updated in the meantime.
const UNSERVED_MAX: Duration = Duration::from_secs(5 * 60);

/// The longest wait before a copy is offered again that the standby has refused, for example because its disk is full.
const REFUSED_MAX: Duration = Duration::from_secs(60);

/// An empty frame is sent after this time, because the standby reports a damaged copy only in an answer.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// How many changes of a shard may wait while its guilds are sent, or while the standby is slow. If there are more, its
/// copy starts again from the beginning.
const CHANGES_MAX: usize = 16_384;

/// How many bytes of whole copies are sent in a second. The limit leaves room on the network when a node returns and
/// needs many copies.
pub(super) const BYTES_A_SECOND: f64 = 20e6;

/// Sends copies to one standby.
pub(super) struct GuildCopySender {
    pub(super) guilds: Guilds,
    pub(super) transport: Transport,
    pub(super) to: NodeId,
    /// The shards whose copies the node has to keep.
    pub(super) wanted: watch::Receiver<BTreeSet<ShardId>>,
    /// When to ask again, if the node keeps no copies. Its bot may not want guilds, or it
    /// may have just started.
    pub(super) unserved: watch::Sender<Option<Instant>>,
    /// How many copies the standby has completely.
    pub(super) complete: watch::Sender<usize>,
}

/// A copy that is being sent to the standby.
struct SentCopy {
    changes: mpsc::Receiver<GuildCopyUpdate>,
    /// The shard's guilds, until all of them are sent.
    sending: Option<Sending>,
}

impl SentCopy {
    const fn is_complete(&self) -> bool {
        self.sending.is_none()
    }
}

/// The state of the stream.
struct StandbyStream {
    copies: BTreeMap<ShardId, SentCopy>,
    /// Shards whose copies are open on the standby.
    kept: BTreeSet<ShardId>,
    /// Shards that can't be sent at the moment, and when to try again.
    later: BTreeMap<ShardId, Instant>,
    /// The last wait of each shard whose copy the standby has refused since it last had it.
    refused_for: BTreeMap<ShardId, Duration>,
    bell: Arc<Notify>,
    room: StandbyRoom,
    /// When the next guilds may be sent.
    paced: Instant,
    spoke: Instant,
}

enum StreamEnd {
    Unserved,
    Broken,
}

impl GuildCopySender {
    /// Sends copies for as long as there are shards that want them. Returns when the agent is gone.
    pub(super) async fn run(mut self) {
        let mut unserved_for = Duration::ZERO;
        while self.wanted.wait_for(|wanted| !wanted.is_empty()).await.is_ok() {
            if matches!(self.send_copies().await, StreamEnd::Unserved) {
                debug!(node = %self.to, "the node keeps no copies of guilds for others");
                unserved_for = longer(unserved_for);
                self.unserved.send_replace(Some(Instant::now() + unserved_for));
            } else {
                unserved_for = Duration::ZERO;
            }
            self.complete.send_replace(0);
            sleep(RETRY).await;
        }
    }

    async fn send_copies(&mut self) -> StreamEnd {
        let opened = self.transport.open(self.to, Protocol::Guilds, WITHIN).await;
        let Ok(mut stream) = opened else { return StreamEnd::Broken };
        if stream.send(&encode(&GuildCopyRequest::Keep), WITHIN).await.is_err() {
            return refusal(stream.receive(WITHIN).await.err());
        }
        let now = Instant::now();
        let mut standby = StandbyStream {
            copies: BTreeMap::new(),
            kept: BTreeSet::new(),
            later: BTreeMap::new(),
            refused_for: BTreeMap::new(),
            bell: Arc::default(),
            room: StandbyRoom::default(),
            paced: now,
            spoke: now,
        };
        loop {
            // 1. End the copies of shards that have moved, and start new ones.
            let wanted = self.wanted.borrow_and_update().clone();
            let mut frame = standby.let_go(&wanted);
            if let Err(end) = self.follow(&wanted, &mut standby).await {
                return end;
            }
            // 2. Collect changes and guilds. If there are none, wait.
            standby.fill(&self.guilds, &mut frame).await;
            let is_empty = frame.items.is_empty() && frame.new_lists.is_empty();
            if is_empty && standby.spoke.elapsed() < SILENT_MAX {
                self.count(&standby);
                tokio::select! {
                    () = standby.bell.notified() => {}
                    () = sleep_until(standby.wakes_at()) => {}
                    // No answer is due, so the stream has ended. The standby may have restarted.
                    ended = stream.receive(QUIET_MAX) => return refusal(ended.err()),
                    changed = self.wanted.changed() => if changed.is_err() { return StreamEnd::Broken },
                }
                continue;
            }
            // 3. Send them, and wait for the acknowledgement.
            standby.spoke = Instant::now();
            if let Err(error) = stream.send(&encode(&(frame.items, frame.new_lists)), WITHIN).await
            {
                debug!(node = %self.to, %error, "the standby takes no more changes of guilds");
                return refusal(stream.receive(WITHIN).await.err());
            }
            let taken = match stream.receive(WITHIN).await {
                Ok(Some(answer)) => decode::<ReceivedPositions>(&answer),
                Ok(None) => None,
                Err(error) => return refusal(Some(error)),
            };
            let Some(taken) = taken else { return StreamEnd::Broken };
            standby.taken(&self.guilds, taken);
            self.count(&standby);
        }
    }

    /// Publishes the number of complete copies, if it has changed. No frame may be unacknowledged.
    fn count(&self, standby: &StandbyStream) {
        let complete = standby.copies.values().filter(|copy| copy.is_complete()).count();
        self.complete.send_if_modified(|before| std::mem::replace(before, complete) != complete);
    }

    /// Starts to send the copies that the standby does not follow yet.
    async fn follow(
        &self,
        wanted: &BTreeSet<ShardId>,
        standby: &mut StandbyStream,
    ) -> Result<(), StreamEnd> {
        let now = Instant::now();
        let is_new = |shard: &&ShardId| {
            !standby.copies.contains_key(shard)
                && standby.later.get(shard).is_none_or(|at| *at <= now)
        };
        let new: Vec<ShardId> = wanted.iter().filter(is_new).copied().collect();
        if new.is_empty() {
            return Ok(());
        }
        let ask = encode(&GuildCopyRequest::Have(new.clone()));
        let asked = self.transport.request(self.to, Protocol::Guilds, &ask, WITHIN).await;
        let answer = asked.map_err(|error| match error {
            TransportError::Refused { reason: StreamRefused::NotServed, .. } => StreamEnd::Unserved,
            _ => StreamEnd::Broken,
        })?;
        let mut reaches: BTreeMap<_, _> =
            decode::<Reaches>(&answer).ok_or(StreamEnd::Unserved)?.into_iter().collect();
        for shard in new {
            let have = reaches.remove(&shard).map(Into::into);
            let (sender, changes) = mpsc::channel(CHANGES_MAX);
            let feed = StandbyFeed {
                changes: sender,
                bell: Arc::clone(&standby.bell),
                room: standby.room.clone(),
            };
            match self.guilds.snapshot(shard, have, Some(feed)).await {
                Some(snapshot) => {
                    let sending = Some(Sending::new(shard, snapshot));
                    standby.copies.insert(shard, SentCopy { changes, sending });
                    standby.kept.insert(shard);
                    standby.later.remove(&shard);
                }
                None => drop(standby.later.insert(shard, now + INCOMPLETE_RETRY)),
            }
        }
        Ok(())
    }
}

/// How long to leave a node alone that has refused, after the previous wait `before`.
fn longer(before: Duration) -> Duration {
    (before * 2).clamp(RETRY, UNSERVED_MAX)
}

/// Why the stream has ended.
fn refusal(error: Option<StreamError>) -> StreamEnd {
    match error {
        Some(StreamError::Refused(StreamRefused::NotServed)) => StreamEnd::Unserved,
        _ => StreamEnd::Broken,
    }
}

impl StandbyStream {
    /// Ends the copies of shards that have moved or have another standby now.
    fn let_go(&mut self, wanted: &BTreeSet<ShardId>) -> Frame {
        let mut frame = Frame::default();
        self.later.retain(|shard, _| wanted.contains(shard));
        let gone: Vec<_> = self.kept.difference(wanted).copied().collect();
        for shard in gone {
            // Sends its last changes first, because a new owner may need them.
            self.drain(shard, &mut frame);
            if !frame.is_full() {
                self.copies.remove(&shard);
                self.kept.remove(&shard);
                frame.add(Item::LetGo(shard));
            }
        }
        frame
    }

    /// Adds changes first, because the checkpoint waits for them. Then adds guilds, as fast as the limit allows.
    async fn fill(&mut self, guilds: &Guilds, frame: &mut Frame) {
        let shards: Vec<_> = self.copies.keys().copied().collect();
        for shard in shards {
            self.drain(shard, frame);
        }
        let now = Instant::now();
        if now < self.paced || frame.is_full() {
            return;
        }
        let Some((&shard, copy)) = self.copies.iter_mut().find(|(_, copy)| copy.sending.is_some())
        else {
            return;
        };
        let Some(sending) = &mut copy.sending else { return };
        let before = frame.bytes;
        match sending.fill(guilds, frame).await {
            SendProgress::Partial => {}
            SendProgress::Complete => {
                copy.sending = None;
                info!(shard = shard.number().0, "another node has a copy of the shard's guilds");
            }
            SendProgress::Failed => {
                self.copies.remove(&shard);
                self.later.insert(shard, now + RETRY);
            }
        }
        let sent = (frame.bytes - before) as f64;
        self.paced = now + Duration::from_secs_f64(sent / BYTES_A_SECOND);
    }

    /// Adds a shard's changes, unless its guilds have not been sent completely.
    fn drain(&mut self, shard: ShardId, frame: &mut Frame) {
        let Some(copy) = self.copies.get_mut(&shard).filter(|copy| copy.sending.is_none()) else {
            return;
        };
        let mut is_lost = false;
        while !frame.is_full() && !is_lost {
            match copy.changes.try_recv() {
                Ok(GuildCopyUpdate::Change { payload, .. }) if payload.len() > PART_MAX => {
                    is_lost = true
                }
                Ok(GuildCopyUpdate::Change { name, sequence, payload, .. }) => {
                    let name = name.to_owned();
                    let payload = payload.as_str().to_owned();
                    frame.add(Item::Change { shard, name, sequence, payload });
                }
                Ok(GuildCopyUpdate::Position { position, committed }) => {
                    frame.add(Item::Position { shard, position, committed });
                }
                Ok(GuildCopyUpdate::Lists) => frame.new_lists.push(shard),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => is_lost = true,
            }
        }
        if is_lost {
            // There were too many changes or a very large one, a new session has started, or the shard has ended. If it
            // still runs, its copy starts again.
            self.copies.remove(&shard);
            self.later.insert(shard, Instant::now() + RETRY);
        }
    }

    fn taken(&mut self, guilds: &Guilds, taken: ReceivedPositions) {
        for (shard, position) in taken {
            let Some(copy) = self.copies.get(&shard) else { continue };
            match position {
                Some(position) if copy.sending.is_none() => {
                    self.refused_for.remove(&shard);
                    guilds.acknowledged(shard, position);
                }
                Some(_) => {}
                None => {
                    self.copies.remove(&shard);
                    self.kept.remove(&shard);
                    let wait = self.refused_for.entry(shard).or_default();
                    *wait = longer(*wait).min(REFUSED_MAX);
                    self.later.insert(shard, Instant::now() + *wait);
                }
            }
        }
    }

    fn wakes_at(&self) -> Instant {
        let guilds = self.copies.values().any(|copy| copy.sending.is_some()).then_some(self.paced);
        let soon = Instant::now() + RETRY;
        self.later.values().copied().chain(guilds).fold(soon, Instant::min)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;
    use tokio::time::timeout;
    use tokio_util::task::AbortOnDropHandle;
    use uuid::Uuid;

    use super::{super::keep, *};
    use apolo_base::model::{BootEpoch, ClusterId, Sequence, SessionId};
    use apolo_consensus::transport::{CertificateIdentity, SimulatedNetwork, TransportOptions};
    use apolo_discord::guilds::GuildCopy;

    const SHARD: ShardId = ShardId(0);

    #[test]
    fn a_node_that_has_just_started_is_asked_again_soon() {
        let mut left_alone = vec![longer(Duration::ZERO)];
        while left_alone.last() != Some(&UNSERVED_MAX) {
            left_alone.push(longer(left_alone[left_alone.len() - 1]));
        }

        assert_eq!(left_alone[..3], [1, 2, 4].map(Duration::from_secs));
        assert_eq!(left_alone.len(), 10);
    }

    /// Two nodes with their copies.
    fn nodes(folders: &[TempDir; 2]) -> [(Guilds, Transport); 2] {
        let network = SimulatedNetwork::new(3);
        let cluster = ClusterId(Uuid::from_u128(1));
        let address = |node: u64| ([127, 0, 0, 1], 7_400 + node as u16).into();
        [1, 2].map(|node| {
            let folder = folders[node as usize - 1].path();
            fs::write(folder.join("identity"), "").unwrap();
            let identity = CertificateIdentity::server(cluster, NodeId(node));
            let socket = network.join(address(node), identity);
            let options = TransportOptions::simulated(socket, BootEpoch(1));
            let transport = Transport::start(options).unwrap();
            transport.peer(NodeId(3 - node), address(3 - node));
            (Guilds::open(folder), transport)
        })
    }

    /// A shard whose copy is complete on the standby.
    struct CopiedShard {
        copy: GuildCopy,
        standby: Transport,
        counted: watch::Receiver<usize>,
        _sending: AbortOnDropHandle<()>,
        _wanted: watch::Sender<BTreeSet<ShardId>>,
        _folders: [TempDir; 2],
    }

    async fn copied_shard() -> CopiedShard {
        let folders = [(); 2].map(|()| TempDir::new().unwrap());
        let [(guilds, transport), (others, other)] = nodes(&folders);
        keep::serve(&other, NodeId(2), others, watch::Sender::default().subscribe());
        let mut copy = guilds.shard(SHARD, None, Sequence::default());
        copy.begin_session(&SessionId("first".to_owned()));
        let ready = r#"{"t":"READY","s":1,"op":0,"d":{"user":{"id":"1"},"guilds":[]}}"#;
        copy.take("READY", Sequence(1), &Arc::new(ready.to_owned()));
        let wanted = watch::Sender::new(BTreeSet::from([SHARD]));
        let complete = watch::Sender::new(0);
        let mut counted = complete.subscribe();
        let copy_sender = GuildCopySender {
            guilds,
            transport,
            to: NodeId(2),
            wanted: wanted.subscribe(),
            unserved: watch::Sender::default(),
            complete,
        };
        let _sending = AbortOnDropHandle::new(tokio::spawn(copy_sender.run()));
        timeout(WITHIN, counted.wait_for(|copies| *copies == 1)).await.unwrap().unwrap();
        CopiedShard { copy, standby: other, counted, _sending, _wanted: wanted, _folders: folders }
    }

    #[tokio::test]
    async fn a_copy_of_a_session_that_has_ended_does_not_count() {
        let mut shard = copied_shard().await;

        shard.copy.begin_session(&SessionId("second".to_owned()));

        timeout(WITHIN, shard.counted.wait_for(|copies| *copies == 0)).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn an_owner_with_nothing_to_send_notices_that_its_standby_is_gone() {
        let mut shard = copied_shard().await;

        shard.standby.stop().await;

        timeout(WITHIN, shard.counted.wait_for(|copies| *copies == 0)).await.unwrap().unwrap();
    }
}
