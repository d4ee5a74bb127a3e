//! Binds the node's TCP ports, and explains what to do if a port is in use.

use std::{io, net::SocketAddr};

use thiserror::Error;
use tokio::net::TcpListener;

use apolo_base::model::without_ipv6;

/// The purpose of a port.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Port {
    /// Probes, metrics and the API.
    Http,
    /// Consumers.
    Bot,
    /// The cluster's gateway, where bots connect instead of to Discord.
    Gateway,
}

impl Port {
    const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Http => ("HTTP", "--http-addr or APOLO_HTTP_ADDR"),
            Self::Bot => ("bots", "--bot-addr or APOLO_BOT_ADDR"),
            Self::Gateway => ("the cluster's gateway", "--gateway-addr or APOLO_GATEWAY_ADDR"),
        }
    }
}

/// A port that could not be bound.
#[derive(Debug, Error)]
#[error("can't listen on {addr} for {}: {reason}", port.names().0)]
pub struct BindError {
    /// The purpose of the port.
    pub port: Port,
    /// The address that was asked for.
    pub addr: SocketAddr,
    /// The system's error.
    pub reason: io::Error,
}

impl BindError {
    /// How to fix the problem, as a sentence.
    #[must_use]
    pub fn advice(&self) -> String {
        let (_, setting) = self.port.names();
        match self.reason.kind() {
            io::ErrorKind::AddrInUse => {
                format!(
                    "Another process uses the port. Stop it, or choose another port with {setting}."
                )
            }
            io::ErrorKind::AddrNotAvailable => {
                format!("No interface of this machine has this address. Correct {setting}.")
            }
            io::ErrorKind::PermissionDenied => format!(
                "This user may not use ports below 1024. Choose another port with {setting}."
            ),
            _ => format!("Check {setting}."),
        }
    }
}

/// How many of the next ports are tried before the system chooses one. A port near the usual one is easier to remember.
const FALLBACK_PORTS: u16 = 10;

/// Listens on `addr`. With `[::]`, it also accepts IPv4, and if the system has no IPv6, it accepts only IPv4.
///
/// # Errors
///
/// [`BindError`], whose advice names the setting.
pub async fn bind(port: Port, addr: SocketAddr) -> Result<TcpListener, BindError> {
    let refused = |reason| BindError { port, addr, reason };
    match TcpListener::bind(addr).await {
        Err(reason) => match without_ipv6(addr, &reason) {
            Some(addr) => TcpListener::bind(addr).await.map_err(refused),
            None => Err(refused(reason)),
        },
        Ok(listener) => Ok(listener),
    }
}

/// Listens on `addr`. If the port is in use, one of the next ports is used instead, or any free one.
///
/// # Errors
///
/// [`BindError`] if the address itself can't be used.
pub async fn bind_free(port: Port, addr: SocketAddr) -> Result<TcpListener, BindError> {
    let next = (1..=FALLBACK_PORTS).filter_map(|step| addr.port().checked_add(step));
    let mut last = bind(port, addr).await;
    for number in next.chain([0]) {
        match last {
            Err(error) if error.reason.kind() == io::ErrorKind::AddrInUse => {
                last = bind(port, SocketAddr::new(addr.ip(), number)).await;
            }
            settled => return settled,
        }
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_taken_port_is_an_error_that_names_the_flag() {
        let taken = bind(Port::Http, SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
        let addr = taken.local_addr().unwrap();

        let error = bind(Port::Bot, addr).await.unwrap_err();

        assert!(error.to_string().contains(&addr.to_string()), "{error}");
        assert!(error.advice().contains("--bot-addr"));
    }

    #[tokio::test]
    async fn a_free_port_is_found_beside_a_taken_one() {
        let taken = bind(Port::Http, SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
        let addr = taken.local_addr().unwrap();

        let found = bind_free(Port::Http, addr).await.unwrap().local_addr().unwrap();

        assert_eq!(found.ip(), addr.ip());
        assert_ne!(found.port(), addr.port());
    }

    #[tokio::test]
    async fn an_address_of_another_machine_is_refused_at_once() {
        let error = bind_free(Port::Http, SocketAddr::from(([192, 0, 2, 1], 1))).await.unwrap_err();

        assert!(error.advice().contains("No interface"), "{error}");
    }
}
