//! Addresses on sockets that support both IPv4 and IPv6.

use std::{io, net::SocketAddr};

use rustix::io::Errno;

/// Converts a mapped IPv4 address to a plain one. A socket on `[::]` shows IPv4 peers as `::ffff:10.0.0.7`, and a
/// socket on `0.0.0.0` can't send to that.
#[must_use]
pub const fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The address to listen on instead of `[::]` if the system has no IPv6: `0.0.0.0`. `None` if this was not the reason
/// for the error, or if the address is not `[::]`.
#[must_use]
pub fn without_ipv6(address: SocketAddr, refusal: &io::Error) -> Option<SocketAddr> {
    let has_none = [Errno::AFNOSUPPORT, Errno::ADDRNOTAVAIL]
        .iter()
        .any(|errno| refusal.raw_os_error() == Some(errno.raw_os_error()));
    let is_any = address.is_ipv6() && address.ip().is_unspecified();
    (is_any && has_none).then(|| SocketAddr::from(([0, 0, 0, 0], address.port())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listens(address: &str, refusal: Errno) -> Option<String> {
        let refusal = io::Error::from_raw_os_error(refusal.raw_os_error());
        without_ipv6(address.parse().unwrap(), &refusal).map(|address| address.to_string())
    }

    #[test]
    fn without_ipv6_every_address_is_every_ipv4_address() {
        assert_eq!(listens("[::]:3000", Errno::AFNOSUPPORT).as_deref(), Some("0.0.0.0:3000"));
        assert_eq!(listens("[::]:3000", Errno::ADDRNOTAVAIL).as_deref(), Some("0.0.0.0:3000"));
    }

    #[test]
    fn a_taken_port_and_an_address_of_its_own_stay_errors() {
        assert_eq!(listens("[::]:3000", Errno::ADDRINUSE), None);
        assert_eq!(listens("[2001:db8::7]:3000", Errno::AFNOSUPPORT), None);
        assert_eq!(listens("0.0.0.0:3000", Errno::ADDRNOTAVAIL), None);
    }

    #[test]
    fn a_peer_with_an_ipv4_address_has_that_on_every_socket() {
        let mapped = "[::ffff:10.0.0.7]:7400".parse().unwrap();

        assert_eq!(canonical(mapped), "10.0.0.7:7400".parse().unwrap());
        assert_eq!(canonical("[::1]:1".parse().unwrap()), "[::1]:1".parse().unwrap());
    }
}
