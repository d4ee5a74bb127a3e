//! A value that tasks can wait on. Waiting tasks are woken in the order in which they began to wait.
//!
//! tokio's `watch` wakes them in random order, which would make simulations unrepeatable.

use std::sync::Mutex;

use tokio::sync::Notify;

use apolo_base::model::Unpoisoned as _;

#[derive(Debug, Default)]
pub(super) struct OrderedWatch<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T: Clone> OrderedWatch<T> {
    pub(super) fn get(&self) -> T {
        self.value.lock().unpoisoned().clone()
    }

    /// Changes the value. If `change` returns true, the waiting tasks are woken.
    pub(super) fn modify(&self, change: impl FnOnce(&mut T) -> bool) {
        let changed = change(&mut self.value.lock().unpoisoned());
        if changed {
            self.changed.notify_waiters();
        }
    }

    pub(super) fn replace(&self, new: T) -> T {
        let mut value = self.value.lock().unpoisoned();
        let old = std::mem::replace(&mut *value, new);
        drop(value);
        self.changed.notify_waiters();
        old
    }

    /// Waits until the value satisfies `wanted`, and returns it. The present value counts too.
    pub(super) async fn wait_for(&self, wanted: impl Fn(&T) -> bool) -> T {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // From here on, each change wakes this task.
            changed.as_mut().enable();
            let value = self.get();
            if wanted(&value) {
                return value;
            }
            changed.await;
        }
    }
}
