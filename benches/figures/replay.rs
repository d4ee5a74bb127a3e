//! A gateway that sends a recording as fast as the client reads it.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::Value;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Builder,
    sync::{oneshot, watch},
};
use tokio_websockets::ServerBuilder;

use crate::{
    Failure,
    recording::{Recording, SHARDS},
    transcoder::Transcoder,
};

/// A running gateway. It has its own thread.
#[derive(Debug)]
pub(crate) struct Replay {
    addr: SocketAddr,
    gate: watch::Sender<bool>,
    progress: Arc<Progress>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// The number of shards that have got everything.
#[derive(Debug, Default)]
struct Progress {
    warm: AtomicUsize,
    finished: AtomicUsize,
}

impl Replay {
    /// Starts the gateway. Every connection gets HELLO and the events before the measurement. The others follow after
    /// [`Self::open`].
    pub(crate) fn start(recording: Arc<Recording>) -> Result<Self, Failure> {
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0))?;
        listener.set_nonblocking(true)?;
        let addr = listener.local_addr()?;
        let (gate, opened) = watch::channel(false);
        let (stop, stopped) = oneshot::channel();
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let thread = thread::Builder::new().name("replay".to_owned()).spawn(move || {
            runtime.block_on(async {
                let listener = TcpListener::from_std(listener).expect("a listener of this runtime");
                tokio::select! {
                    () = accept(listener, recording, opened, shared) => {}
                    _ = stopped => {}
                }
            });
        })?;
        Ok(Self { addr, gate, progress, stop: Some(stop), thread: Some(thread) })
    }

    pub(crate) fn url(&self) -> String {
        format!("ws://{}", self.addr)
    }

    /// Whether all shards have been sent the events before the measurement.
    pub(crate) fn is_warm(&self) -> bool {
        self.progress.warm.load(Ordering::Relaxed) >= SHARDS as usize
    }

    /// Whether all events have been sent.
    pub(crate) fn is_finished(&self) -> bool {
        self.progress.finished.load(Ordering::Relaxed) >= SHARDS as usize
    }

    /// Sends all remaining events.
    pub(crate) fn open(&self) {
        self.gate.send_replace(true);
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn accept(
    listener: TcpListener,
    recording: Arc<Recording>,
    opened: watch::Receiver<bool>,
    progress: Arc<Progress>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let recording = Arc::clone(&recording);
        let opened = opened.clone();
        let progress = Arc::clone(&progress);
        tokio::spawn(async move {
            if let Err(failure) = serve(stream, &recording, opened, &progress).await {
                eprintln!("figures: the replay broke: {failure}");
            }
        });
    }
}

async fn serve(
    stream: TcpStream,
    recording: &Recording,
    mut opened: watch::Receiver<bool>,
    progress: &Progress,
) -> Result<(), Failure> {
    stream.set_nodelay(true)?;
    let (request, mut socket) = ServerBuilder::new().accept(stream).await?;
    let mut transcoder = Transcoder::of(request.uri().query().unwrap_or_default());
    socket.send(transcoder.message(&recording.shards[0].hello)?).await?;
    let shard = loop {
        let Some(message) = socket.next().await else { return Ok(()) };
        let message = message?;
        let Some(text) = message.as_text() else { continue };
        let payload: Value = serde_json::from_str(text)?;
        if payload["op"] == 2 {
            break payload["d"]["shard"][0].as_u64().ok_or("an IDENTIFY without a shard")?;
        }
    };
    let shard = &recording.shards[usize::try_from(shard)?];
    for event in &shard.warm_up {
        socket.feed(transcoder.message(event)?).await?;
    }
    socket.flush().await?;
    progress.warm.fetch_add(1, Ordering::Relaxed);
    opened.wait_for(|opened| *opened).await?;
    for event in &shard.events {
        socket.feed(transcoder.message(event)?).await?;
    }
    socket.flush().await?;
    progress.finished.fetch_add(1, Ordering::Relaxed);
    // Heartbeats are not answered, because a run ends before the second one.
    while let Some(Ok(_)) = socket.next().await {}
    Ok(())
}
