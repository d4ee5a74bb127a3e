use super::{
    adapter::Adapter,
    available,
    faults::Faults,
    loss::Loss,
    machine::{Machine, Stats, VolumeOptions},
    stale::unmount_stale,
};
use fuser::{BackgroundSession, Config, MountOption, Session};
use nix::mount::{MntFlags, umount2};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A mounted volume that can lose its power. It is unmounted when it is dropped, even if files are still open.
#[derive(Debug)]
pub struct Volume {
    path: PathBuf,
    machine: Arc<Machine>,
    session: Option<BackgroundSession>,
}

/// The name of these volumes in `/proc/self/mounts`.
pub(super) const SOURCE: &str = "apolo-powerloss";

/// The number of threads that serve a volume. With two, a large write does not delay a read.
const THREADS: usize = 2;

impl Volume {
    /// Mounts an empty volume in a new temporary directory.
    ///
    /// # Errors
    ///
    /// The error of [`available`], or of the kernel.
    pub fn mount(options: VolumeOptions) -> io::Result<Self> {
        available().map_err(io::Error::other)?;
        unmount_stale();
        let path = tempfile::Builder::new().prefix("apolo-powerloss-").tempdir()?.keep();
        let machine = Arc::new(Machine::new(options));
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName(SOURCE.to_owned()), MountOption::NoAtime];
        config.n_threads = Some(THREADS);
        let session =
            Session::new(Adapter(Arc::clone(&machine)), &path, &config).and_then(Session::spawn);
        match session {
            Ok(session) => Ok(Self { path, machine, session: Some(session) }),
            Err(error) => {
                let _ = fs::remove_dir(&path);
                Err(error)
            }
        }
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Cuts the power. Changes that were not synced survive or are lost, and every request fails with EIO until
    /// [`restore`](Self::restore). Descriptors from before stay invalid after that. Does nothing if the power is off
    /// already.
    pub fn power_cut(&self, loss: Loss) {
        self.machine.cut(loss);
    }

    /// Arms a power cut after `operations` more storage operations (see [`Stats::operations`]). The next operation then
    /// fails. This replaces an earlier armed cut.
    pub fn cut_after(&self, operations: u64, loss: Loss) {
        self.machine.lock().cut_after(operations, loss);
    }

    /// Turns the power on again, without faults and armed cuts.
    pub fn restore(&self) {
        self.machine.lock().restore();
    }

    /// Whether the power is on.
    pub fn is_powered(&self) -> bool {
        self.machine.lock().is_powered()
    }

    /// Replaces the faults. `Faults::default()` clears them and ends delays.
    pub fn set_faults(&self, faults: Faults) {
        self.machine.set_faults(faults);
    }

    /// Changes the maximum size of all files together. If they are larger already, they stay, but can't grow.
    pub fn set_capacity_bytes(&self, capacity_bytes: u64) {
        self.machine.lock().disk.set_capacity_bytes(capacity_bytes);
    }

    /// What has happened since the volume was mounted.
    pub fn stats(&self) -> Stats {
        self.machine.lock().stats
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.power_cut(Loss::Everything);
        // Forced: closes the connection, so that no process hangs on a request. Detached: works even if files are open.
        let unmounted = umount2(&self.path, MntFlags::MNT_FORCE | MntFlags::MNT_DETACH);
        if let Some(session) = self.session.take()
            && unmounted.is_ok()
        {
            let _ = session.join();
        }
        let _ = fs::remove_dir(&self.path);
    }
}
