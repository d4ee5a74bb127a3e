//! Lets a thread that writes to a stream send the packets itself.
//!
//! In quinn, a write only wakes the connection's driver, a task that encrypts and sends. The drivers run on the node's
//! own threads, and waking one of these takes longer than sending a small message. So a driver is kept where both can
//! poll it: its task as usual, and a writer within [`sending_here`].
//!
//! Timers and the socket stay with the node's threads, so a blocked bot holds up nothing.

use std::{
    cell::RefCell,
    future::poll_fn,
    io,
    net::UdpSocket,
    pin::{Pin, pin},
    sync::{Arc, Mutex, Weak},
    task::{Context, Poll, Wake, Waker},
    time::Instant,
};

use futures_util::{future::BoxFuture, task::AtomicWaker};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::{runtime::Handle, task::yield_now};

use super::udp::PacketSocket;
use apolo_base::vital::vital;

thread_local! {
    /// The drivers that this thread has woken within [`sending_here`]. `None` outside of it.
    static WOKEN: RefCell<Option<Vec<Arc<DriverWaker>>>> = const { RefCell::new(None) };
}

/// Runs `write`, and then polls the drivers that it has woken, on this thread.
pub(super) fn sending_here<T>(write: impl FnOnce() -> T) -> T {
    /// Also after a panic, no wake-up may be lost.
    struct PollOnDrop;
    impl Drop for PollOnDrop {
        fn drop(&mut self) {
            WOKEN.take().into_iter().flatten().for_each(DriverWaker::poll_here);
        }
    }

    WOKEN.set(Some(Vec::new()));
    let _polls = PollOnDrop;
    write()
}

/// Runs quinn's drivers on a tokio runtime.
#[derive(Debug)]
pub(super) struct DriverRuntime(pub(super) Handle);

impl Runtime for DriverRuntime {
    fn spawn(&self, driver: BoxFuture<'static, ()>) {
        let driver = Arc::new(Mutex::new(Some(driver)));
        let shared =
            Arc::new(DriverWaker { driver: Arc::downgrade(&driver), task: AtomicWaker::new() });
        let waker = Waker::from(Arc::clone(&shared));
        let mut yields = false;
        self.0.spawn(vital(
            "QUIC's driver",
            poll_fn(move |context| {
                // The other ready tasks go first, so that all they write shares a packet.
                yields = !yields;
                if yields && pin!(yield_now()).poll(context).is_pending() {
                    return Poll::Pending;
                }
                shared.task.register(context.waker());
                // A driver that has panicked is not polled again.
                driver.lock().map_or(Poll::Ready(()), |mut driver| poll(&mut driver, &waker))
            }),
        ));
    }

    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let _here = self.0.enter();
        TokioRuntime.new_timer(at)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(Arc::new(PacketSocket::new(socket, &self.0)?))
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// `None` once it has ended.
type Driver = Option<BoxFuture<'static, ()>>;

/// Wakes a driver.
struct DriverWaker {
    /// Weak, because the driver holds its own waker, and must be dropped with its task.
    driver: Weak<Mutex<Driver>>,
    task: AtomicWaker,
}

impl DriverWaker {
    /// Polls the driver. Leaves it to its task if another thread is polling it, or if it has ended.
    fn poll_here(self: Arc<Self>) {
        let Some(driver) = self.driver.upgrade() else { return };
        let waker = Waker::from(Arc::clone(&self));
        let is_waiting = !std::thread::panicking()
            && driver.try_lock().is_ok_and(|mut driver| poll(&mut driver, &waker).is_pending());
        if !is_waiting {
            self.task.wake();
        }
    }
}

impl Wake for DriverWaker {
    fn wake(self: Arc<Self>) {
        // quinn holds the connection's lock here, so the driver can only be polled later.
        let noted = WOKEN
            .try_with(|woken| woken.borrow_mut().as_mut().map(|all| all.push(Arc::clone(&self))));
        if noted != Ok(Some(())) {
            self.task.wake();
        }
    }
}

fn poll(driver: &mut Driver, waker: &Waker) -> Poll<()> {
    let Some(running) = driver else { return Poll::Ready(()) };
    // Otherwise, tokio could put off the driver's wake-up until the writer's thread has nothing else to do.
    let mut running = tokio::task::unconstrained(running);
    Pin::new(&mut running).poll(&mut Context::from_waker(waker)).map(|()| *driver = None)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Starts a driver that passes numbers on, and waits until it runs.
    async fn echo() -> (Sender<u8>, Receiver<u8>) {
        let (input, mut written) = channel(1);
        let (sent, mut output) = channel(1);
        let driver = async move {
            while let Some(number) = written.recv().await {
                sent.try_send(number).unwrap();
            }
        };
        DriverRuntime(Handle::current()).spawn(driver.boxed());
        input.try_send(0).unwrap();
        output.recv().await.unwrap();
        (input, output)
    }

    #[tokio::test]
    async fn a_writer_sends_without_the_task_of_the_driver() {
        let (input, mut output) = echo().await;

        sending_here(|| input.try_send(1)).unwrap();

        assert_eq!(output.try_recv(), Ok(1));
    }

    #[tokio::test]
    async fn the_task_takes_over_again_after_a_writer() {
        let (input, mut output) = echo().await;
        sending_here(|| input.try_send(1)).unwrap();
        output.try_recv().unwrap();

        input.try_send(2).unwrap();

        assert!(output.is_empty());
        assert_eq!(output.recv().await, Some(2));
    }

    #[tokio::test]
    async fn a_driver_runs_after_the_other_ready_tasks() {
        let (input, output) = echo().await;

        input.try_send(1).unwrap();

        assert!(tokio::spawn(async move { output.is_empty() }).await.unwrap());
    }

    #[test]
    fn a_driver_ends_with_its_runtime() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (input, _output) = runtime.block_on(echo());

        drop(runtime);

        assert!(input.is_closed());
    }
}
