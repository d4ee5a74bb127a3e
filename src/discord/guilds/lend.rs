//! Gives other nodes access to a copy: how far it reaches, its records, and each further change.

use std::{io, sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::Instant,
};

use super::{
    GuildCopy, Guilds,
    file::record::{self, HEAD, READY, RecordHead},
    queue::{GuildCopyId, GuildCopyWork},
    shard::ShardCopy,
};
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

/// How long the checkpoint may wait for a standby that is behind. So a slow standby never stops a shard, and one that
/// keeps up has everything that is committed.
const WAITED_MAX: Duration = Duration::from_millis(500);

/// How long the checkpoint of a shard that has just come may wait for its standby. Fetching the guilds and passing them on
/// usually takes half a second.
const ARRIVAL_WAITS_MAX: Duration = Duration::from_secs(2);

/// How many bytes of changes may wait for one standby, of all shards together. A copy whose change does not fit starts
/// again, from its file.
const UNSENT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The part of this that whole guilds leave free. A new session brings some 35 MB of them at once, which must not cost the
/// other shards their copies.
const RESERVED_BYTES: usize = UNSENT_BYTES_MAX / 4;

/// How far a complete copy reaches.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct GuildCopyPosition {
    /// The session that it belongs to.
    pub session: SessionId,
    /// The copy contains every event up to this one.
    pub position: Sequence,
}

/// The content of a copy at one moment.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Snapshot {
    /// How far the copy reached.
    pub reach: GuildCopyPosition,
    /// The id of the bot's user.
    pub own: Option<u64>,
    /// All guilds in the copy.
    pub guilds: Vec<GuildId>,
    /// The guilds that the other node has to fetch. The id 0 stands for the `d` of READY.
    pub changed: Vec<GuildId>,
}

/// The records of one guild, as they are in the file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct GuildRecords {
    /// The records contain all changes of the guild up to here.
    pub up_to: Sequence,
    /// The records.
    pub bytes: Vec<u8>,
}

/// Something that happened in a copy that another node follows.
#[derive(Debug)]
pub enum GuildCopyUpdate {
    /// An event that may change a guild.
    Change {
        /// Discord's name for the event.
        name: &'static str,
        /// Its sequence.
        sequence: Sequence,
        /// The whole payload.
        payload: Arc<String>,
        /// Its part of the standby's room, which is free again when this is dropped.
        room: OwnedSemaphorePermit,
    },
    /// All events up to `position` have been taken.
    Position {
        /// The sequence of the last event.
        position: Sequence,
        /// The checkpoint that the cluster has committed.
        committed: Sequence,
    },
    /// There are new lists of members, which the other node may fetch.
    Lists,
}

/// Where to send the changes of a copy.
#[derive(Clone, Debug)]
pub struct StandbyFeed {
    /// The channel for the changes. If it is full, the copy stops sending.
    pub changes: mpsc::Sender<GuildCopyUpdate>,
    /// Notified when the channel has something new.
    pub bell: Arc<Notify>,
    /// The room of the standby that the changes are for.
    pub room: StandbyRoom,
}

/// Limits the bytes of the changes that wait for one standby. Clones share the limit.
#[derive(Clone, Debug)]
pub struct StandbyRoom(Arc<Semaphore>);

impl Default for StandbyRoom {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(UNSENT_BYTES_MAX)))
    }
}

impl StandbyRoom {
    fn take(&self, name: &str, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if name == "GUILD_CREATE" && self.0.available_permits() < RESERVED_BYTES + bytes {
            return None;
        }
        Arc::clone(&self.0).try_acquire_many_owned(bytes.try_into().ok()?).ok()
    }
}

/// A request about a copy, from or on behalf of another node.
pub(super) enum StandbyRequest {
    Position(oneshot::Sender<Option<GuildCopyPosition>>),
    Snapshot {
        have: Option<GuildCopyPosition>,
        feed: Option<StandbyFeed>,
        answer: oneshot::Sender<Option<Snapshot>>,
    },
    Records(GuildId, oneshot::Sender<Option<GuildRecords>>),
    Acknowledged(Sequence),
}

