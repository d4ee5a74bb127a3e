//! A TCP stream that can be slowed down, stalled or reset.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, Sleep, sleep_until},
};

use super::core::lock;

/// A TCP stream that is controlled by its [`Valve`].
#[derive(Debug)]
pub(super) struct ThrottledStream {
    stream: Arc<Mutex<TcpStream>>,
    valve: Arc<Valve>,
    /// When the next byte may be written, if the stream is slowed down.
    next_byte: Pin<Box<Sleep>>,
}

/// Controls a [`ThrottledStream`]. It can change at any time.
#[derive(Debug, Default)]
pub(super) struct Valve {
    /// How many bytes may be written in a second, [`FREE`] or [`STALLED`].
    slowness: AtomicU32,
    deaf: AtomicBool,
    reset: AtomicBool,
    writer: AtomicWaker,
    reader: AtomicWaker,
    /// The number of bytes received.
    received: AtomicU64,
    stream: Weak<Mutex<TcpStream>>,
}

/// How fast a stream may write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum WireFlow {
    /// Without a limit.
    Free,
    /// This many bytes a second.
    Trickle(u32),
    /// Not at all.
    Stalled,
}

/// The value of [`Valve::slowness`] without a limit. [`STALLED`] means that nothing may be written.
const FREE: u32 = 0;
const STALLED: u32 = u32::MAX;

impl Valve {
    /// Sets how fast the stream may write.
    pub(super) fn set_flow(&self, flow: WireFlow) {
        let slowness = match flow {
            WireFlow::Free => FREE,
            WireFlow::Trickle(rate) => rate.clamp(1, STALLED - 1),
            WireFlow::Stalled => STALLED,
        };
        self.slowness.store(slowness, Ordering::Release);
        self.writer.wake();
    }

    /// Sets whether the stream stops reading.
    pub(super) fn set_deaf(&self, deaf: bool) {
        self.deaf.store(deaf, Ordering::Release);
        self.reader.wake();
    }

    /// Ends the TCP connection with RST when the stream is dropped.
    pub(super) fn reset(&self) {
        self.reset.store(true, Ordering::Release);
    }

    /// The number of bytes received so far.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Whether the TCP connection has ended. The kernel knows this before the stream is read to its end.
    pub(super) fn has_ended(&self) -> bool {
        let Some(stream) = self.stream.upgrade() else { return true };
        apolo_base::system::has_ended(&*lock(&stream))
    }
}

impl ThrottledStream {
    pub(super) fn new(stream: TcpStream) -> (Self, Arc<Valve>) {
        let stream = Arc::new(Mutex::new(stream));
        let valve = Arc::new(Valve { stream: Arc::downgrade(&stream), ..Valve::default() });
        let next_byte = Box::pin(sleep_until(Instant::now()));
        (Self { stream, valve: valve.clone(), next_byte }, valve)
    }

    /// How many bytes may be written now. Waits until it is at least one.
    fn poll_allowance(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        self.valve.writer.register(cx.waker());
        match self.valve.slowness.load(Ordering::Acquire) {
            FREE => Poll::Ready(usize::MAX),
            STALLED => Poll::Pending,
            rate => {
                ready!(self.next_byte.as_mut().poll(cx));
                self.next_byte.as_mut().reset(Instant::now() + Duration::from_secs(1) / rate);
                Poll::Ready(1)
            }
        }
    }
}

impl AsyncRead for ThrottledStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.valve.reader.register(cx.waker());
        if self.valve.deaf.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *lock(&self.stream)).poll_read(cx, buffer))?;
        let count = buffer.filled().len() - before;
        self.valve.received.fetch_add(count as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ThrottledStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let allowed = ready!(self.poll_allowance(cx)).min(bytes.len());
        Pin::new(&mut *lock(&self.stream)).poll_write(cx, &bytes[..allowed])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let allowed = ready!(self.poll_allowance(cx));
        if allowed == usize::MAX {
            return Pin::new(&mut *lock(&self.stream)).poll_write_vectored(cx, slices);
        }
        let first = slices.iter().find(|slice| !slice.is_empty());
        let bytes = first.map_or(&[][..], |slice| slice);
        Pin::new(&mut *lock(&self.stream)).poll_write(cx, &bytes[..allowed.min(bytes.len())])
    }

    fn is_write_vectored(&self) -> bool {
        lock(&self.stream).is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.stream)).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.stream)).poll_shutdown(cx)
    }
}

impl Drop for ThrottledStream {
    fn drop(&mut self) {
        if self.valve.reset.load(Ordering::Acquire) {
            // If this fails, the peer sees a FIN instead of a RST. It has to handle both.
            let _ = lock(&self.stream).set_zero_linger();
        }
    }
}
