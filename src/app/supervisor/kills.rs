//! Notices that the kernel kills a deploy's old process, because the machine has no memory for two.

use std::{
    convert::Infallible, future::pending, os::unix::process::ExitStatusExt as _,
    sync::atomic::Ordering::Relaxed,
};

use super::{Signal, Supervisor, process::StartedProcess};
use crate::app::node::KILLED_IN_DEPLOY;
use apolo_base::log::warn;

/// Watches the old process while the new one is on trial. apolo itself sends it no signal in that time.
pub(super) async fn warn_of_kill(
    old: Option<&mut StartedProcess>,
    supervisor: &Supervisor,
) -> Infallible {
    // A shell or npm reports the signal of its child in its own exit status.
    let kill = Signal::KILL.as_raw();
    if let Some(old) = old
        && let Ok(status) = old.tree.process.wait().await
        && (status.signal() == Some(kill) || status.code() == Some(128 + kill))
    {
        warn!("{KILLED_IN_DEPLOY}");
        supervisor.note_kill(true);
    }
    pending().await
}

impl Supervisor {
    /// Sets whether the status warns of a kill in the last deploy.
    pub(super) fn note_kill(&self, was_killed: bool) {
        if let Some(node) = &self.node {
            node.connections.killed_in_deploy.store(was_killed, Relaxed);
        }
    }
}
