//! openraft's state machine around [`State`]: applies entries, and makes and installs snapshots.

use std::{
    io, mem,
    sync::{Arc, Mutex, MutexGuard},
};

use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::sync::watch;

use crate::{
    state::{Outcome, State, decode_state, take_state, write_state},
    store::{self, Backend, Recovered, WriteError},
};
use apolo_base::hooks::{PausePoint, pause, spawn_blocking};
use apolo_base::model::LogIndex;
use apolo_base::vital::vital;

use super::{
    codec::{decode_meta, encode_snapshot},
    types::{Entry, LogId, Membership, Snapshot, SnapshotMeta, Types},
};
use apolo_base::model::Unpoisoned as _;

/// The name of the tasks in which openraft calls this file. It would not notice their end.
const NAME: &str = "Raft's state machine";

/// Applies committed entries in order, and publishes the resulting states.
#[derive(Debug)]
pub(super) struct Machine {
    state: Arc<State>,
    applied: Option<LogId>,
    membership: Membership,
    states: watch::Sender<Arc<State>>,
    cluster: watch::Sender<Arc<State>>,
    snapshots: SnapshotStore,
}

impl Machine {
    /// Starts from the last snapshot, and takes its state out of `recovered`. openraft then applies the rest of the
    /// log.
    pub(super) fn new(
        store: Arc<dyn Backend>,
        recovered: &mut Recovered,
    ) -> Result<Self, io::Error> {
        let (state, meta) = match &mut recovered.snapshot {
            Some(snapshot) => {
                let state = take_state(mem::take(&mut snapshot.state)).map_err(invalid)?;
                (state, Some(decode_meta(snapshot)?))
            }
            None => (State::default(), None),
        };
        let state = Arc::new(state);
        let last = Arc::new(Mutex::new(meta.clone()));
        let meta = meta.unwrap_or_default();
        Ok(Self {
            states: watch::Sender::new(state.clone()),
            cluster: watch::Sender::new(Arc::new(state.without_user())),
            state,
            applied: meta.last_log_id,
            membership: meta.last_membership,
            snapshots: SnapshotStore { store, last, writing: Arc::default() },
        })
    }

    /// The state after each batch of applied entries.
    pub(super) fn states(&self) -> watch::Receiver<Arc<State>> {
        self.states.subscribe()
    }

    /// The state without key-value data. It is updated only when something else may have changed.
    pub(super) fn cluster(&self) -> watch::Receiver<Arc<State>> {
        self.cluster.subscribe()
    }

    /// Publishes the whole state first. So a reader that was woken by the smaller one finds at least as much in the
    /// whole state.
    async fn publish(&self, is_cluster: bool) {
        self.states.send_replace(self.state.clone());
        if is_cluster {
            pause(PausePoint::BetweenStateViews).await;
            self.cluster.send_replace(Arc::new(self.state.without_user()));
        }
    }

    fn apply_entry(&mut self, entry: Entry) -> Outcome {
        let index = LogIndex(entry.log_id.index);
        self.applied = Some(entry.log_id);
        let state = Arc::make_mut(&mut self.state);
        match entry.payload {
            EntryPayload::Normal(proposal) => return state.apply(index, proposal.0),
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(entry.log_id), membership);
            }
            EntryPayload::Blank => {}
        }
        state.skip(index);
        Outcome::Applied
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotState;
    type SnapshotBuilder = SnapshotMaker;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    /// Copies the state once for each batch, not once for each entry. The new state is published before any caller gets
    /// its outcome.
    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        vital(NAME, async {
            let mut outcomes = Vec::new();
            let mut is_cluster = false;
            while let Some((entry, responder)) = entries.try_next().await? {
                is_cluster |=
                    !matches!(&entry.payload, EntryPayload::Normal(it) if it.0.is_bot_data());
                let outcome = self.apply_entry(entry);
                outcomes.extend(responder.map(|responder| (responder, outcome)));
            }
            self.publish(is_cluster).await;
            for (responder, outcome) in outcomes {
                responder.send(outcome);
            }
            Ok(())
        })
        .await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotMaker {
        SnapshotMaker {
            state: self.state.clone(),
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotState,
    ) -> Result<(), io::Error> {
        let (meta, bytes, state) = match snapshot {
            SnapshotState::Received(bytes, state) => (meta.clone(), bytes, state),
            SnapshotState::Stored(snapshots) => {
                let (meta, bytes) = snapshots.read().await?;
                let state = decode_state(&bytes).map_err(invalid)?;
                (meta, bytes, Arc::new(state))
            }
        };
        self.snapshots.put(meta.clone(), bytes).await?;
        self.state = state;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership;
        self.publish(true).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.snapshots.get())
    }
}

