//! A session log in memory.

use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering},
};

use futures_util::future::{BoxFuture, FutureExt as _, ready};
use tokio::sync::Notify;

use crate::agent::deliver::SessionLog;
use apolo_base::model::{Sequence, Session, SessionNumber};
use apolo_consensus::state::{claims::BacklogNote, resharding::CallChanges};

/// A session log that commits at once, unless it is blocked.
#[derive(Default)]
pub(super) struct FakeLog {
    pub(super) is_blocked: AtomicBool,
    pub(super) released: Notify,
    pub(super) sessions: Mutex<Vec<String>>,
}

impl SessionLog for FakeLog {
    fn start_session(&self, session: Session) -> BoxFuture<'_, bool> {
        async move {
            while self.is_blocked.load(Ordering::SeqCst) {
                self.released.notified().await;
            }
            self.sessions.lock().unwrap().push(format!("start {}", session.number));
            true
        }
        .boxed()
    }

    fn lose_session(&self, session: SessionNumber) -> BoxFuture<'_, bool> {
        self.sessions.lock().unwrap().push(format!("lose {session}"));
        ready(true).boxed()
    }

    fn note_backlog(&self, _: Option<BacklogNote>) -> BoxFuture<'_, ()> {
        unreachable!("the shard has no backlog")
    }

    fn skip_events(&self, _: SessionNumber, _: Vec<Sequence>) -> BoxFuture<'_, ()> {
        unreachable!("the shard has no backlog")
    }

    fn note_calls(&self, _: CallChanges) -> BoxFuture<'_, bool> {
        unreachable!("the shard is no side shard")
    }
}
