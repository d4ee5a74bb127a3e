//! Logs every requested change: who asked, for what, and the result.
//!
//! The log lines have the target `apolo::audit`, so that a log collector can separate them. They contain only the
//! request's path, because the body may contain key-value data.

use std::{fmt, net::SocketAddr};

use axum::{
    extract::Request,
    http::{Method, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};

use super::access::ConnectionKind;

/// How much of a path is logged. The longest valid path contains two names.
const PATH_BYTES_MAX: usize = 256;

/// Who sent the request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ApiCaller {
    /// A user of this machine, through the socket.
    User(Option<u32>),
    /// An address, over TCP.
    Address(Option<SocketAddr>),
}

impl ApiCaller {
    pub(super) const fn kind(self) -> ConnectionKind {
        match self {
            Self::User(_) => ConnectionKind::Socket,
            Self::Address(_) => ConnectionKind::Tcp,
        }
    }
}

impl fmt::Display for ApiCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(Some(uid)) => write!(f, "uid {uid}"),
            Self::Address(Some(address)) => write!(f, "{address}"),
            Self::User(None) | Self::Address(None) => f.write_str("unknown"),
        }
    }
}

/// Marks the response to a request that changes nothing, although its method is not GET.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadOnlyMarker;

/// Logs every request except GET and HEAD, and also backups, because they contain all key-value data. The request runs
/// in its own task, so that it is completed and logged even if the caller disconnects.
pub(super) async fn record(request: Request, next: Next) -> Response {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    if reads && !request.uri().path().ends_with("/backup") {
        return next.run(request).await;
    }
    let caller = request.extensions().get::<ApiCaller>().copied();
    let method = request.method().clone();
    let path: String = request.uri().path().chars().take(PATH_BYTES_MAX).collect();
    let answered = tokio::spawn(async move {
        let response = next.run(request).await;
        let unchanging = response.extensions().get::<ReadOnlyMarker>().is_some();
        let nothing =
            matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED);
        if !unchanging && !nothing {
            let who = caller.map_or_else(|| "unknown".to_owned(), |caller| caller.to_string());
            let status = response.status().as_u16();
            // The path is escaped, because the caller chooses it.
            tracing::info!(target: "apolo::audit", who, %method, ?path, status, "asked for a change");
        }
        response
    });
    match answered.await {
        Ok(response) => response,
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
