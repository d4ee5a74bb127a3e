//! The side of a copy that the deliverer uses.

use std::{future::pending, sync::Arc};

use tokio::sync::{oneshot, watch};

use super::{
    GuildReader, WriterHandle,
    change::table::{DispatchEffect, VolatileChange, effect},
    members::MemberWork,
    queue::{GuildCopyCondition, GuildCopyId, GuildCopyWork, WriteProgress},
};
use apolo_base::model::{Sequence, SessionId, ShardId};

/// How many events a stalled disk or a missing standby may delay the checkpoint: half of what a shard may deliver
/// beyond it. Up to here the wait delays nothing, and saves a survey if the shard moves. Half of Discord's buffer may be less.
pub(super) const UNWRITTEN_MAX: u64 = 1_024;

/// The copy of one shard's guilds. It takes every event in the order in which they arrive. Dropping it closes the file.
///
/// No method waits for the disk, except [`GuildCopy::flush`].
#[derive(Debug)]
pub struct GuildCopy {
    /// `None` if the node keeps no copies.
    open: Option<OpenSession>,
    /// Whether the node is meant to keep copies.
    is_wanted: bool,
}

#[derive(Debug)]
struct OpenSession {
    writer: Arc<WriterHandle>,
    id: GuildCopyId,
    /// How many sessions have started since the copy was opened.
    sessions: u64,
    committed: Sequence,
    /// The last event that was taken.
    taken: Sequence,
    /// The checkpoint need not wait for the events up to here, because the disk has stalled.
    excused: Sequence,
    /// How many events the checkpoint waits for at most.
    unwritten_max: u64,
    written: watch::Receiver<WriteProgress>,
    standing: watch::Receiver<GuildCopyCondition>,
    /// Whether the writer's thread has ended, and [`GuildCopy::changed`] has reported that.
    is_over: bool,
}

impl GuildCopy {
    /// An empty copy, for a node that keeps none.
    pub const fn none() -> Self {
        Self { open: None, is_wanted: false }
    }

    /// An empty copy, for a node that can't use the folder of its copies.
    pub(super) const fn unusable() -> Self {
        Self { open: None, is_wanted: true }
    }

    pub(super) fn new(
        writer: Arc<WriterHandle>,
        shard: ShardId,
        session: Option<&SessionId>,
        checkpoint: Sequence,
        is_standby: bool,
    ) -> Self {
        let id = writer.queue.new_copy();
        // Events up to the committed checkpoint must have been written by an earlier owner.
        let sender = watch::Sender::new(WriteProgress::UpTo { sessions: 0, sequence: checkpoint });
        let written = sender.subscribe();
        let (stands, standing) = watch::channel(GuildCopyCondition::Opening);
        let session = session.cloned();
        writer.queue.push(
            id,
            GuildCopyWork::Open {
                shard,
                session,
                checkpoint,
                written: sender,
                standing: stands,
                is_standby,
            },
        );
        let sessions = 0;
        let committed = checkpoint;
        let is_over = false;
        let taken = checkpoint;
        let excused = Sequence::default();
        let open = OpenSession {
            writer,
            id,
            sessions,
            committed,
            taken,
            excused,
            unwritten_max: UNWRITTEN_MAX,
            written,
            standing,
            is_over,
        };
        Self { open: Some(open), is_wanted: true }
    }

    /// Delays the checkpoint by no more than so many events, which Discord can repeat.
    pub fn limit_checkpoint_delay(&mut self, events: u64) {
        if let Some(open) = &mut self.open {
            open.unwritten_max = UNWRITTEN_MAX.min(events);
        }
    }

    /// Notes that Discord has left out the events after the last one that was taken, up to this one.
    pub fn omit(&mut self, last: Sequence) {
        if let Some(open) = &mut self.open {
            open.taken = open.taken.max(last);
            open.push(GuildCopyWork::Omit(last));
        }
    }

    /// Keeps [`GuildCopy::written`] at this checkpoint for a moment, until a standby follows. Call it before the first event.
    /// The copy then also waits for lists of members, until [`GuildReader::end_lists`].
    pub fn await_standby(&self, checkpoint: Sequence) {
        if let Some(open) = &self.open {
            open.push(GuildCopyWork::AwaitStandby { checkpoint, events_max: open.unwritten_max });
        }
    }

    /// Call this when a connection has brought all events that Discord repeats.
    pub fn note_replayed(&self) {
        if let Some(open) = &self.open {
            open.push(GuildCopyWork::Members(MemberWork::Replayed));
        }
    }