impl Guilds {
    /// How far the copy of a shard reaches. This may be a shard that runs here, one whose copy this node keeps as a
    /// standby, or one that has run here. Returns `None` if there is no complete copy.
    pub async fn reach(&self, shard: ShardId) -> Option<GuildCopyPosition> {
        self.lend(shard, StandbyRequest::Position).await?
    }

    /// The content of the copy now. Further changes are sent to `feed`, if there is one.
    pub async fn snapshot(
        &self,
        shard: ShardId,
        have: Option<GuildCopyPosition>,
        feed: Option<StandbyFeed>,
    ) -> Option<Snapshot> {
        self.lend(shard, |answer| StandbyRequest::Snapshot { have, feed, answer }).await?
    }

    /// The current records of one guild. Returns `None` if the bot is not in it, or if the copy is no longer complete.
    pub async fn records(&self, shard: ShardId, guild: GuildId) -> Option<GuildRecords> {
        self.lend(shard, |answer| StandbyRequest::Records(guild, answer)).await?
    }

    /// Opens a copy for a shard that runs on another node. It continues from what the file has of this session. If the
    /// shard runs on this node after all, its file stays as it is, and the returned copy is closed.
    #[must_use]
    pub fn keep(&self, shard: ShardId, session: &SessionId, position: Sequence) -> GuildCopy {
        let Some(writer) = &self.writer else { return GuildCopy::unusable() };
        GuildCopy::new(Arc::clone(writer), shard, Some(session), position, true)
    }

    /// Notes that another node has taken all changes of a shard up to here.
    pub fn acknowledged(&self, shard: ShardId, position: Sequence) {
        if let Some(writer) = &self.writer {
            writer.queue.push(
                GuildCopyId::NONE,
                GuildCopyWork::Lend(shard, StandbyRequest::Acknowledged(position)),
            );
        }
    }

    async fn lend<T>(
        &self,
        shard: ShardId,
        ask: impl FnOnce(oneshot::Sender<T>) -> StandbyRequest,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let queue = Arc::clone(&self.writer.as_ref()?.queue);
        queue.push(GuildCopyId::NONE, GuildCopyWork::Lend(shard, ask(answer)));
        answered.await.ok()
    }
}

impl ShardCopy {
    pub(super) fn reach(&self) -> Option<GuildCopyPosition> {
        let is_whole = self.session.complete && !self.is_lacking();
        let session = SessionId(self.session.id.clone());
        is_whole.then_some(GuildCopyPosition { session, position: self.position() })
    }

    pub(super) fn snapshot(&self, have: Option<&GuildCopyPosition>) -> Option<Snapshot> {
        let reach = self.reach()?;
        let since = have.filter(|have| have.session == reach.session);
        // A copy that is sent loses the information when its guilds changed. This is needed for all changes that a bot
        // may still get, so these guilds are sent again.
        let since = since.map(|have| have.position.min(self.checkpoint()));
        let guilds: Vec<_> = self.index.ids().collect();
        let all = guilds.iter().copied().chain([READY]);
        let has_changed = |guild: &GuildId| {
            let newest = self.index.newest(*guild).unwrap_or_default();
            // If a guild's records come from before a gap, it is unknown when the guild changed.
            newest == Sequence::default() || since.is_none_or(|since| newest > since)
        };
        let changed = all.filter(has_changed).collect();
        Some(Snapshot { reach, own: self.session.own, guilds, changed })
    }

    pub(super) fn records(&mut self, guild: GuildId) -> io::Result<Option<GuildRecords>> {
        self.file.flush()?;
        let mut bytes = Vec::new();
        let entries = self.index.before(guild, Sequence(u64::MAX)).to_vec();
        for entry in entries {
            let kind = entry.place.kind;
            let sequence = entry.sequence;
            let head = RecordHead { kind, is_last: false, sequence, guild };
            let body = self.file.read(entry.place).inspect_err(|error| self.lose(guild, error));
            let Ok(body) = body else { return Ok(None) };
            record::encode(&mut bytes, head, &[&body]);
        }
        Ok((!bytes.is_empty()).then(|| GuildRecords { up_to: self.position(), bytes }))
    }
}