/// Writes a snapshot of the state as it was when this was created.
#[derive(Debug)]
pub(super) struct SnapshotMaker {
    state: Arc<State>,
    meta: SnapshotMeta,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<Types> for SnapshotMaker {
    type SnapshotData = SnapshotState;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let state = self.state.clone();
        let meta = self.meta.clone();
        self.snapshots
            .keep(meta, move |store, named| {
                store.write_snapshot(named.last, named.meta, &|to| write_state(&state, to))
            })
            .await
    }
}

/// The state in a snapshot.
///
/// At each start, openraft asks twice for the last snapshot, but looks only at its metadata. So the bytes are read from
/// the disk only when a peer needs them.
#[derive(Debug)]
pub(super) enum SnapshotState {
    /// The bytes that a peer sent, and the decoded state.
    Received(Vec<u8>, Arc<State>),
    /// The store has this snapshot, or a later one.
    Stored(SnapshotStore),
}

impl SnapshotState {
    /// Reads the bytes, and the metadata of the snapshot that they belong to.
    pub(super) async fn read(
        self,
        meta: SnapshotMeta,
    ) -> Result<(SnapshotMeta, Vec<u8>), io::Error> {
        match self {
            Self::Received(bytes, _) => Ok((meta, bytes)),
            Self::Stored(snapshots) => snapshots.read().await,
        }
    }
}

/// Access to the last snapshot. It is kept only in the store, because it is as large as the state.
#[derive(Clone, Debug)]
pub(super) struct SnapshotStore {
    store: Arc<dyn Backend>,
    /// The metadata of the stored snapshot. Lock this only briefly, because the loop that applies entries may wait for
    /// it.
    last: Arc<Mutex<Option<SnapshotMeta>>>,
    /// Locked while a snapshot is being written.
    writing: Arc<Mutex<()>>,
}

impl SnapshotStore {
    fn last(&self) -> MutexGuard<'_, Option<SnapshotMeta>> {
        self.last.lock().unpoisoned()
    }

    async fn put(&self, meta: SnapshotMeta, state: Vec<u8>) -> Result<Snapshot, io::Error> {
        self.keep(meta, move |store, named| {
            store.save_snapshot(&store::StoredSnapshot { state, ..named })
        })
        .await
    }

    /// Stores a snapshot with `save`, and returns it once it is durable. A snapshot that is older than the stored one
    /// is skipped, because the log that it would need may be purged already.
    async fn keep(
        &self,
        meta: SnapshotMeta,
        save: impl FnOnce(&dyn Backend, store::StoredSnapshot) -> Result<(), WriteError>
        + Send
        + 'static,
    ) -> Result<Snapshot, io::Error> {
        let snapshots = self.clone();
        let store = move || {
            let _alone = snapshots.writing.lock().unpoisoned();
            let overtaken =
                snapshots.last().as_ref().is_some_and(|last| last.last_log_id >= meta.last_log_id);
            if !overtaken {
                save(&*snapshots.store, encode_snapshot(&meta, Vec::new()))?;
                *snapshots.last() = Some(meta.clone());
            }
            Ok(Snapshot { meta, snapshot: SnapshotState::Stored(snapshots.clone()) })
        };
        blocking(store).await?
    }

    fn get(&self) -> Option<Snapshot> {
        let meta = self.last().clone()?;
        Some(Snapshot { meta, snapshot: SnapshotState::Stored(self.clone()) })
    }

    async fn read(&self) -> Result<(SnapshotMeta, Vec<u8>), io::Error> {
        let snapshots = self.clone();
        let Some(stored) = blocking(move || snapshots.store.load_snapshot()).await?? else {
            // openraft then makes a new snapshot.
            *self.last() = None;
            return Err(io::Error::other("the snapshot does not read"));
        };
        Ok((decode_meta(&stored)?, stored.state))
    }
}

