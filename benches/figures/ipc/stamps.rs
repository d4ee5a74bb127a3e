//! Records when the handlers of broadcasts ran on a node.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use apolo::ipc::Call;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// What a node has recorded about one broadcast.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Seen {
    pub(super) handlers: usize,
    /// When the last handler ran, in nanoseconds of [`monotonic`].
    pub(super) last: u64,
    /// The number of frames that brought the broadcast to this node.
    pub(super) frames: usize,
}

/// What a node has recorded about all broadcasts, by number.
pub(super) type Sight = BTreeMap<u32, Seen>;

/// The records. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Stamps(Arc<Mutex<BTreeMap<u32, Stamped>>>);

#[derive(Default)]
struct Stamped {
    handlers: usize,
    last: u64,
    /// The name of the message in each frame. All receivers of a frame share one copy of the name, so the copies tell
    /// the frames apart. They are kept, so that no other copy gets the same address.
    frames: Vec<Arc<str>>,
}

impl Stamps {
    pub(super) fn stamp(&self, call: &Call, broadcast: u32) {
        let now = monotonic();
        let mut stamps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let stamped = stamps.entry(broadcast).or_default();
        stamped.handlers += 1;
        stamped.last = stamped.last.max(now);
        if !stamped.frames.iter().any(|frame| Arc::ptr_eq(frame, &call.event)) {
            stamped.frames.push(Arc::clone(&call.event));
        }
    }

    pub(super) fn sight(&self) -> Sight {
        let stamps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = stamps.iter().map(|(broadcast, stamped)| {
            let Stamped { handlers, last, frames } = stamped;
            (*broadcast, Seen { handlers: *handlers, last: *last, frames: frames.len() })
        });
        seen.collect()
    }
}

/// A clock that is the same for all processes of a machine, and is never set.
pub(super) fn monotonic() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    let since = Duration::try_from(now).expect("a monotonic clock does not begin below zero");
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
