//! A barrier that a test can block. The test can also copy the directory at each barrier.

use std::{
    mem,
    path::{Path, PathBuf},
    ptr,
    sync::{Condvar, Mutex},
};

use super::damage::copy_of;

/// Blocks the writer before it makes writes durable.
#[derive(Debug, Default)]
pub struct BarrierBlocker {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    is_blocked: bool,
    waiting: bool,
    copied: Option<PathBuf>,
    copies: Vec<tempfile::TempDir>,
}

impl BarrierBlocker {
    /// Creates one that exists as long as the process. It blocks nothing yet.
    pub fn leak() -> &'static Self {
        Box::leak(Box::default())
    }

    /// Blocks the next barrier and all later ones.
    pub fn block(&self) {
        self.state.lock().unwrap().is_blocked = true;
    }

    /// Unblocks them.
    pub fn release(&self) {
        self.state.lock().unwrap().is_blocked = false;
        self.changed.notify_all();
    }

    /// Waits until a barrier is blocked.
    pub fn until_reached(&self) {
        let state = self.state.lock().unwrap();
        drop(self.changed.wait_while(state, |state| !state.waiting).unwrap());
    }

    /// Copies this data directory at every barrier. Each copy is what a process would leave behind if it were killed
    /// there.
    pub fn copy(&self, directory: &Path) {
        self.state.lock().unwrap().copied = Some(directory.to_owned());
    }

    /// Returns the copies in order, and makes no more.
    pub fn copies(&self) -> Vec<tempfile::TempDir> {
        let mut state = self.state.lock().unwrap();
        state.copied = None;
        mem::take(&mut state.copies)
    }

    pub(in crate::store) fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        let copy = state.copied.as_deref().map(copy_of);
        state.copies.extend(copy);
        state.waiting = state.is_blocked;
        self.changed.notify_all();
        self.changed.wait_while(state, |state| state.is_blocked).unwrap().waiting = false;
    }
}

impl PartialEq for BarrierBlocker {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for BarrierBlocker {}
