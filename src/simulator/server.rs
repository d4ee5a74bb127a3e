//! Serves the simulator's port. WebSocket upgrades go to the gateway, and all other requests to HTTP.

use std::{sync::Arc, time::Duration};

use axum::Router;
use hyper::{
    Request,
    body::Incoming,
    service::{Service as _, service_fn},
};
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use tokio::{
    io::{self, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{
    connection,
    core::{SimulatorCore, lock},
    edge::TLS_HANDSHAKE,
    fault::{Step, Url},
};
use apolo_base::log::debug;

/// Accepts connections until the simulator stops.
pub(super) async fn accept(core: Arc<SimulatorCore>, listener: TcpListener, router: Router) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let stream = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    // The process has no file descriptors left, or the client has gone already.
                    debug!(%error, "could not accept a connection");
                    sleep(ACCEPT_RETRY).await;
                    continue;
                }
            },
            () = core.stopped() => return,
        };
        let Ok(permit) = room.clone().try_acquire_owned() else { continue };
        let core = core.clone();
        let router = router.clone();
        core.clone().tasks.spawn(async move {
            serve(core, stream, router).await;
            drop(permit);
        });
    }
}

/// Regularly ends the sessions that were not resumed in time, until the simulator stops.
pub(super) async fn sweep(core: Arc<SimulatorCore>) {
    loop {
        tokio::select! {
            () = sleep(SWEEP_PERIOD) => core.sweep(Instant::now()),
            () = core.stopped() => return,
        }
    }
}

async fn serve(core: Arc<SimulatorCore>, stream: TcpStream, router: Router) {
    let _ = stream.set_nodelay(true);
    let head = tokio::select! {
        head = timeout(HEAD_TIMEOUT, peek(&stream)) => head.unwrap_or_default(),
        () = core.stopped() => return,
    };
    if head.first() == Some(&TLS_HANDSHAKE) {
        return tokio::select! {
            served = Box::pin(core.edge.serve(stream)) => if let Err(error) = served {
                debug!(%error, "a TLS connection failed");
            },
            () = core.stopped() => {}
        };
    }
    let Some((path, upgrade)) = read_head(&head) else { return };
    let is_control = path.starts_with("/simulator");
    if !is_control && core.strike(Step::Down, None, None).is_some() {
        let _ = stream.set_zero_linger();
        return;
    }
    let Ok(from) = stream.peer_addr() else { return };
    let refusal = lock(&core.refused).get(&from.ip()).copied();
    if !is_control && let Some(status) = refusal {
        return drop(timeout(HEAD_TIMEOUT, refuse(stream, status)).await);
    }
    let (place, query) = path.split_once('?').unwrap_or((&path, ""));
    if upgrade && !is_control {
        let resume = core.options.resume_path.trim_matches('/');
        let by_resume = !resume.is_empty() && place.trim_matches('/') == resume;
        let url = if by_resume { Url::Resume } else { Url::Main };
        let query = query.to_owned();
        return connection::serve(core, stream, url, query).await;
    }
    // No keep-alive by default: only the first request of a connection is checked for an upgrade, and some libraries would reuse
    // the connection for one.
    let keeps_alive = lock(&core.rest.gate).limits().is_some_and(|limits| limits.keeps_alive);
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(from.ip());
        router.call(request)
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .keep_alive(keeps_alive)
        .serve_connection(TokioIo::new(stream), service);
    tokio::select! {
        served = connection => if let Err(error) = served {
            debug!(%error, "an HTTP connection failed");
        },
        () = core.cut.notified(), if !is_control => {}
        () = core.stopped() => {}
    }
}

/// Answers as Cloudflare does, without a header of Discord's API.
async fn refuse(mut stream: TcpStream, status: u16) -> io::Result<u64> {
    let page = "<!DOCTYPE html><title>Access denied</title>";
    let head = "content-type: text/html\r\nconnection: close";
    stream.write_all(format!("HTTP/1.1 {status} \r\n{head}\r\n\r\n{page}").as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread bytes would reset the connection.
    io::copy(&mut stream, &mut io::sink()).await
}

/// Waits for the head of a request or the start of TLS, and leaves it in the stream.
async fn peek(stream: &TcpStream) -> Vec<u8> {
    let mut buffer = vec![0; HEAD_MAX];
    loop {
        let Ok(count) = stream.peek(&mut buffer).await else { return Vec::new() };
        let head = &buffer[..count];
        let is_all = count == 0 || count == HEAD_MAX || head[0] == TLS_HANDSHAKE;
        if is_all || memchr::memmem::find(head, b"\r\n\r\n").is_some() {
            return head.to_vec();
        }
        // The bytes that were peeked keep the stream readable, so waiting for it would return at once.
        sleep(PEEK_AGAIN).await;
    }
}

/// The request's path with its query, and whether it asks for a WebSocket.
fn read_head(head: &[u8]) -> Option<(String, bool)> {
    let head = String::from_utf8_lossy(head);
    let mut lines = head.split("\r\n");
    let path = lines.next()?.split(' ').nth(1)?.to_owned();
    let upgrade = lines.take_while(|line| !line.is_empty()).any(|line| {
        line.split_once(':').is_some_and(|(name, value)| {
            name.eq_ignore_ascii_case("upgrade") && value.trim().eq_ignore_ascii_case("websocket")
        })
    });
    Some((path, upgrade))
}

/// The maximum number of connections: more than any test opens, and fewer than a machine has file descriptors.
const CONNECTIONS_MAX: usize = 16_384;

/// The maximum size of a request's head.
const HEAD_MAX: usize = 8 << 10;

/// How long a client may take to send its request's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the rest of a head that came in parts.
const PEEK_AGAIN: Duration = Duration::from_millis(5);

/// The pause after a failed accept.
const ACCEPT_RETRY: Duration = Duration::from_millis(20);

/// How often sessions are checked for their timeout.
const SWEEP_PERIOD: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_is_told_from_a_request() {
        let upgrade = b"GET /resume/?v=10 HTTP/1.1\r\nHost: x\r\nUPGRADE: WebSocket\r\n\r\n";
        assert_eq!(read_head(upgrade), Some(("/resume/?v=10".to_owned(), true)));

        let request =
            b"GET /api/v10/gateway/bot HTTP/1.1\r\nHost: upgrade\r\n\r\nUpgrade: websocket";
        assert_eq!(read_head(request), Some(("/api/v10/gateway/bot".to_owned(), false)));

        assert_eq!(read_head(b"nonsense"), None);
    }
}
