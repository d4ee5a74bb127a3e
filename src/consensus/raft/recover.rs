//! Turns a surviving member of a cluster without a quorum into the only voter of that cluster. This works offline, on a
//! store that no node is using.
//!
//! No entry is removed from the log. Two entries are appended, in a new term. The first ([`Command::Recover`]) raises
//! the generation and forgets the other nodes. The second sets a membership with this node alone. If the recovery is
//! interrupted between them, there is still no quorum, and it can be repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use openraft::{EmptyNode, EntryPayload, impls::leader_id_std::LeaderId};
use thiserror::Error;
use tokio::sync::oneshot;

use crate::{
    state::{Command, State, decode_state},
    store::{Backend, LogPosition, Recovered, StoreWrite, WriteError},
};
use apolo_base::{
    codec::CodecError,
    model::{LogIndex, NodeId},
};

use super::{
    codec::{decode_entry, decode_meta, encode_entry, encode_vote},
    types::{Entry, Membership, Proposal, Vote, log_id},
};

/// What a store knows about its cluster, and the recovery that is possible from it.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The node that survives.
    pub node: NodeId,
    /// The position of the last entry.
    pub last: LogPosition,
    /// The last entry that this node knows to be committed. Later entries are kept too.
    pub committed: Option<LogPosition>,
    /// All other nodes that the log and the state know. The recovery forgets them.
    pub others: BTreeSet<NodeId>,
    /// The state after all entries of the log are applied, without the recovery.
    pub state: State,
    /// The term for the two new entries. It is higher than every term that this node knows.
    term: u64,
}

/// Why a recovery is not possible.
#[derive(Debug, Error)]
pub enum RecoverError {
    /// The store is empty.
    #[error("this data directory has no log: its node was never a member of a cluster")]
    Nothing,
    /// This node has a quorum on its own.
    #[error("this node is the only voter of its cluster, so there is nothing to recover: start it")]
    Alone,
    /// The store can't be read.
    #[error("the log can't be read: {0}")]
    Unreadable(#[from] io::Error),
    /// The store can't be written.
    #[error("the log can't be written: {0}")]
    Store(#[from] WriteError),
}

impl Recovery {
    /// Plans the recovery from the content of a store.
    ///
    /// # Errors
    ///
    /// [`RecoverError`].
    pub fn of(node: NodeId, recovered: &Recovered) -> Result<Self, RecoverError> {
        let (state, membership, last) = replay(recovered)?;
        let last = last.ok_or(RecoverError::Nothing)?;
        if membership.membership().voter_ids().eq([node]) {
            return Err(RecoverError::Alone);
        }
        let members = membership.membership();
        let mut others: BTreeSet<_> =
            members.voter_ids().chain(members.non_write_voter_ids()).collect();
        others.extend(state.nodes().keys());
        others.remove(&node);
        let voted = recovered.vote.as_ref().map_or(0, |vote| vote.term);
        let term = voted.max(last.term) + 1;
        Ok(Self { node, last, committed: recovered.committed, others, state, term })
    }

    /// Makes this node the only voter, and returns once that is durable.
    ///
    /// # Errors
    ///
    /// [`RecoverError::Store`].
    pub async fn carry_out(&self, store: &dyn Backend) -> Result<(), RecoverError> {
        let vote = Vote {
            leader_id: LeaderId { term: self.term, voted_for: self.node },
            committed: false,
        };
        durably(store, StoreWrite::Vote(encode_vote(&vote))).await?;
        let gone = self.others.iter().copied().collect();
        let recover = Command::Recover { node: self.node, gone };
        let nodes = BTreeMap::from([(self.node, EmptyNode::default())]);
        let alone = openraft::Membership::new(vec![BTreeSet::from([self.node])], nodes)
            .map_err(|error| io::Error::other(error.to_string()))?;
        let payloads = [EntryPayload::Normal(Proposal(recover)), EntryPayload::Membership(alone)];
        for (index, payload) in (self.last.index + 1..).zip(payloads) {
            let log_id = log_id(LogPosition { term: self.term, index });
            let record = encode_entry(&Entry { log_id, payload });
            durably(store, StoreWrite::Append(vec![record])).await?;
        }
        Ok(())
    }
}

/// The nodes that were forgotten by a recovery in this log.
///
/// They are needed before the recovery is applied. If one of them still leads the others, it must not be able to
/// overwrite the two new entries.
pub(super) fn forgotten(recovered: &Recovered) -> Result<BTreeSet<NodeId>, CodecError> {
    let mut all = BTreeSet::new();
    for record in &recovered.records {
        if let EntryPayload::Normal(Proposal(Command::Recover { gone, .. })) =
            decode_entry(record)?.payload
        {
            all.extend(gone);
        }
    }
    Ok(all)
}

/// The state after all entries in a store, whether they are committed or not.
pub fn stored_state(recovered: &Recovered) -> io::Result<State> {
    replay(recovered).map(|(state, ..)| state)
}

fn replay(recovered: &Recovered) -> io::Result<(State, Membership, Option<LogPosition>)> {
    let (mut state, mut membership, mut last) = snapshot(recovered)?;
    for record in &recovered.records {
        let entry = decode_entry(record).map_err(io::Error::from)?;
        last = last.max(Some(record.position));
        if record.position.index > state.applied().0 || state == State::default() {
            apply(&mut state, &mut membership, entry);
        }
    }
    Ok((state, membership, last))
}

fn snapshot(recovered: &Recovered) -> io::Result<(State, Membership, Option<LogPosition>)> {
    let Some(snapshot) = &recovered.snapshot else {
        return Ok((State::default(), Membership::default(), recovered.purged));
    };
    let meta = decode_meta(snapshot).map_err(io::Error::from)?;
    let state = decode_state(&snapshot.state)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((state, meta.last_membership, snapshot.last.max(recovered.purged)))
}

fn apply(state: &mut State, membership: &mut Membership, entry: Entry) {
    let index = LogIndex(entry.log_id.index);
    match entry.payload {
        EntryPayload::Normal(Proposal(command)) => drop(state.apply(index, command)),
        EntryPayload::Membership(changed) => {
            *membership = Membership::new(Some(entry.log_id), changed);
            state.skip(index);
        }
        EntryPayload::Blank => state.skip(index),
    }
}

async fn durably(store: &dyn Backend, write: StoreWrite) -> Result<(), WriteError> {
    let (done, written) = oneshot::channel();
    store.submit(write, Box::new(move |result| drop(done.send(result))));
    written.await.unwrap_or(Err(WriteError::Closed))
}
