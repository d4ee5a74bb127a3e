//! Lets this node's connections wait for claims, and report on them.

use std::{
    collections::BTreeSet,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use tokio::{sync::watch, time::sleep};

use super::Relay;
use apolo_base::log::debug;
use apolo_base::model::{IdentifyFields, SessionId, Unpoisoned as _};
use apolo_consensus::state::{
    Command, Outcome,
    claims::{
        BotProcess, ClaimChange, ClaimCommand, ClaimRequest, Claims, Mailbox, Ticket, Waiter,
    },
};

/// The pause between two attempts while the cluster has no leader.
const RETRY: Duration = Duration::from_millis(100);

/// This many mailboxes fit well into one entry of the log.
const MAILBOXES_AT_ONCE: usize = 512;

/// A connection's wait for a bot shard, and then its claim. When it is dropped, the wait ends, and so does a claim that
/// was not released.
#[derive(Debug)]
pub(crate) struct OwnTicket {
    relay: Relay,
    pub(crate) ticket: Ticket,
}

impl Relay {
    /// A new ticket, which does not wait for anything yet.
    pub(crate) fn ticket(&self) -> OwnTicket {
        let ticket = Ticket(rand::random());
        self.tickets().insert(ticket);
        OwnTicket { relay: self.clone(), ticket }
    }

    /// The claims, as this node knows them now.
    pub(crate) fn claims(&self) -> Arc<Claims> {
        Arc::clone(self.0.states.borrow().claims())
    }

    /// Changes soon after the claims have.
    pub(crate) fn claim_changes(&self) -> watch::Receiver<()> {
        self.0.claim_changes.subscribe()
    }

    /// Lets the cluster's next sessions identify with these fields.
    pub(crate) async fn note_identify(&self, fields: IdentifyFields) {
        if self.state().identify_fields() != Some(&fields) {
            self.commit(ClaimCommand::NoteIdentify(fields)).await;
        }
    }

    /// Commits that one `connection` to this node takes the messages for these bot shards, which have these sessions.
    pub(crate) async fn open_mailboxes(&self, sessions: &[(u32, SessionId)], connection: u64) {
        for some in sessions.chunks(MAILBOXES_AT_ONCE) {
            let opened = some
                .iter()
                .cloned()
                .map(|(index, session)| (index, Mailbox { session, node: self.0.me, connection }));
            self.commit(ClaimCommand::OpenMailboxes(opened.collect())).await;
        }
    }

    /// The tickets of the connections that this node has.
    pub(super) fn tickets(&self) -> MutexGuard<'_, BTreeSet<Ticket>> {
        self.0.tickets.lock().unpoisoned()
    }

    /// Proposes a command until its result is known. Returns whether it has taken effect.
    pub(super) async fn commit(&self, command: ClaimCommand) -> bool {
        loop {
            match self.0.raft.propose(Command::Claims(command.clone())).await {
                Ok(outcome) => return outcome == Outcome::Applied,
                Err(error) if error.is_retryable() => {
                    debug!(%error, "a change of the claims is not committed yet")
                }
                Err(_) => return false,
            }
            sleep(RETRY).await;
        }
    }
}

impl OwnTicket {
    /// Lets a process wait, or changes what it waits for. Returns `false` if the cluster does not accept that from this
    /// node.
    pub(crate) async fn wait(&self, process: BotProcess, request: ClaimRequest) -> bool {
        let waiter = Waiter { ticket: self.ticket, node: self.relay.0.me, process, request };
        self.relay.commit(ClaimCommand::Wait { waiter, boot: self.relay.0.boot }).await
    }

    /// Asks for the claim of a session. Afterwards the ticket waits or has the claim, unless the session is gone.
    pub(crate) async fn resume(&self, session: SessionId, sequence: u64) {
        let ticket = self.ticket;
        let node = self.relay.0.me;
        let boot = self.relay.0.boot;
        self.relay.commit(ClaimCommand::Resume { ticket, node, boot, session, sequence }).await;
    }

    /// Reports a change of the claim. The future does not borrow the ticket.
    pub(crate) fn change(&self, change: ClaimChange) -> impl Future<Output = ()> + Send + use<> {
        let relay = self.relay.clone();
        let ticket = self.ticket;
        async move { _ = relay.commit(ClaimCommand::Change(ticket, change)).await }
    }

    /// Ends the claim or the wait.
    pub(crate) async fn end(&self) {
        self.relay.commit(ClaimCommand::End(self.ticket)).await;
    }
}

impl Drop for OwnTicket {
    fn drop(&mut self) {
        self.relay.tickets().remove(&self.ticket);
    }
}
