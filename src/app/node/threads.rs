//! The threads for everything that keeps the cluster together.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use super::host::Host;
use apolo_base::vital::VitalTasks;

/// The number of threads. A second one would be woken for most packets, and would split the requests of a beat over
/// several. Work that takes long belongs in `spawn_blocking`.
const COUNT: usize = 1;

/// Runs Raft, the leases, the loops of the leader and the agent, and the connections to the other nodes.
///
/// The bot's handlers, events and messages run on another runtime. A blocking handler or a flood of messages then
/// delays the node's shards, but does not cost the node its lease or the cluster its leader. This works because the
/// operating system shares the processor fairly between threads, while the tasks of one runtime wait for each other.
#[derive(Debug)]
pub(super) struct Threads {
    handle: Handle,
    /// `None` if the host provides the runtime.
    own: Option<Runtime>,
}

impl Threads {
    pub(super) fn start(host: &dyn Host) -> io::Result<Self> {
        if let Some(handle) = host.core_runtime() {
            return Ok(Self { handle, own: None });
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(COUNT)
            .thread_name("apolo-core")
            .enable_all()
            .build()?;
        Ok(Self { handle: runtime.handle().clone(), own: Some(runtime) })
    }

    /// Begins to watch the vital tasks on these threads and on the caller's runtime.
    pub(super) fn vital_tasks(&self) -> VitalTasks {
        VitalTasks::on([self.handle.id(), Handle::current().id()])
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.handle.spawn(task)
    }

    /// Runs a task on these threads, and aborts it if this future is dropped.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> T {
        match AbortOnDropHandle::new(self.spawn(task)).await {
            Ok(done) => done,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

impl Drop for Threads {
    /// Shuts down in the background, because a runtime must not block on the end of another.
    fn drop(&mut self) {
        if let Some(runtime) = self.own.take() {
            runtime.shutdown_background();
        }
    }
}
