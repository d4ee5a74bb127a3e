//! Spares a busy task the futures that seldom have news, such as a stop signal.
//!
//! `select!` polls every branch whenever its task wakes. For a single event, the processor's caches have none of them.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;

struct Bell {
    has_rung: AtomicBool,
    task: AtomicWaker,
}

/// Polls `future` at first, and then only after it has asked for that.
#[doc(hidden)]
pub async fn when_woken<T>(future: impl Future<Output = T>) -> T {
    let bell = Arc::new(Bell { has_rung: true.into(), task: AtomicWaker::new() });
    let mut future = pin!(future);
    let waker = Waker::from(Arc::clone(&bell));
    poll_fn(|context| {
        bell.task.register(context.waker());
        if !bell.has_rung.swap(false, SeqCst) {
            return Poll::Pending;
        }
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, SeqCst);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::{FutureExt as _, poll};
    use tokio::{sync::oneshot, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn a_future_is_polled_again_only_after_it_has_asked() {
        let (sender, mut receiver) = oneshot::channel();
        let polls = Cell::new(0);
        let mut waiting = pin!(when_woken(poll_fn(|context| {
            polls.update(|count| count + 1);
            receiver.poll_unpin(context)
        })));
        assert!(poll!(&mut waiting).is_pending() && poll!(&mut waiting).is_pending());

        sender.send(7).unwrap();

        assert_eq!((waiting.await, polls.get()), (Ok(7), 2));
    }

    #[tokio::test]
    async fn a_future_that_moves_to_another_task_wakes_that_one() {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = Box::pin(when_woken(receiver));
        assert!(poll!(&mut waiting).is_pending());
        let task = tokio::spawn(waiting);
        yield_now().await;

        sender.send(7).unwrap();

        yield_now().await;
        assert_eq!(task.now_or_never().unwrap().unwrap(), Ok(7));
    }
}
