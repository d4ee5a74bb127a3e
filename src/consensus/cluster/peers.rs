//! Parses the configured peers: `host[:port]` and `dns:NAME`.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use thiserror::Error;

/// The port on which nodes listen by default.
pub const PORT: u16 = 7400;

/// The longest name, in bytes, and the longest of its parts (RFC 1035, 2.3.4).
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A peer's address, or its name, which is resolved for every search.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct PeerAddress {
    pub(super) host: Host,
    pub(super) port: u16,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Host {
    Address(IpAddr),
    Name(String),
}

/// A name that leads to all nodes.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Discover {
    /// All addresses of a name.
    Addresses {
        /// The name.
        name: String,
        /// The port on which the nodes listen.
        port: u16,
    },
    /// All targets of an SRV record, which contains their ports (RFC 2782).
    Service {
        /// The name, which begins with an underscore.
        name: String,
    },
}

/// Why a text is not a valid peer.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum PeerError {
    /// It is empty.
    #[error(
        "a peer is HOST or HOST:PORT, such as node-1 or 10.0.0.7:{PORT}, but this one is empty"
    )]
    Empty,
    /// It is a URL.
    #[error("{text:?} begins with {scheme}://; a peer is only HOST or HOST:PORT")]
    Scheme {
        /// The whole text.
        text: String,
        /// The URL's scheme.
        scheme: String,
    },
    /// The port is not valid.
    #[error("{port:?} in {text:?} is not a port: a port is a number from 1 to 65535")]
    Port {
        /// The whole text.
        text: String,
        /// The invalid part.
        port: String,
    },
    /// The IPv6 address is not valid.
    #[error(
        "{address:?} in {text:?} is not an IPv6 address; with a port, write [2001:db8::7]:{PORT}"
    )]
    Address6 {
        /// The whole text.
        text: String,
        /// The invalid part.
        address: String,
    },
    /// The name ends like an IPv4 address, but is not one.
    #[error("{name:?} is not an IPv4 address: it has four numbers from 0 to 255, as in 10.0.0.7")]
    Address4 {
        /// The invalid part.
        name: String,
    },
    /// The address is the wildcard address, at which no node can be reached.
    #[error(
        "{address} stands for all addresses of a machine; use the one at which other nodes reach the peer"
    )]
    Unspecified {
        /// The address.
        address: IpAddr,
    },
    /// The name is not a valid host name.
    #[error(
        "{name:?} is not a host name: it has letters, digits, hyphens and dots, and at most 63 characters between two dots"
    )]
    Name {
        /// The invalid part.
        name: String,
    },
    /// The kind of discovery is not known.
    #[error(
        "{text:?} is not a way to find peers; write dns:NAME, dns:NAME:PORT or dns:_SERVICE._udp.NAME"
    )]
    Way {
        /// The whole text.
        text: String,
    },
    /// A service name was given with a port, but its SRV record contains the ports.
    #[error("the service {name} has its own ports; leave out the port {port}")]
    ServicePort {
        /// The service.
        name: String,
        /// The port.
        port: u16,
    },
}

impl FromStr for PeerAddress {
    type Err = PeerError;

    fn from_str(text: &str) -> Result<Self, PeerError> {
        if text.is_empty() {
            return Err(PeerError::Empty);
        }
        if let Some((scheme, _)) = text.split_once("://") {
            return Err(PeerError::Scheme { text: text.to_owned(), scheme: scheme.to_owned() });
        }
        let (host, port) = split(text)?;
        let port = port.map_or(Ok(PORT), |port| number(text, port))?;
        Ok(Self { host, port })
    }
}

/// Splits a text into the host and the digits of the port. Without brackets, a text with more than one colon is an IPv6
/// address without a port.
fn split(text: &str) -> Result<(Host, Option<&str>), PeerError> {
    let wrong =
        |address: &str| PeerError::Address6 { text: text.to_owned(), address: address.to_owned() };
    let six = |address: &str| address.parse::<Ipv6Addr>().map_err(|_| wrong(address));
    if let Some(rest) = text.strip_prefix('[') {
        let (address, rest) = rest.split_once(']').ok_or_else(|| wrong(rest))?;
        let host = specified(six(address)?.into())?;
        return match (rest.strip_prefix(':'), rest) {
            (Some(port), _) => Ok((host, Some(port))),
            (None, "") => Ok((host, None)),
            (None, _) => Err(wrong(text)),
        };
    }
    match text.split_once(':') {
        Some((_, rest)) if rest.contains(':') => Ok((specified(six(text)?.into())?, None)),
        Some((host, port)) => Ok((four_or_name(host)?, Some(port))),
        None => Ok((four_or_name(text)?, None)),
    }
}

fn four_or_name(host: &str) -> Result<Host, PeerError> {
    if let Ok(address) = host.parse::<Ipv4Addr>() {
        return specified(address.into());
    }
    let last = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    if !last.is_empty() && last.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(PeerError::Address4 { name: host.to_owned() });
    }
    checked(host).map(Host::Name)
}

fn specified(address: IpAddr) -> Result<Host, PeerError> {
    if address.is_unspecified() {
        return Err(PeerError::Unspecified { address });
    }
    Ok(Host::Address(address))
}

