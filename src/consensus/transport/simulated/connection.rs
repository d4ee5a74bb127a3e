//! One end of a simulated connection.

use std::{net::SocketAddr, sync::Arc};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::time::sleep_until;

use crate::transport::{
    CertificateIdentity, CloseCode, ConnectionEnded,
    network::{Holder, NetworkConnection, PathQuality, Pipe},
};

use super::wire::Wire;

#[derive(Debug)]
pub(super) struct SimulatedConnection {
    wire: Arc<Wire>,
    side: usize,
    holder: Holder,
}

impl SimulatedConnection {
    pub(super) fn new(wire: Arc<Wire>, side: usize, peer: CertificateIdentity) -> Arc<Self> {
        let holder = Holder { identity: peer, validity: None, chain: Vec::new() };
        Arc::new(Self { wire, side, holder })
    }
}

impl Drop for SimulatedConnection {
    /// As with QUIC, a connection is closed when it is dropped.
    fn drop(&mut self) {
        self.wire.close(self.side, CloseCode::Stopping, "");
    }
}

impl NetworkConnection for SimulatedConnection {
    fn holder(&self) -> &Holder {
        &self.holder
    }

    fn remote(&self) -> SocketAddr {
        self.wire.ends[1 - self.side]
    }

    fn path(&self) -> PathQuality {
        PathQuality::default()
    }

    fn open(&self) -> BoxFuture<'_, Result<Pipe, ConnectionEnded>> {
        std::future::ready(self.wire.open(self.side)).boxed()
    }

    fn accept(&self) -> BoxFuture<'_, Result<Pipe, ConnectionEnded>> {
        async move {
            let mut incoming = self.wire.incoming[self.side].lock().await;
            let opened = tokio::select! {
                biased;
                ended = self.ended() => return Err(ended),
                opened = incoming.recv() => opened,
            };
            drop(incoming);
            let Some((due, pipe)) = opened else { return Err(self.ended().await) };
            sleep_until(due).await;
            Ok(pipe)
        }
        .boxed()
    }

    fn close(&self, code: CloseCode, reason: &str) {
        self.wire.close(self.side, code, reason);
    }

    fn ended(&self) -> BoxFuture<'_, ConnectionEnded> {
        async move {
            let ended = self.wire.watch(self.side);
            ended.wait_for(Option::is_some).await.unwrap_or(ConnectionEnded::ByUs)
        }
        .boxed()
    }

    fn has_ended(&self) -> Option<ConnectionEnded> {
        self.wire.watch(self.side).get()
    }
}
