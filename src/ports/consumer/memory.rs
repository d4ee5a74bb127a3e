//! Limits the memory for requests that were not answered yet, and for answers and messages that consumers have not read.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::groups::ConsumerId;
use apolo_base::model::Unpoisoned as _;

/// The memory for all consumers of a node. Messages from other nodes have the same limit.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The memory that consumers use. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryBudget(Arc<Mutex<BTreeMap<ConsumerId, usize>>>);

/// Reserved memory. It is released when this is dropped.
#[derive(Debug)]
pub(super) struct ReservedMemory {
    memory_budget: MemoryBudget,
    id: ConsumerId,
    bytes: usize,
}

impl MemoryBudget {
    /// Reserves memory for a consumer. Afterwards, at least as much must be free as this consumer uses. So a consumer
    /// that does not read its answers can't keep the others from sending requests.
    pub(super) fn take(&self, id: ConsumerId, bytes: usize) -> Option<ReservedMemory> {
        let mut reserved = self.reserved();
        let free = BYTES_MAX.checked_sub(reserved.values().sum::<usize>() + bytes)?;
        let own = reserved.get(&id).copied().unwrap_or(0) + bytes;
        if own > free {
            return None;
        }
        reserved.insert(id, own);
        Some(ReservedMemory { memory_budget: self.clone(), id, bytes })
    }

    fn reserved(&self) -> MutexGuard<'_, BTreeMap<ConsumerId, usize>> {
        self.0.lock().unpoisoned()
    }
}

impl Drop for ReservedMemory {
    fn drop(&mut self) {
        let mut reserved = self.memory_budget.reserved();
        if let Some(own) = reserved.get_mut(&self.id) {
            *own -= self.bytes;
            if *own == 0 {
                reserved.remove(&self.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_that_read_no_answers_leave_room_for_the_others() {
        const PIECE: usize = 64 * 1024;
        let memory_budget = MemoryBudget::default();
        let mut taken = Vec::new();

        for stuck in (0..3).map(ConsumerId) {
            while let Some(reserved_memory) = memory_budget.take(stuck, PIECE) {
                taken.push(reserved_memory);
            }
        }

        assert!(memory_budget.take(ConsumerId(9), BYTES_MAX / 16).is_some());
        assert!(memory_budget.take(ConsumerId(0), PIECE).is_none());
        drop(taken);
        assert!(memory_budget.reserved().is_empty());
        assert!(memory_budget.take(ConsumerId(0), BYTES_MAX / 2).is_some());
        assert!(memory_budget.take(ConsumerId(0), usize::MAX / 2).is_none());
    }
}
