//! Locks that a panicking thread has held.

use std::sync::{LockResult, PoisonError};

/// Takes a lock even if a thread has panicked while it held it. A panic in apolo's own code ends the node, which still
/// needs its locks to stop.
pub(crate) trait Unpoisoned<T> {
    fn unpoisoned(self) -> T;
}

impl<T> Unpoisoned<T> for LockResult<T> {
    fn unpoisoned(self) -> T {
        self.unwrap_or_else(PoisonError::into_inner)
    }
}
