//! Handshakes with a server that has TLS.

use std::{net::SocketAddr, sync::Arc};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use rustls::{ServerConfig, pki_types::CertificateDer};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_websockets::ServerBuilder;

use super::{roots::MachineRoots, *};

const NAME: &str = "gateway.test";
const VALID: [i32; 2] = [2000, 4000];

/// Serves one handshake, with a certificate for this name and these years.
async fn server(name: &str, years: [i32; 2]) -> (SocketAddr, CertificateDer<'static>) {
    apolo_base::crypto::install_provider();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    [params.not_before, params.not_after] = years.map(|year| date_time_ymd(year, 1, 1));
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().der().clone();
    let config = ServerConfig::builder_with_provider(apolo_base::crypto::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key.serialize_der().try_into().unwrap());
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let stream = acceptor.accept(listener.accept().await.ok()?.0).await.ok()?;
        ServerBuilder::new().accept(stream).await.ok()
    });
    (address, certificate)
}

async fn dial(addresses: &[SocketAddr], roots: Vec<CertificateDer<'static>>) -> Result<(), String> {
    let url = Url::parse(&format!("wss://{NAME}")).unwrap();
    let client = client_for(&url).no_proxy().resolve_to_addrs(NAME, addresses);
    upgrade(&upgrading(MachineRoots::new(roots, None).add_to(client)), &url).await.map(drop)
}

#[tokio::test]
async fn a_malformed_root_does_not_spoil_the_others() {
    let (address, root) = server(NAME, VALID).await;

    assert_eq!(dial(&[address], vec![vec![1, 2, 3].into(), root]).await, Ok(()));
}

#[tokio::test]
async fn a_refused_certificate_says_what_is_wrong_with_it() {
    for (name, years, is_trusted, cause) in [
        (NAME, VALID, false, "unknown issuer"),
        ("other.test", VALID, true, "for another name"),
        (NAME, [2000, 2001], true, "has expired"),
        (NAME, [3999, 4000], true, "not valid yet"),
    ] {
        let (address, root) = server(name, years).await;

        let roots = if is_trusted { vec![root] } else { Vec::new() };
        let error = dial(&[address], roots).await.unwrap_err();

        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn an_address_that_refuses_is_passed_over() {
    let (address, root) = server(NAME, VALID).await;
    // The port of an outgoing connection is taken, and nothing listens on it.
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let outgoing = TcpStream::connect(other.local_addr().unwrap()).await.unwrap();
    let dead = outgoing.local_addr().unwrap();

    assert_eq!(dial(&[dead], Vec::new()).await.unwrap_err(), "the connection was refused");
    assert_eq!(dial(&[dead, address], vec![root]).await, Ok(()));
}

#[tokio::test]
#[ignore = "waits for seconds, and needs Linux, where a full listener is silent"]
async fn a_silent_address_is_passed_over() {
    let (address, root) = server(NAME, VALID).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(address.ip(), 0)).unwrap();
    let full = socket.listen(0).unwrap();
    let silent = full.local_addr().unwrap();
    let _waiting = TcpStream::connect(silent).await.unwrap();

    assert_eq!(dial(&[silent], Vec::new()).await.unwrap_err(), "no answer in time");
    assert_eq!(dial(&[silent, address], vec![root]).await, Ok(()));
}
