//! Says why a connection has failed. The texts have no URL, because a path may contain a token.

use std::{error::Error, io, iter::successors};

use rustls::CertificateError;

type AnyError = dyn Error + 'static;

/// hyper does not export these errors, so they are known by how their texts begin. The first match counts.
const BY_TEXT: [(&str, &str); 5] = [
    ("dns error", "the name does not resolve"),
    (
        "tunnel error: proxy authorization",
        "the proxy wants another user or password in HTTPS_PROXY",
    ),
    ("tunnel error: failed to create", "the proxy in HTTPS_PROXY can't be reached"),
    ("tunnel error", "the proxy in HTTPS_PROXY refused the tunnel"),
    ("connection closed before", CLOSED),
];

const CLOSED: &str = "the other side closed the connection";
const LATE: &str = "no answer in time";

/// The [`known_cause`], or else the text of the innermost error.
pub(crate) fn cause_of(error: &AnyError) -> String {
    let innermost = || chain(error).skip(1).last().map(ToString::to_string);
    known_cause(error).map(str::to_owned).or_else(innermost).unwrap_or_else(|| "unknown".to_owned())
}

/// The cause in an operator's words, if it is a usual one.
pub(crate) fn known_cause(error: &AnyError) -> Option<&'static str> {
    // TLS comes first, because it also says why a proxy with `https://` can't be reached.
    let tls = chain(error).find_map(|error| error.downcast_ref().map(of_tls));
    tls.or_else(|| {
        chain(error).find_map(|error| {
            if let Some(error) = error.downcast_ref::<reqwest::Error>() {
                return error.is_timeout().then_some(LATE);
            }
            if let Some(error) = error.downcast_ref() {
                return of_socket(error);
            }
            let text = error.to_string();
            BY_TEXT.iter().find(|(start, _)| text.starts_with(start)).map(|(_, cause)| *cause)
        })
    })
}

/// An error and its sources. The `source` of an I/O error would skip the error that it wraps.
fn chain(error: &AnyError) -> impl Iterator<Item = &AnyError> {
    successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &AnyError),
        None => error.source(),
    })
}

fn of_tls(error: &rustls::Error) -> &'static str {
    use CertificateError as Refused;
    match error {
        rustls::Error::InvalidCertificate(refused) => match refused {
            Refused::UnknownIssuer | Refused::BadSignature => {
                "its certificate has an unknown issuer, which SSL_CERT_FILE can add"
            }
            Refused::Expired | Refused::ExpiredContext { .. } => {
                "its certificate has expired, or this machine's clock is ahead"
            }
            Refused::NotValidYet | Refused::NotValidYetContext { .. } => {
                "its certificate is not valid yet, or this machine's clock is behind"
            }
            Refused::NotValidForName | Refused::NotValidForNameContext { .. } => {
                "its certificate is for another name"
            }
            _ => "its certificate is not valid for a server",
        },
        rustls::Error::InvalidMessage(_) => "it does not speak TLS",
        rustls::Error::AlertReceived(_) => "it refused the TLS handshake",
        _ => "the TLS handshake failed",
    }
}

fn of_socket(error: &io::Error) -> Option<&'static str> {
    use io::ErrorKind as Kind;
    Some(match error.kind() {
        Kind::ConnectionRefused => "the connection was refused",
        Kind::ConnectionReset | Kind::BrokenPipe => "the connection was reset",
        Kind::HostUnreachable | Kind::NetworkUnreachable => "there is no route to it",
        Kind::PermissionDenied => "this machine's firewall forbids it",
        Kind::UnexpectedEof => CLOSED,
        Kind::TimedOut => LATE,
        _ => return None,
    })
}
