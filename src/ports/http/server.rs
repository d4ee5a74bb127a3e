//! Accepts connections and serves requests, within limits.

use std::{future::Future, io, path::Path, sync::Arc, time::Duration};

use axum::Router;
use hyper::{
    body::Incoming,
    header::{CONNECTION, HeaderValue},
    server::conn::http1,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream, UnixStream},
    time::Instant,
};
use tokio_util::{either::Either, sync::CancellationToken, task::TaskTracker};

use apolo_base::log::warn;
use apolo_base::model::{Token, canonical};

use super::{access::ConnectionKind, audit::ApiCaller, routes, socket::ApiSocket};
use crate::api::Source;
use crate::listener::{Busy, ConnectionPlaces, OpenPort, PortAddress};
use apolo_base::vital::vital;

/// The maximum number of connections on the port, and also on the socket. A new connection then replaces an old one.
const CONNECTIONS_MAX: usize = 512;

/// How long a connection may take to send a request's headers, or stay idle.
const HEADER_TIME_MAX: Duration = Duration::from_secs(5);

/// The size of the buffers for headers, and for answers that the caller reads slowly.
const BUFFER_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of headers. No probe, scraper or browser sends as many.
const HEADERS_MAX: usize = 100;

/// The maximum duration of a connection, so that a caller that does not read its answer can't keep it open for ever.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(60);

/// After this time, answers say that the connection will be closed. Otherwise, a caller could send another request just
/// when the connection is closed, and would not know whether it was handled.
const LAST_ANSWER_AFTER: Duration = CONNECTION_TIME_MAX.saturating_sub(HEADER_TIME_MAX);

/// How long a running request may take when its connection is to be closed.
const GRACE: Duration = Duration::from_secs(2);

/// The pause after a failed accept, which usually means that the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The options of the HTTP server.
#[derive(Debug)]
pub struct HttpOptions<'a> {
    /// The port, already bound (`bind`).
    pub listener: TcpListener,
    /// The data directory, in which the server creates its socket. The caller holds the directory's lock.
    pub data_dir: Option<&'a Path>,
    /// The token that callers over TCP need for changes.
    pub token: Option<Token>,
}

