//! The first attempt to deliver a message to its only receiver. It nearly always brings the answer.

use tokio::time::timeout_at;

use super::{
    ClientState,
    attempt::{Header, run_here},
    progress::Outcome,
};
use crate::services::ipc::{
    error::IpcError,
    local::slot_by,
    message::Receiver,
    route::Location,
    shared_stream::{REQUEST_MAX, Reply},
    wire::Address,
};

impl ClientState {
    /// Sends the message to the receiver's node. Returns `None` if that is impossible without a stream of its own.
    pub(super) async fn first_attempt(
        &self,
        header: &Header,
        receiver: Receiver,
        to: Location,
    ) -> Option<Outcome> {
        let late = |may_have_run| Outcome::Finished(Err(IpcError::TimedOut { may_have_run }));
        let is_here = to.node == self.local.me;
        if !is_here && header.data.len() + header.event.len() > REQUEST_MAX {
            return None;
        }
        let slots = self.slots.shared(receiver);
        let Some(_slot) = slot_by(&slots, header.deadline).await else { return Some(late(false)) };
        if is_here {
            let address = Address { receiver, epoch: to.epoch, earlier_boot: None };
            let running = timeout_at(header.deadline, run_here(&self.local, header, address, true));
            let ran = Box::pin(self.closed.run_until_cancelled(running)).await;
            return Some(ran.and_then(Result::ok).unwrap_or_else(|| late(true)));
        }
        let stream = self.streams.to(to.node, receiver, || self.transport().clone())?;
        let request = header.shared_request(receiver, to.epoch);
        Some(match stream.request(request, header.deadline).await? {
            Reply::Answered(answer) => header.outcome(answer),
            Reply::Busy => Outcome::Busy,
            Reply::Unsent => Outcome::Unsent,
            Reply::InDoubt if self.closed.is_cancelled() => late(true),
            Reply::InDoubt => Outcome::InDoubt,
        })
    }
}
