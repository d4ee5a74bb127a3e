//! Passes messages for bot shards on to the processes that are connected to this node.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use tokio::sync::watch;

use super::outbox::Outbox;
use apolo_base::model::{Epoch, NodeId, SessionId, ShardId, Unpoisoned as _};
use apolo_consensus::lease::OwnLease;
use apolo_consensus::state::State;
use apolo_services::ipc::{Answer, Call, Failure, Receiver, Residents};

#[derive(Debug)]
pub(super) struct Mailboxes {
    pub(super) me: NodeId,
    pub(super) lease: OwnLease,
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) by_session: Mutex<HashMap<SessionId, Arc<Outbox>>>,
}

impl Mailboxes {
    /// From now on, a connection gets the messages for these sessions, and for no others.
    pub(super) fn set_sessions(&self, outbox: &Arc<Outbox>, sessions: &[(u32, SessionId)]) {
        let mut by_session = self.by_session.lock().unpoisoned();
        by_session.retain(|_, other| !Arc::ptr_eq(other, outbox));
        by_session
            .extend(sessions.iter().map(|(_, session)| (session.clone(), Arc::clone(outbox))));
    }

    /// Lets the bot shard's process handle a message. After [`Failure::Overloaded`], the sender tries again.
    pub(super) async fn deliver(
        self: Arc<Self>,
        call: Call,
        message: Bytes,
        is_idempotent: bool,
    ) -> Answer {
        let Receiver::Shard(shard) = call.receiver else { return Err(Failure::NoHandler) };
        let sent = self
            .with(shard, |outbox, _| (Arc::clone(outbox), outbox.call(&call, shard.0, &message)));
        let (outbox, sent) = sent.ok_or(Failure::Overloaded)?;
        let (id, answered) = sent?;
        match call.cancelled.run_until_cancelled(answered).await {
            Some(Ok(answer)) => answer,
            // The connection has ended, and the handler may have run.
            Some(Err(_)) if is_idempotent => Err(Failure::Overloaded),
            Some(Err(_)) => Err(Failure::Forgotten),
            None => {
                outbox.end_call(id, Err(Failure::Late));
                Err(Failure::Late)
            }
        }
    }

    /// Calls `then` under the lock, so that a connection gets nothing once it has given up its sessions.
    fn with<T>(&self, shard: ShardId, then: impl FnOnce(&Arc<Outbox>, Epoch) -> T) -> Option<T> {
        let state = Arc::clone(&self.states.borrow());
        let (mailbox, epoch) =
            state.mailbox(shard.0).filter(|(mailbox, _)| mailbox.node == self.me)?;
        self.by_session.lock().unpoisoned().get(&mailbox.session).map(|outbox| then(outbox, epoch))
    }
}

impl Residents for Mailboxes {
    fn runs(&self, shard: ShardId) -> Option<Epoch> {
        let epoch = self.with(shard, |_, epoch| epoch)?;
        // Without a lease, this node may not have heard that the claim has moved.
        if self.lease.holds() { Some(epoch) } else { None }
    }

    fn has_quorum(&self) -> bool {
        self.lease.holds()
    }
}
