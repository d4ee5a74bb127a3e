//! Commits the changes of a claim one after the other, while its session goes on.

use std::{collections::VecDeque, fmt};

use futures_util::future::{BoxFuture, FutureExt as _};

/// The changes that are not committed yet. There are few, because a session adds its calls only while there is none.
#[derive(Default)]
pub(super) struct ClaimReports(VecDeque<BoxFuture<'static, ()>>);

impl fmt::Debug for ClaimReports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClaimReports").field(&self.0.len()).finish()
    }
}

impl ClaimReports {
    pub(super) fn add(&mut self, commit: impl Future<Output = ()> + Send + 'static) {
        self.0.push_back(commit.boxed());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Commits the oldest change. Returns `false` if there is none. Cancel safe.
    pub(super) async fn next(&mut self) -> bool {
        let Some(oldest) = self.0.front_mut() else { return false };
        oldest.await;
        self.0.pop_front().is_some()
    }
}
