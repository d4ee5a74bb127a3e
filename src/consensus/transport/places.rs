//! Limits on the streams of a connection. Each class of protocols has its own limit, so that one can't block another.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    Protocol,
    limits::{
        BULK_STREAMS_MAX, CONTROL_STREAMS_MAX, MESSAGE_STREAMS_MAX, RELAY_STREAMS_MAX,
        VITAL_STREAMS_MAX,
    },
    protocol::Class,
};

/// How many streams of each class one side may have open at once.
#[derive(Debug)]
pub(super) struct StreamPlaces {
    control: Arc<Semaphore>,
    vital: Arc<Semaphore>,
    messages: Arc<Semaphore>,
    bulk: Arc<Semaphore>,
    relay: Arc<Semaphore>,
}

impl StreamPlaces {
    pub(super) fn new() -> Self {
        Self {
            control: Arc::new(Semaphore::new(CONTROL_STREAMS_MAX)),
            vital: Arc::new(Semaphore::new(VITAL_STREAMS_MAX)),
            messages: Arc::new(Semaphore::new(MESSAGE_STREAMS_MAX)),
            bulk: Arc::new(Semaphore::new(BULK_STREAMS_MAX)),
            relay: Arc::new(Semaphore::new(RELAY_STREAMS_MAX)),
        }
    }

    pub(super) fn of(&self, protocol: Protocol) -> Arc<Semaphore> {
        match protocol.class() {
            Class::Control => self.control.clone(),
            Class::Vital => self.vital.clone(),
            Class::Messages => self.messages.clone(),
            Class::Bulk => self.bulk.clone(),
            Class::Relay => self.relay.clone(),
        }
    }
}

/// One open stream's place within the limit. A replaced connection stays open while places are held.
pub(super) struct StreamPlace {
    _permit: OwnedSemaphorePermit,
    active: Arc<AtomicUsize>,
}

impl StreamPlace {
    pub(super) fn new(permit: OwnedSemaphorePermit, active: &Arc<AtomicUsize>) -> Self {
        active.fetch_add(1, SeqCst);
        Self { _permit: permit, active: active.clone() }
    }
}

impl Drop for StreamPlace {
    fn drop(&mut self) {
        self.active.fetch_sub(1, SeqCst);
    }
}
