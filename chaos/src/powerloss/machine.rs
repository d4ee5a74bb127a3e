use super::{disk::Disk, faults::Faults, loss::Loss, names::NameRule};
use fuser::Errno;
use std::{
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// The options of a volume.
#[derive(Clone, Copy, Debug)]
pub struct VolumeOptions {
    /// The maximum size of all files together. Larger writes fail with ENOSPC. The files are in memory, up to three
    /// times: the current and the durable content, and the changes in between.
    pub capacity_bytes: u64,
    /// Which sync makes a name durable.
    pub name_rule: NameRule,
    /// Syncs of files with this name succeed, but make nothing durable.
    pub ignores_syncs_of: Option<&'static str>,
}

impl Default for VolumeOptions {
    fn default() -> Self {
        Self { capacity_bytes: 256 << 20, name_rule: NameRule::default(), ignores_syncs_of: None }
    }
}

/// What has happened to a volume since it was mounted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of storage operations: writes, resizes, syncs, and changes of names.
    /// [`Volume::cut_after`](super::Volume::cut_after) counts them.
    pub operations: u64,
    /// The number of writes.
    pub writes: u64,
    /// The size of all writes, in bytes.
    pub bytes_written: u64,
    /// The number of successful fsyncs and fdatasyncs of files.
    pub syncs: u64,
    /// The number of successful fsyncs of directories.
    pub directory_syncs: u64,
    /// The number of power cuts.
    pub cuts: u64,
    /// The number of writes and resizes that were lost or torn.
    pub lost_changes: u64,
    /// The size of these writes, in bytes.
    pub lost_bytes: u64,
    /// The number of created, renamed and removed names that were lost.
    pub lost_names: u64,
}

/// The disk with its power switch, faults and counters. The FUSE threads and the [`Volume`](super::Volume) share it.
#[derive(Debug)]
pub(super) struct Machine {
    state: Mutex<State>,
    /// Notified when the power is cut, or when a delay may have been cleared.
    changed: Condvar,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) disk: Disk,
    pub(super) faults: Faults,
    pub(super) stats: Stats,
    powered: bool,
    /// The number of the last operation before an armed power cut, and the kind of loss.
    cut_after: Option<(u64, Loss)>,
    stalled: usize,
}

/// The maximum number of delayed syncs, because each blocks a thread. Further ones fail with EIO.
const STALLED_MAX: usize = 64;

impl Machine {
    pub(super) fn new(options: VolumeOptions) -> Self {
        let state = State {
            disk: Disk::new(options),
            faults: Faults::default(),
            stats: Stats::default(),
            powered: true,
            cut_after: None,
            stalled: 0,
        };
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Locks the state, even if a thread has panicked while it held the lock. Each operation is complete when the lock
    /// is released, so the state is consistent enough to report the panic.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_faults(&self, faults: Faults) {
        self.lock().faults = faults;
        self.changed.notify_all();
    }

    pub(super) fn cut(&self, loss: Loss) {
        self.lock().cut(loss);
        self.changed.notify_all();
    }

    /// Reserves a place for a delayed sync. `None` if syncs are not delayed.
    pub(super) fn begin_stall(&self) -> Result<Option<Duration>, Errno> {
        let mut state = self.lock();
        let Some(stall) = state.faults.fsync_stall.filter(|_| state.powered) else {
            return Ok(None);
        };
        if state.stalled == STALLED_MAX {
            return Err(Errno::EIO);
        }
        state.stalled += 1;
        Ok(Some(stall))
    }

    /// Waits until the delay is over or cleared, or until the power is cut.
    pub(super) fn stall(&self, stall: Duration) {
        let waiting = |state: &mut State| state.powered && state.faults.fsync_stall.is_some();
        let waited = self.changed.wait_timeout_while(self.lock(), stall, waiting);
        waited.unwrap_or_else(PoisonError::into_inner).0.stalled -= 1;
    }
}

impl State {
    /// Returns EIO if the power is off.
    pub(super) fn powered(&self) -> Result<(), Errno> {
        if self.powered { Ok(()) } else { Err(Errno::EIO) }
    }

    /// Counts a storage operation. Returns EIO if the power is off, or if an armed cut happens now.
    pub(super) fn begin_operation(&mut self) -> Result<(), Errno> {
        self.powered()?;
        if let Some((last, loss)) = self.cut_after
            && self.stats.operations >= last
        {
            self.cut(loss);
            return Err(Errno::EIO);
        }
        self.stats.operations += 1;
        Ok(())
    }

    /// Arms a power cut after `operations` more storage operations.
    pub(super) fn cut_after(&mut self, operations: u64, loss: Loss) {
        self.cut_after = Some((self.stats.operations + operations, loss));
    }

    fn cut(&mut self, loss: Loss) {
        self.cut_after = None;
        if !self.powered {
            return;
        }
        self.powered = false;
        let (lost, lost_names) = self.disk.lose(loss);
        self.stats.cuts += 1;
        self.stats.lost_changes += lost.changes;
        self.stats.lost_bytes += lost.bytes;
        self.stats.lost_names += lost_names;
    }

    /// Turns the power on. Armed cuts and faults are cleared.
    pub(super) fn restore(&mut self) {
        self.powered = true;
        self.cut_after = None;
        self.faults = Faults::default();
    }

    pub(super) fn is_powered(&self) -> bool {
        self.powered
    }
}