impl ShardCopy {
    /// Answers another node that does not follow the copy.
    pub(super) fn lend(&mut self, lend: StandbyRequest) -> io::Result<()> {
        match lend {
            StandbyRequest::Position(answer) => drop(answer.send(self.reach())),
            StandbyRequest::Snapshot { have, answer, .. } => {
                drop(answer.send(self.snapshot(have.as_ref())))
            }
            StandbyRequest::Records(guild, answer) => drop(answer.send(self.records(guild)?)),
            StandbyRequest::Acknowledged(_) => {}
        }
        Ok(())
    }
}

/// Splits off the first record of `bytes`. Returns its head, its body and the rest.
pub(super) fn first_record(bytes: &[u8]) -> Option<(RecordHead, &[u8], &[u8])> {
    let (head, rest) = bytes.split_first_chunk::<HEAD>()?;
    let (body, rest) = rest.split_at_checked(record::body_length(head)?)?;
    Some((record::decode(head, body)?, body, rest))
}

/// A shard that has just come to this node. Until its standby follows, no other node has the events after `position`. If
/// the checkpoint passed them and this node died, the next owner would need a survey.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) position: Sequence,
    pub(super) at: Instant,
    pub(super) events_max: u64,
}

impl Arrival {
    /// Whether the checkpoint stays at the position. It never stays for so many events that they would have to wait.
    pub(super) fn delays_checkpoint(&self, now: Instant, written: Sequence) -> bool {
        now < self.at + ARRIVAL_WAITS_MAX && written.0 < self.position.0 + self.events_max
    }
}

/// Another node that follows a copy.
#[derive(Debug)]
pub(super) struct Follower {
    feed: StandbyFeed,
    told: Sequence,
    /// How far it has taken the changes. `None` until it has all guilds.
    acknowledged: Option<Sequence>,
    /// Since when it has had something to acknowledge.
    waits_since: Option<Instant>,
    /// How far the checkpoint has been allowed to go.
    allowed: Sequence,
    /// The last offer of lists that it was told of.
    offered: Option<u64>,
}

impl Follower {
    pub(super) const fn new(feed: StandbyFeed, position: Sequence) -> Self {
        Self {
            feed,
            told: position,
            acknowledged: None,
            waits_since: None,
            allowed: position,
            offered: None,
        }
    }

    /// Tells the follower that no more events will come.
    pub(super) fn end(self) {
        let StandbyFeed { changes, bell, .. } = self.feed;
        drop(changes);
        bell.notify_one();
    }

    /// Sends an event to the follower. Returns false if it is too far behind.
    pub(super) fn change(
        &self,
        name: &'static str,
        sequence: Sequence,
        payload: &Arc<String>,
    ) -> bool {
        let Some(room) = self.feed.room.take(name, payload.len()) else { return false };
        let payload = Arc::clone(payload);
        self.feed
            .changes
            .try_send(GuildCopyUpdate::Change { name, sequence, payload, room })
            .is_ok()
    }

    /// Tells the follower how far the copy has come. Returns false if it is too far behind.
    pub(super) fn send_position(
        &mut self,
        now: Instant,
        position: Sequence,
        committed: Sequence,
    ) -> bool {
        if position <= self.told {
            return true;
        }
        self.told = position;
        self.waits_since.get_or_insert(now);
        let told = self.feed.changes.try_send(GuildCopyUpdate::Position { position, committed });
        self.feed.bell.notify_one();
        told.is_ok()
    }

    /// Tells the follower of new lists of members. If it is far behind, the next call tries again.
    pub(super) fn offer_lists(&mut self, offer: u64) {
        if self.offered != Some(offer) && self.feed.changes.try_send(GuildCopyUpdate::Lists).is_ok()
        {
            self.offered = Some(offer);
            self.feed.bell.notify_one();
        }
    }