    /// Call this when Discord has started a new session, whose sequences start with 1. Its READY follows as an event.
    pub fn begin_session(&mut self, session: &SessionId) {
        let Some(open) = &mut self.open else { return };
        open.sessions += 1;
        open.committed = Sequence::default();
        open.taken = Sequence::default();
        open.excused = Sequence::default();
        open.push(GuildCopyWork::Begin(session.clone()));
    }

    /// Takes an event: its name, and the whole payload, `{"t":…,"s":…,"op":0,"d":…}`. An event that was taken before
    /// changes nothing.
    pub fn take(&mut self, name: &str, sequence: Sequence, payload: &Arc<String>) {
        let Some(open) = &mut self.open else { return };
        open.taken = open.taken.max(sequence);
        let effect = effect(name);
        match effect {
            DispatchEffect::Nothing => {
                // The payload is read on the writer's thread, so that it does not delay the event.
                return match VolatileChange::new(name) {
                    Some(change) => open.push(GuildCopyWork::Note {
                        change,
                        sequence,
                        payload: Arc::clone(payload),
                    }),
                    None => open.writer.queue.pass(open.id, sequence),
                };
            }
            DispatchEffect::Unknown => {
                open.push(GuildCopyWork::Unknown {
                    name: name.into(),
                    payload: Arc::clone(payload),
                });
                return open.push(GuildCopyWork::Pass(sequence));
            }
            DispatchEffect::Ready
            | DispatchEffect::Create
            | DispatchEffect::Delete
            | DispatchEffect::Members
            | DispatchEffect::Part(_) => {}
        }
        open.push(GuildCopyWork::Take { effect, sequence, payload: Arc::clone(payload) });
    }

    /// Notes that all events up to this one have arrived, and the last ones changed nothing.
    pub fn pass(&self, sequence: Sequence) {
        if let Some(open) = &self.open {
            open.writer.queue.pass(open.id, sequence);
        }
    }

    /// Whether the copy accepts no more events, because another copy of the shard was opened or the node has suspended
    /// its copies.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.written().is_none()
    }

    /// Notes the committed checkpoint of the current session. No bot gets an event at or below it any more.
    pub fn committed(&mut self, checkpoint: Sequence) {
        let Some(open) = &mut self.open else { return };
        if checkpoint > open.committed {
            open.committed = checkpoint;
            open.push(GuildCopyWork::Commit(checkpoint));
        }
    }

    /// Returns how far the copy is written. Every event of the current session up to here has been passed to the
    /// kernel, so it survives the end of this process. This lags behind [`GuildCopy::take`] by 50 to 250 ms. While the disk
    /// stalls, [`GuildCopy::changed`] lets it go on without the disk, so that events do not wait.
    ///
    /// Returns `None` if the node keeps no copies or has suspended them. The checkpoint then need not wait.
    #[must_use]
    pub fn written(&self) -> Option<Sequence> {
        let open = self.open.as_ref()?;
        open.written.has_changed().ok()?;
        match *open.written.borrow() {
            WriteProgress::UpTo { sessions, sequence } if sessions == open.sessions => {
                Some(sequence.max(open.excused))
            }
            WriteProgress::UpTo { .. } => Some(open.excused),
            WriteProgress::GivenUp => None,
        }
    }

    /// Waits until [`GuildCopy::written`] may have changed. Cancel safe.
    pub async fn changed(&mut self) {
        let written = self.written();
        let Some(open) = self.open.as_mut().filter(|open| !open.is_over) else {
            return pending().await;
        };
        let is_far_behind = written
            .is_some_and(|written| open.taken.0.saturating_sub(written.0) >= open.unwritten_max);
        tokio::select! {
            biased;
            changed = open.written.changed() => open.is_over = changed.is_err(),
            () = open.writer.queue.steps.stalled(), if is_far_behind => open.excused = open.taken,
        }
    }

    /// Waits until everything that was taken is written. If the disk hangs, so does this.
    pub async fn flush(&self) {
        let Some(open) = &self.open else { return };
        let (done, flushed) = oneshot::channel();
        open.push(GuildCopyWork::Flush(done));
        let _ = flushed.await;
    }

    /// Returns a reader for the guilds of this copy.
    #[must_use]
    pub fn reader(&self) -> GuildReader {
        let open = self.open.as_ref();
        GuildReader::new(
            open.map(|open| (Arc::clone(&open.writer.queue), open.id, open.standing.clone())),
            self.is_wanted,
        )
    }
}

impl OpenSession {
    fn push(&self, work: GuildCopyWork) {
        self.writer.queue.push(self.id, work);
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.push(GuildCopyWork::Close);
    }
}
