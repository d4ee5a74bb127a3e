//! Implements the network traits for QUIC connections and streams.

use std::{
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::{BoxFuture, FutureExt as _};
use quinn::{ConnectionError, ReadError, RecvStream, SendStream, VarInt, WriteError};
use rustls::pki_types::CertificateDer;

use apolo_base::model::canonical;

use super::{
    CloseCode, ConnectionEnded, StreamError, StreamRefused,
    network::{Connected, Holder, NetworkConnection, PathQuality, Pipe, ReceiveHalf, SendHalf},
    tls,
};

#[derive(Debug)]
pub(super) struct QuicConnection {
    connection: quinn::Connection,
    holder: Holder,
}

impl QuicConnection {
    /// Wraps a connection, and reads the peer's identity from the certificate that the handshake has verified.
    pub(super) fn take(connection: quinn::Connection) -> Connected {
        let unproven = |reason: String| ConnectionEnded::Handshake { reason };
        let chain = connection.peer_identity();
        let chain = chain.and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
        let chain = *chain.ok_or_else(|| unproven("the peer has no certificate".to_owned()))?;
        let certificate =
            chain.first().ok_or_else(|| unproven("the peer has no certificate".to_owned()))?;
        let certificate =
            tls::inspect(certificate).map_err(|refusal| unproven(refusal.to_string()))?;
        let holder =
            Holder { identity: certificate.identity, validity: Some(certificate.validity), chain };
        Ok(Arc::new(Self { connection, holder }))
    }
}

impl NetworkConnection for QuicConnection {
    fn holder(&self) -> &Holder {
        &self.holder
    }

    fn remote(&self) -> SocketAddr {
        canonical(self.connection.remote_address())
    }

    fn path(&self) -> PathQuality {
        let path = self.connection.stats().path;
        PathQuality { round_trip: path.rtt, sent: path.sent_packets, lost: path.lost_packets }
    }

    fn open(&self) -> BoxFuture<'_, Result<Pipe, ConnectionEnded>> {
        let opened = self.connection.open_bi();
        async move { opened.await.map(pipe).map_err(|error| ended(&error)) }.boxed()
    }

    fn accept(&self) -> BoxFuture<'_, Result<Pipe, ConnectionEnded>> {
        let accepted = self.connection.accept_bi();
        async move { accepted.await.map(pipe).map_err(|error| ended(&error)) }.boxed()
    }

    fn close(&self, code: CloseCode, reason: &str) {
        self.connection.close(VarInt::from_u32(code as u32), reason.as_bytes());
    }

    fn ended(&self) -> BoxFuture<'_, ConnectionEnded> {
        async move { ended(&self.connection.closed().await) }.boxed()
    }

    fn has_ended(&self) -> Option<ConnectionEnded> {
        self.connection.close_reason().map(|error| ended(&error))
    }
}

fn pipe((send, receive): (SendStream, RecvStream)) -> Pipe {
    (Box::new(send), Box::new(receive))
}

impl SendHalf for SendStream {
    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize, StreamError>> {
        Self::poll_write(Pin::new(self), context, bytes).map_err(|error| match error {
            WriteError::Stopped(code) => StreamRefused::from_code(code.into_inner()).into(),
            WriteError::ConnectionLost(error) => ended(&error).into(),
            WriteError::ClosedStream | WriteError::ZeroRttRejected => StreamError::Truncated,
        })
    }

    fn finish(&mut self) {
        // This fails only if the stream is over already, which is fine.
        let _ = Self::finish(self);
    }

    fn reset(&mut self, code: u32) {
        let _ = Self::reset(self, VarInt::from_u32(code));
    }

    fn prioritise(&mut self, priority: i32) {
        let _ = self.set_priority(priority);
    }
}

impl ReceiveHalf for RecvStream {
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, StreamError>> {
        Self::poll_read(self, context, buffer).map_err(|error| match error {
            ReadError::Reset(code) => StreamRefused::from_code(code.into_inner()).into(),
            ReadError::ConnectionLost(error) => ended(&error).into(),
            ReadError::ClosedStream
            | ReadError::IllegalOrderedRead
            | ReadError::ZeroRttRejected => StreamError::Truncated,
        })
    }

    fn stop(&mut self, code: u32) {
        let _ = Self::stop(self, VarInt::from_u32(code));
    }
}

/// Converts quinn's error.
pub(super) fn ended(error: &ConnectionError) -> ConnectionEnded {
    match error {
        ConnectionError::ApplicationClosed(close) => ConnectionEnded::ByPeer {
            code: close.error_code.into_inner(),
            reason: String::from_utf8_lossy(&close.reason).escape_debug().to_string(),
        },
        ConnectionError::LocallyClosed => ConnectionEnded::ByUs,
        ConnectionError::TimedOut => ConnectionEnded::Silent,
        ConnectionError::TransportError(error) => {
            ConnectionEnded::Handshake { reason: error.to_string() }
        }
        // Until the handshake is complete, a refusal by the peer arrives as a TLS alert.
        ConnectionError::ConnectionClosed(close) => {
            ConnectionEnded::Handshake { reason: format!("refused by the peer: {close}") }
        }
        ConnectionError::Reset
        | ConnectionError::VersionMismatch
        | ConnectionError::CidsExhausted => ConnectionEnded::Failed { reason: error.to_string() },
    }
}