    /// Whether the checkpoint waits for the follower. It does if the follower has all guilds, and has not been late for
    /// long.
    pub(super) fn is_awaited(&self, now: Instant) -> bool {
        let waits = self.waits_since.is_some_and(|since| now.duration_since(since) < WAITED_MAX);
        waits && self.acknowledged.is_some()
    }

    pub(super) fn acknowledged(&mut self, now: Instant, position: Sequence) {
        self.acknowledged = Some(position);
        self.waits_since = (position < self.told).then_some(now);
    }

    /// How far the checkpoint may go, considering the follower. That is never taken back when the follower begins to count,
    /// because a stopping shard may have been told that its events are written.
    pub(super) fn allows(&mut self, now: Instant, written: Sequence) -> Sequence {
        self.allowed = match self.acknowledged {
            Some(acknowledged) if self.is_awaited(now) => {
                written.min(acknowledged.max(self.allowed))
            }
            _ => written,
        };
        self.allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(
        places: usize,
        room: &StandbyRoom,
        position: u64,
    ) -> (Follower, mpsc::Receiver<GuildCopyUpdate>) {
        let (changes, inbox) = mpsc::channel(places);
        let feed = StandbyFeed { changes, bell: Arc::default(), room: room.clone() };
        (Follower::new(feed, Sequence(position)), inbox)
    }

    #[test]
    fn the_checkpoint_waits_for_a_standby_that_keeps_up_and_for_no_other() {
        let (mut follower, _inbox) = follower(1, &StandbyRoom::default(), 5);
        let now = Instant::now();

        assert_eq!(follower.allows(now, Sequence(6)), Sequence(6), "it still gets the guilds");
        assert!(follower.send_position(now, Sequence(7), Sequence(0)));
        follower.acknowledged(now, Sequence(6));
        assert_eq!(follower.allows(now, Sequence(7)), Sequence(6));
        assert_eq!(follower.allows(now + WAITED_MAX, Sequence(7)), Sequence(7), "it is late");
        follower.acknowledged(now, Sequence(7));
        assert_eq!(follower.allows(now + WAITED_MAX, Sequence(7)), Sequence(7));

        assert!(!follower.send_position(now, Sequence(8), Sequence(0)), "the channel is full");
    }

    #[test]
    fn an_arrival_holds_the_checkpoint_only_for_a_short_time_and_few_events() {
        let arrival = Arrival { position: Sequence(5), at: Instant::now(), events_max: 50 };

        assert!(arrival.delays_checkpoint(arrival.at, Sequence(54)));
        assert!(!arrival.delays_checkpoint(arrival.at, Sequence(55)));
        assert!(!arrival.delays_checkpoint(arrival.at + ARRIVAL_WAITS_MAX, Sequence(6)));
    }

    #[test]
    fn the_first_answer_of_a_standby_takes_back_nothing_that_was_allowed() {
        let (mut follower, _inbox) = follower(1, &StandbyRoom::default(), 3);
        let now = Instant::now();
        assert!(follower.send_position(now, Sequence(4), Sequence(0)));
        assert_eq!(follower.allows(now, Sequence(4)), Sequence(4));

        follower.acknowledged(now, Sequence(3));

        assert_eq!(follower.allows(now, Sequence(5)), Sequence(4));
    }

    #[test]
    fn the_shards_of_a_standby_share_its_room_and_whole_guilds_leave_some_for_changes() {
        let room = StandbyRoom::default();
        let [(new, mut inbox), (old, _inbox)] = [(); 2].map(|()| follower(100, &room, 0));
        let payload = Arc::new("x".repeat(UNSENT_BYTES_MAX / 16));
        let sent = |to: &Follower, name| {
            (0..100).take_while(|_| to.change(name, Sequence(1), &payload)).count()
        };

        assert_eq!(sent(&new, "GUILD_CREATE"), 12);
        assert_eq!(sent(&old, "GUILD_UPDATE"), 4);
        inbox.try_recv().unwrap();
        assert_eq!(sent(&old, "GUILD_UPDATE"), 1);
    }
}
