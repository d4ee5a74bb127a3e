//! Allows one proposal at a time.

use std::future::Future;

use futures_util::future::pending;
use tokio::task::JoinHandle;

/// A proposal that may be in progress. Changes in the meantime share the next log entry.
#[derive(Debug, Default)]
pub(super) struct Proposing(Option<JoinHandle<()>>);

impl Proposing {
    pub(super) const fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    /// Starts a proposal. The previous one must have [`settled`](Self::settled).
    pub(in crate::agent) fn begin(&mut self, proposal: impl Future<Output = ()> + Send + 'static) {
        assert!(!self.is_under_way(), "one proposal at a time");
        self.0 = Some(tokio::spawn(proposal));
    }

    /// Waits until the current proposal has finished. Never returns if there is none.
    pub(in crate::agent) async fn settled(&mut self) {
        match &mut self.0 {
            Some(proposing) => {
                let _ = proposing.await;
                self.0 = None;
            }
            None => pending().await,
        }
    }
}
