//! A channel between a session and a shard's owner. It looks the same whether they are on one node or on two.

use tokio::sync::mpsc;

/// A message with the tag of its channel. `None` ends the channel.
pub(crate) type Tagged<T> = (u64, Option<T>);

/// Takes the messages of any number of channels.
///
/// It has no limit of its own, so that a slow process blocks no other. Each sender keeps to a window instead, or waits
/// for an answer before it sends more.
pub(crate) type Inbox<T> = mpsc::UnboundedReceiver<Tagged<T>>;

/// The sending end of a channel. Dropping it ends the channel.
#[derive(Debug)]
pub(crate) struct Outlet<T> {
    inbox: mpsc::UnboundedSender<Tagged<T>>,
    tag: u64,
}

impl<T> Outlet<T> {
    /// An outlet whose messages arrive in this inbox, with this tag.
    pub(crate) fn new(inbox: &mpsc::UnboundedSender<Tagged<T>>, tag: u64) -> Self {
        Self { inbox: inbox.clone(), tag }
    }

    /// An outlet with an inbox of its own.
    pub(super) fn alone() -> (Self, Inbox<T>) {
        let (sender, inbox) = mpsc::unbounded_channel();
        (Self { inbox: sender, tag: 0 }, inbox)
    }

    /// Sends a message. If the other side is gone, the channel in the other direction ends.
    pub(crate) fn send(&self, message: T) {
        let _ = self.inbox.send((self.tag, Some(message)));
    }
}

impl<T> Drop for Outlet<T> {
    fn drop(&mut self) {
        let _ = self.inbox.send((self.tag, None));
    }
}

/// The next message of an inbox with one channel. `None` once that has ended. Cancel safe.
pub(super) async fn next<T>(inbox: &mut Inbox<T>) -> Option<T> {
    inbox.recv().await?.1
}
