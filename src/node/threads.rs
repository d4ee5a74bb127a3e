//! The threads for everything that keeps the cluster together.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use crate::vital::VitalTasks;

/// The number of threads. The work is short but urgent, so a second thread should be free while the first encrypts.
const COUNT: usize = 2;

/// Runs Raft, the leases, the loops of the leader and the agent, and the connections to the other nodes.
///
/// The bot's handlers, events and messages run on another runtime. A blocking handler or a flood of messages then
/// delays the node's shards, but does not cost the node its lease or the cluster its leader. This works because the
/// operating system shares the processor fairly between threads, while the tasks of one runtime wait for each other.
#[derive(Debug)]
pub(super) struct Threads(Option<Runtime>);

impl Threads {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(COUNT)
            .thread_name("apolo-core")
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Begins to watch the vital tasks on these threads and on the caller's runtime.
    pub(super) fn vital_tasks(&self) -> VitalTasks {
        VitalTasks::on([self.runtime().handle().id(), Handle::current().id()])
    }

    fn runtime(&self) -> &Runtime {
        self.0.as_ref().expect("it is there until it is dropped")
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime().spawn(task)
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
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
