//! Limits how many messages this node sends to one receiver at the same time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use tokio::sync::Semaphore;

use crate::ipc::message::Receiver;
use apolo_base::model::Unpoisoned as _;

/// How many messages with a single receiver may be in progress to it. Further ones wait here. So if the handlers of two
/// receivers hang, the connection to their node still has room for others.
const SINGLE_MAX: usize = 24;

/// The same for messages with many receivers. They have their own slots, so that waiting requests don't delay them.
const MANY_MAX: usize = 8;

/// The same for messages on shared streams, where they don't take up streams that others need. The receiver's node runs
/// at most 1,024 messages for one receiver.
const SHARED_MAX: usize = 256;

/// The slots of each receiver that a message was sent to.
#[derive(Debug, Default)]
pub(super) struct ReceiverSlots(Mutex<BTreeMap<Receiver, Slots>>);

/// The slots of one receiver.
#[derive(Clone, Debug)]
pub(super) struct Slots {
    /// For messages with a single receiver.
    pub(super) single: Arc<Semaphore>,
    /// For messages with many receivers.
    pub(super) many: Arc<Semaphore>,
    /// For messages on shared streams.
    shared: Arc<Semaphore>,
}

impl Default for Slots {
    fn default() -> Self {
        let slots = [SINGLE_MAX, MANY_MAX, SHARED_MAX];
        let [single, many, shared] = slots.map(|slots| Arc::new(Semaphore::new(slots)));
        Self { single, many, shared }
    }
}

impl ReceiverSlots {
    pub(super) fn of(&self, receiver: Receiver) -> Slots {
        let mut slots = self.0.lock().unpoisoned();
        slots.entry(receiver).or_default().clone()
    }

    /// Only the slots for messages on shared streams.
    pub(super) fn shared(&self, receiver: Receiver) -> Arc<Semaphore> {
        let mut slots = self.0.lock().unpoisoned();
        Arc::clone(&slots.entry(receiver).or_default().shared)
    }
}
