//! What a panic leaves behind: its message, and the locks that its thread has held.

use std::{
    any::Any,
    sync::{LockResult, PoisonError},
};

/// The message of a caught panic.
#[doc(hidden)]
pub fn panic_text(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("(no text)")
}

/// Takes a lock even if a thread has panicked while it held it. A panic in apolo's own code ends the node, which still
/// needs its locks to stop.
#[doc(hidden)]
pub trait Unpoisoned<T> {
    fn unpoisoned(self) -> T;
}

impl<T> Unpoisoned<T> for LockResult<T> {
    fn unpoisoned(self) -> T {
        self.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panics_text_is_found_for_each_payload_type() {
        assert_eq!(panic_text(&"plain"), "plain");
        assert_eq!(panic_text(&"owned".to_owned()), "owned");
        assert_eq!(panic_text(&7), "(no text)");
    }
}
