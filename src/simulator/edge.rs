//! The name and the TLS that clients see. Like Discord's edge, it ends TLS and passes the bytes on.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
use tokio::{
    io::copy_bidirectional,
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

/// The first byte of a TLS handshake. No HTTP request begins with it.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;

/// How long a client may take for the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How clients reach the simulator. By default they use its IP address, without TLS.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct EdgeOptions {
    /// The host name in its URLs and its certificate. It must resolve to the simulator's address.
    pub name: Option<String>,
    /// Whether its URLs are `https://` and `wss://`. The port still answers plain HTTP too.
    pub tls: bool,
}

#[derive(Debug)]
pub(super) struct Edge {
    pub addr: SocketAddr,
    /// Host and port.
    authority: String,
    /// With the certificate as PEM.
    tls: Option<(Arc<ServerConfig>, String)>,
}

impl Edge {
    pub(super) fn new(options: EdgeOptions, addr: SocketAddr) -> io::Result<Self> {
        let (authority, host) = match options.name {
            Some(name) => (format!("{name}:{}", addr.port()), name),
            None => (addr.to_string(), addr.ip().to_string()),
        };
        let tls = if options.tls { Some(self_signed(host)?) } else { None };
        Ok(Self { addr, authority, tls })
    }

    /// The URL without a path. `scheme` is `http` or `ws`.
    pub(super) fn origin(&self, scheme: &str) -> String {
        format!("{scheme}{}://{}", if self.tls.is_some() { "s" } else { "" }, self.authority)
    }

    /// Whether a `Host` header names this machine. Any other name could belong to a site that points it here.
    pub(super) fn is_own_host(&self, host: &str) -> bool {
        let url = url::Url::parse(&format!("http://{host}"));
        host == self.authority
            || url.is_ok_and(|url| matches!(url.domain(), None | Some("localhost")))
    }

    pub(super) fn certificate(&self) -> Option<&str> {
        self.tls.as_ref().map(|(_, pem)| &**pem)
    }

    /// Serves a TLS connection through a plain one to the same port, on which the faults act.
    pub(super) async fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let Some((config, _)) = &self.tls else { return Ok(()) };
        // The rules about addresses should see the client's, which only loopback allows.
        let from = stream.peer_addr()?.ip();
        let socket = if self.addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if from.is_loopback() && from.is_ipv4() && self.addr.is_ipv4() {
            socket.bind((from, 0).into())?;
        }
        let accepted = TlsAcceptor::from(config.clone()).accept(stream);
        let mut outer = timeout(HANDSHAKE_TIMEOUT, accepted).await??;
        let mut inner = socket.connect(self.addr).await?;
        inner.set_nodelay(true)?;
        if copy_bidirectional(&mut outer, &mut inner).await.is_err() {
            // A reset stays a reset.
            outer.get_ref().0.set_zero_linger()?;
        }
        Ok(())
    }
}

fn self_signed(host: String) -> io::Result<(Arc<ServerConfig>, String)> {
    let made = rcgen::generate_simple_self_signed([host]).map_err(io::Error::other)?;
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(apolo_base::crypto::provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into())
        .map_err(io::Error::other)?;
    Ok((Arc::new(config), made.cert.pem()))
}