fn checked(name: &str) -> Result<String, PeerError> {
    let labels = name.strip_suffix('.').unwrap_or(name);
    let is_sound = |label: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && label.len() <= LABEL_BYTES_MAX && label.bytes().all(allowed)
    };
    if labels.len() > NAME_BYTES_MAX || !labels.split('.').all(is_sound) {
        return Err(PeerError::Name { name: name.to_owned() });
    }
    Ok(name.to_owned())
}

fn number(text: &str, port: &str) -> Result<u16, PeerError> {
    let digits = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let wrong = || PeerError::Port { text: text.to_owned(), port: port.to_owned() };
    let number = port.parse().ok().filter(|number| digits && *number != 0);
    number.ok_or_else(wrong)
}

impl FromStr for Discover {
    type Err = PeerError;

    fn from_str(text: &str) -> Result<Self, PeerError> {
        let unknown = || PeerError::Way { text: text.to_owned() };
        let rest = text.strip_prefix("dns:").filter(|rest| !rest.is_empty()).ok_or_else(unknown)?;
        let (name, port) = match rest.split_once(':') {
            Some((name, port)) => (name, Some(number(text, port)?)),
            None => (rest, None),
        };
        let name = checked(name)?;
        if name.parse::<IpAddr>().is_ok() {
            return Err(unknown());
        }
        match port {
            Some(port) if name.starts_with('_') => Err(PeerError::ServicePort { name, port }),
            None if name.starts_with('_') => Ok(Self::Service { name }),
            port => Ok(Self::Addresses { name, port: port.unwrap_or(PORT) }),
        }
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = self.port;
        match &self.host {
            Host::Address(IpAddr::V6(address)) => write!(f, "[{address}]:{port}"),
            Host::Address(IpAddr::V4(address)) => write!(f, "{address}:{port}"),
            Host::Name(name) => write!(f, "{name}:{port}"),
        }
    }
}

impl fmt::Display for Discover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Addresses { name, port } => write!(f, "dns:{name}:{port}"),
            Self::Service { name } => write!(f, "dns:{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(text: &str) -> Result<String, PeerError> {
        text.parse().map(|peer: PeerAddress| peer.to_string())
    }

    #[test]
    fn a_peer_is_a_host_with_or_without_a_port() {
        for (written, means) in [
            ("node-1", "node-1:7400"),
            ("node-1:7401", "node-1:7401"),
            ("apolo-0.apolo.bots.svc.cluster.local.", "apolo-0.apolo.bots.svc.cluster.local.:7400"),
            ("my_host", "my_host:7400"),
            ("10.0.0.7", "10.0.0.7:7400"),
            ("10.0.0.7:1", "10.0.0.7:1"),
            ("::1", "[::1]:7400"),
            ("::1:7401", "[::1:7401]:7400"),
            ("[::1]", "[::1]:7400"),
            ("[::1]:7401", "[::1]:7401"),
            ("2001:db8::7", "[2001:db8::7]:7400"),
        ] {
            assert_eq!(peer(written).as_deref(), Ok(means), "{written}");
        }
    }

    #[test]
    fn the_error_for_an_invalid_peer_address_describes_a_valid_one() {
        for (written, says) in [
            ("", "such as node-1 or 10.0.0.7:7400"),
            ("quic://node-1", "begins with quic://"),
            ("node-1:", "a port is a number from 1 to 65535"),
            ("node-1:0", "a port is a number from 1 to 65535"),
            ("node-1:65536", "a port is a number from 1 to 65535"),
            ("node-1:+80", "a port is a number from 1 to 65535"),
            ("[::1]7401", "[2001:db8::7]:7400"),
            ("[::1", "[2001:db8::7]:7400"),
            ("[10.0.0.7]:7400", "[2001:db8::7]:7400"),
            ("a:b:c", "[2001:db8::7]:7400"),
            ("10.0.0.300", "four numbers from 0 to 255"),
            ("10.0.7:7400", "four numbers from 0 to 255"),
            ("0.0.0.0", "all addresses of a machine"),
            ("[::]:7400", "all addresses of a machine"),
            ("node 1", "letters, digits, hyphens and dots"),
            ("node..1x", "letters, digits, hyphens and dots"),
            (":7400", "letters, digits, hyphens and dots"),
            ("/run/apolo", "letters, digits, hyphens and dots"),
        ] {
            let error = peer(written).unwrap_err().to_string();
            assert!(error.contains(says), "{written}: {error}");
        }
        assert!(peer(&"a".repeat(64)).is_err());
        assert!(peer(&["a"; 127].join(".")).is_ok());
        assert!(peer(&["a"; 128].join(".")).is_err());
    }

    #[test]
    fn a_name_that_begins_with_an_underscore_is_a_service() {
        let read = |text: &str| text.parse::<Discover>();
        let addresses = |port| Discover::Addresses { name: "apolo.bots".to_owned(), port };
        let service = Discover::Service { name: "_apolo._udp.bots".to_owned() };

        assert_eq!(read("dns:apolo.bots"), Ok(addresses(7400)));
        assert_eq!(read("dns:apolo.bots:7411"), Ok(addresses(7411)));
        assert_eq!(read("dns:_apolo._udp.bots"), Ok(service));
        assert!(read("dns:_apolo._udp.bots:7400").unwrap_err().to_string().contains("leave out"));
        for wrong in ["", "dns:", "apolo.bots", "k8s:apolo", "dns:10.0.0.7", "DNS:x"] {
            assert!(read(wrong).unwrap_err().to_string().contains("dns:NAME"), "{wrong}");
        }
    }
}