/// A running server.
#[derive(Debug)]
pub struct HttpServer {
    routes: Router,
    address: PortAddress,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl HttpServer {
    /// Starts the server. `source` answers the requests.
    ///
    /// # Errors
    ///
    /// If the socket can't be created in the data directory.
    pub fn start(options: HttpOptions<'_>, source: Arc<dyn Source>) -> io::Result<Self> {
        let server = Self::start_on(options.listener.into(), options.token, source);
        if let Some(directory) = options.data_dir {
            server.serve_socket(directory)?;
        }
        Ok(server)
    }

    pub fn start_on(port: OpenPort, token: Option<Token>, source: Arc<dyn Source>) -> Self {
        let stop = CancellationToken::new();
        let routes = routes::router(source, token, stop.clone());
        let server = Self { routes, address: port.address(), stop, tasks: TaskTracker::new() };
        server.listen(ConnectionKind::Tcp, Listener::Tcp(port));
        server
    }

    pub fn address(&self) -> PortAddress {
        self.address.clone()
    }

    /// Also listens on the socket in the data directory. The caller holds the directory's lock.
    ///
    /// # Errors
    ///
    /// If the socket can't be created.
    pub fn serve_socket(&self, directory: &Path) -> io::Result<()> {
        self.listen(ConnectionKind::Socket, Listener::Socket(ApiSocket::bind(directory)?));
        Ok(())
    }

    /// Stops accepting connections, gives running requests up to 2 s, and returns when all connections are closed.
    pub async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn listen(&self, kind: ConnectionKind, mut listener: Listener) {
        let routes = self.routes.clone();
        let stop = self.stop.clone();
        let tasks = self.tasks.clone();
        self.tasks.spawn(vital("the HTTP port", async move {
            let evicted = || metrics::counter!("apolo_http_evicted_total").increment(1);
            let places = ConnectionPlaces::new(CONNECTIONS_MAX, evicted);
            loop {
                match unless(&stop, listener.accept()).await {
                    Some(Ok((stream, caller))) => {
                        let Some(place) = unless(&stop, places.take()).await else { return };
                        let routes = routes.clone();
                        let stop = stop.clone();
                        tasks.spawn(async move {
                            let gone = place.must_go.clone();
                            let busy = place.busy.clone();
                            let serving = serve(stream, (routes, caller, busy), stop);
                            gone.run_until_cancelled(serving).await;
                            drop(place);
                        });
                    }
                    Some(Err(error)) => {
                        warn!(%error, way = ?kind, "could not accept a connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                    None => return,
                }
            }
        }));
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

enum Listener {
    Tcp(OpenPort),
    Socket(ApiSocket),
}

impl Listener {
    async fn accept(&mut self) -> io::Result<(Either<TcpStream, UnixStream>, ApiCaller)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                Ok((Either::Left(stream), ApiCaller::Address(Some(canonical(address)))))
            }
            Self::Socket(socket) => {
                let stream = socket.listener.accept().await?.0;
                let uid = stream.peer_cred().ok().map(|peer| peer.uid());
                Ok((Either::Right(stream), ApiCaller::User(uid)))
            }
        }
    }
}

async fn serve<S>(
    stream: S,
    (routes, caller, busy): (Router, ApiCaller, Busy),
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let routes = TowerToHyperService::new(routes);
    let since = Instant::now();
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(caller.kind());
        let working = busy.begin();
        let answer = routes.call(request);
        async move {
            let mut answer = answer.await;
            drop(working);
            if let Ok(answer) = &mut answer
                && since.elapsed() >= LAST_ANSWER_AFTER
            {
                answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            answer
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIME_MAX)
        .max_headers(HEADERS_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        // Errors of a connection are ignored. For example, a probe may disconnect early.
        _ = connection.as_mut() => return,
        () = stop.cancelled() => {}
        () = tokio::time::sleep(CONNECTION_TIME_MAX) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = tokio::time::timeout(GRACE, connection).await;
}

async fn unless<F: Future>(stop: &CancellationToken, work: F) -> Option<F::Output> {
    stop.run_until_cancelled(work).await
}

#[cfg(test)]
mod tests {
    use futures_util::future::{BoxFuture, pending};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
        task::JoinHandle,
        time::timeout,
    };

    use super::*;
    use crate::api::{ChangeRequest, ChangeResult, StatusView, Unhalted, sample_view};

    /// Longer than any time limit. The test's clock is paused, so nothing really waits.
    const FOR_EVER: Duration = Duration::from_secs(3_600);

    /// A node whose cluster never answers a request for a change.
    #[derive(Debug)]
    struct Stuck;

    use crate::api::Operations;

    impl Source for Stuck {
        fn view(&self) -> StatusView {
            sample_view(448)
        }

        fn metrics(&self) -> String {
            String::new()
        }

        fn operations(&self) -> &dyn Operations {
            self
        }
    }

    impl Operations for Stuck {
        fn change(&self, _: ChangeRequest) -> BoxFuture<'_, Result<ChangeResult, String>> {
            Box::pin(pending())
        }

        fn unhalt(&self) -> BoxFuture<'_, Result<Unhalted, String>> {
            Box::pin(pending())
        }
    }

    /// A connection over a pipe, and the task that serves it.
    fn connect() -> (DuplexStream, JoinHandle<()>) {
        let (near, far) = duplex(1_024);
        let router = routes::router(Arc::new(Stuck), None, CancellationToken::new());
        let routes = (router, ApiCaller::User(None), Busy::default());
        (near, tokio::spawn(serve(far, routes, CancellationToken::new())))
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_an_answer_is_given_up_after_10_s() {
        let (mut stream, _served) = connect();
        let began = Instant::now();

        let request = b"POST /api/v1/unhalt HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut answer = String::new();
        timeout(FOR_EVER, stream.read_to_string(&mut answer)).await.expect("it ends").unwrap();

        assert!(answer.starts_with("HTTP/1.1 504 "), "{answer}");
        assert_eq!(began.elapsed().as_secs(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_does_not_read_its_answer_is_let_go_after_a_minute() {
        let (mut stream, served) = connect();
        let began = Instant::now();

        stream.write_all(b"GET /api/v1/shards HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        timeout(FOR_EVER, served).await.expect("it ends").unwrap();

        assert_eq!(began.elapsed(), CONNECTION_TIME_MAX + GRACE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_keeps_asking_is_told_in_its_last_answer_that_the_connection_ends() {
        let (mut stream, served) = connect();
        let began = Instant::now();

        let asking = async {
            loop {
                stream.write_all(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
                let mut answer = [0; 1_024];
                let count = stream.read(&mut answer).await.unwrap();
                let answer = String::from_utf8_lossy(&answer[..count]);
                assert!(answer.starts_with("HTTP/1.1 "), "it was closed without a word");
                if answer.contains("connection: close\r\n") {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(700)).await;
            }
        };
        timeout(FOR_EVER, asking).await.expect("it ends");
        drop(stream);
        timeout(FOR_EVER, served).await.expect("it ends").unwrap();

        assert_eq!(began.elapsed().as_secs(), LAST_ANSWER_AFTER.as_secs());
    }
}
