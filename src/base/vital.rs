//! Reports the panic of a task or thread that a node can't do without, so that the node ends instead of looking
//! healthy.
//!
//! Such a panic needs no bug: tokio panics when the system refuses a thread. Wrap each task that runs as long as its
//! node in [`vital`], and each such thread in [`vital_thread`]. A node waits for their panics with [`VitalTasks`].
//!
//! A panic belongs to the nodes that use its runtime. So no handle has to be passed through all layers, and nodes on
//! other runtimes in the same process go on.

use std::{
    collections::HashMap,
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::LazyLock,
};

use futures_util::FutureExt as _;
use tokio::{
    runtime::{Handle, Id},
    sync::watch,
};

/// The name of the first task that has panicked on each runtime.
static PANICKED: LazyLock<watch::Sender<HashMap<Id, &'static str>>> =
    LazyLock::new(watch::Sender::default);

/// Runs `task`, and reports it if it panics. `name` reads well before "ended unexpectedly".
pub fn vital<T>(name: &'static str, task: impl Future<Output = T>) -> impl Future<Output = T> {
    AssertUnwindSafe(task).catch_unwind().map(move |ended| {
        ended.unwrap_or_else(|panic| {
            report(current_runtime(), name);
            resume_unwind(panic)
        })
    })
}

/// The same for the work of a thread. It belongs to the runtime on which this function is called.
pub fn vital_thread(name: &'static str, work: impl FnOnce()) -> impl FnOnce() {
    let runtime = current_runtime();
    move || {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            report(runtime, name);
            resume_unwind(panic)
        });
    }
}

fn current_runtime() -> Option<Id> {
    Handle::try_current().ok().map(|runtime| runtime.id())
}

fn report(runtime: Option<Id>, name: &'static str) {
    if let Some(runtime) = runtime {
        PANICKED.send_modify(|panicked| {
            panicked.entry(runtime).or_insert(name);
        });
    }
}

/// The vital tasks of one node.
#[derive(Clone, Copy, Debug)]
pub struct VitalTasks([Id; 2]);

impl VitalTasks {
    /// Watches the tasks on the node's two runtimes. Earlier panics belonged to an earlier node, and are forgotten.
    pub fn on(runtimes: [Id; 2]) -> Self {
        PANICKED.send_modify(|panicked| panicked.retain(|runtime, _| !runtimes.contains(runtime)));
        Self(runtimes)
    }

    /// The name of a task that has panicked.
    pub fn panicked(self) -> Option<&'static str> {
        self.find(&PANICKED.borrow())
    }

    /// Waits until a task has panicked, and returns its name.
    pub async fn panic(self) -> &'static str {
        let mut all = PANICKED.subscribe();
        let found = all.wait_for(|panics| self.find(panics).is_some()).await.ok();
        match found.and_then(|panics| self.find(&panics)) {
            Some(name) => name,
            None => pending().await,
        }
    }

    fn find(self, panicked: &HashMap<Id, &'static str>) -> Option<&'static str> {
        self.0.iter().find_map(|runtime| panicked.get(runtime).copied())
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn a_panic_reaches_only_the_node_on_its_runtime() {
        let runtimes = [(); 2].map(|()| Builder::new_current_thread().build().unwrap());
        let [own, other] =
            runtimes.each_ref().map(|runtime| VitalTasks::on([runtime.handle().id(); 2]));

        runtimes[0].spawn(vital("the task", async { panic!("on purpose") }));

        assert_eq!(runtimes[0].block_on(own.panic()), "the task");
        assert_eq!(other.panicked(), None);
    }

    #[tokio::test]
    async fn a_thread_belongs_to_the_runtime_that_started_it() {
        let tasks = VitalTasks::on([Handle::current().id(); 2]);

        let thread = std::thread::spawn(vital_thread("the thread", || panic!("on purpose")));

        assert!(thread.join().is_err());
        assert_eq!(tasks.panicked(), Some("the thread"));
    }
}