/// Does blocking work on another thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    vital(NAME, async { spawn_blocking(work).await }).await.map_err(io::Error::other)
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        raft::types::log_id,
        state::encode_state,
        store::{LogPosition, MemoryStore, StoreWrite, WriteDone},
    };

    #[tokio::test]
    async fn a_snapshot_that_was_overtaken_does_not_replace_the_later_one() {
        let memory = MemoryStore::default();
        let machine = Machine::new(Arc::new(memory.clone()), &mut Recovered::default()).unwrap();
        let at = |index| {
            let last_log_id = Some(log_id(LogPosition { term: 1, index }));
            SnapshotMeta { last_log_id, last_membership: Membership::default() }
        };

        machine.snapshots.put(at(20), encode_state(&State::default())).await.unwrap();
        machine.snapshots.put(at(10), encode_state(&State::default())).await.unwrap();

        let stored = memory.recovered().snapshot.unwrap();
        assert_eq!(stored.last, Some(LogPosition { term: 1, index: 20 }));
        assert_eq!(machine.snapshots.get().map(|last| last.meta), Some(at(20)));
    }

    #[tokio::test]
    async fn a_snapshot_that_does_not_read_is_made_anew() {
        let memory = MemoryStore::default();
        let mut machine =
            Machine::new(Arc::new(memory.clone()), &mut Recovered::default()).unwrap();
        let mut builder = machine.get_snapshot_builder().await;
        builder.build_snapshot().await.unwrap();
        memory.lose_snapshot();

        let lost = machine.get_current_snapshot().await.unwrap().unwrap();
        let read = lost.snapshot.read(lost.meta).await;
        let then = machine.get_current_snapshot().await.unwrap();
        builder.build_snapshot().await.unwrap();
        let made = machine.get_current_snapshot().await.unwrap().unwrap();

        assert!(read.is_err() && then.is_none());
        assert_eq!(made.snapshot.read(made.meta).await.unwrap().1, encode_state(&State::default()));
    }

    /// A disk that takes as long for a snapshot as the test wants.
    #[derive(Debug)]
    struct Slow(MemoryStore, std::sync::Barrier);

    impl Backend for Slow {
        fn submit(&self, write: StoreWrite, done: WriteDone) {
            self.0.submit(write, done);
        }

        fn save_snapshot(&self, snapshot: &store::StoredSnapshot) -> Result<(), WriteError> {
            self.1.wait();
            self.1.wait();
            self.0.save_snapshot(snapshot)
        }

        fn load_snapshot(&self) -> Result<Option<store::StoredSnapshot>, WriteError> {
            self.0.load_snapshot()
        }

        fn failure(&self) -> watch::Receiver<Option<WriteError>> {
            self.0.failure()
        }
    }

    #[tokio::test]
    async fn while_a_snapshot_is_written_the_last_one_can_be_read() {
        let slow = Arc::new(Slow(MemoryStore::default(), std::sync::Barrier::new(2)));
        let mut machine = Machine::new(slow.clone(), &mut Recovered::default()).unwrap();
        let state = encode_state(&State::default());

        let snapshots = machine.snapshots.clone();
        let writing =
            tokio::spawn(async move { snapshots.put(SnapshotMeta::default(), state).await });
        let reached = Arc::clone(&slow);
        spawn_blocking(move || reached.1.wait()).await.unwrap();
        let meanwhile = machine.get_current_snapshot().await.unwrap();
        spawn_blocking(move || slow.1.wait()).await.unwrap();
        writing.await.unwrap().unwrap();

        assert!(meanwhile.is_none());
        assert!(machine.get_current_snapshot().await.unwrap().is_some());
    }
}
