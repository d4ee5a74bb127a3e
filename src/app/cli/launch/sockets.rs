//! Reads from Linux's `/proc` where a process's TCP connections lead. Other systems show none.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, SocketAddr},
};

/// The inodes of a process's sockets.
pub(super) fn sockets(pid: i32) -> impl Iterator<Item = u64> {
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().filter_map(|file| {
        let target = fs::read_link(file.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    })
}

/// The addresses that these sockets connect to.
pub(super) fn peers(sockets: &BTreeSet<u64>) -> Vec<SocketAddr> {
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|it| fs::read_to_string(it).unwrap_or_default());
    let rows = tables.iter().flat_map(|table| table.lines()).filter_map(connection);
    rows.filter(|(inode, _)| sockets.contains(inode)).map(|(_, peer)| peer).collect()
}

/// The inode and the peer in a row of `/proc/net/tcp`. An address is written as words in the machine's byte order.
fn connection(row: &str) -> Option<(u64, SocketAddr)> {
    let fields: Vec<_> = row.split_whitespace().collect();
    let (address, port) = fields.get(2)?.split_once(':')?;
    let word = |at: usize| u32::from_str_radix(address.get(8 * at..8 * at + 8)?, 16).ok();
    let bytes: Vec<_> = (0..4).map_while(word).flat_map(u32::to_ne_bytes).collect();
    let short = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let address = short.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    let peer = SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?);
    Some((fields.get(9)?.parse().ok()?, peer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_read_from_the_tables_of_both_families() {
        for address in ["010200C0", "0000000000000000FFFF0000010200C0"] {
            let row = format!("0: {address}:9C40 {address}:01BB 01 0:0 0:0 0 1000 0 77 1");

            assert_eq!(connection(&row), Some((77, "192.0.2.1:443".parse().unwrap())));
        }
        assert_eq!(connection("sl local_address rem_address st"), None);
    }
}
