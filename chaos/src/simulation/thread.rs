//! A tokio runtime that stands for some threads of a process, and runs only when it is called.

use std::sync::Arc;

use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::Notify,
    task::yield_now,
};

use super::record;

#[derive(Debug)]
pub(crate) struct Thread {
    runtime: Runtime,
    is_idle: Arc<Notify>,
}

impl Thread {
    /// `has_ports` is for the runtime on which a node opens its ports. Nothing connects to them.
    pub(crate) fn new(has_ports: bool) -> Self {
        let is_idle = Arc::new(Notify::new());
        let parks = Arc::clone(&is_idle);
        let mut builder = Builder::new_current_thread();
        builder.enable_time().on_thread_park(move || parks.notify_one()).on_thread_start(|| {
            record::fail("a node has started a thread: use `hooks::spawn_blocking`".to_owned());
        });
        if has_ports {
            builder.enable_io();
        }
        Self { runtime: builder.build().expect("the system has room for a runtime"), is_idle }
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.runtime.handle()
    }

    /// Fires the timers that are due, and polls tasks until all of them wait. No time passes meanwhile.
    pub(crate) fn run(&self) {
        self.runtime.block_on(async {
            yield_now().await;
            self.is_idle.notified().await;
        });
    }

    /// Whether another thread has woken one of its tasks.
    pub(crate) fn is_woken(&self) -> bool {
        self.runtime.metrics().global_queue_depth() > 0
    }
}
