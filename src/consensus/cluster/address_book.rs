//! The addresses of the members, present and past.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use apolo_base::model::NodeId;

/// The most addresses that are kept for one node. The transport dials as many at once.
const ADDRESSES_MAX: usize = 4;

/// The addresses of each member, the most recent first. A wrong address does no harm, because TLS proves who answers
/// there.
#[derive(Debug, Default)]
pub(super) struct AddressBook {
    members: BTreeMap<NodeId, Vec<SocketAddr>>,
}

impl AddressBook {
    /// Keeps only these members, and forgets the addresses of all other nodes.
    pub(super) fn keep(&mut self, members: &BTreeSet<NodeId>) {
        self.members.retain(|node, _| members.contains(node));
        for node in members {
            self.members.entry(*node).or_default();
        }
    }

    /// Adds an address at which this node has reached the member.
    pub(super) fn met(&mut self, node: NodeId, address: SocketAddr) {
        if let Some(addresses) = self.members.get_mut(&node) {
            addresses.retain(|known| *known != address);
            addresses.insert(0, address);
            addresses.truncate(ADDRESSES_MAX);
        }
    }

    /// Adds an address that another member has reported. If there are too many, it replaces the oldest one.
    pub(super) fn told(&mut self, node: NodeId, address: SocketAddr) {
        if let Some(addresses) = self.members.get_mut(&node)
            && !addresses.contains(&address)
        {
            addresses.truncate(ADDRESSES_MAX - 1);
            addresses.push(address);
        }
    }

    pub(super) fn addresses(&self, node: NodeId) -> Vec<SocketAddr> {
        self.members.get(&node).cloned().unwrap_or_default()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = SocketAddr> {
        self.members.values().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    #[test]
    fn the_address_where_a_member_was_met_last_is_the_first() {
        let mut book = AddressBook::default();
        book.keep(&[NodeId(1)].into());

        for port in 1..=6 {
            book.met(NodeId(1), at(port));
        }
        book.met(NodeId(1), at(4));
        book.told(NodeId(1), at(9));
        book.told(NodeId(1), at(4));

        assert_eq!(book.addresses(NodeId(1)), [at(4), at(6), at(5), at(9)]);
    }

    #[test]
    fn addresses_of_nodes_that_are_not_members_are_not_kept() {
        let mut book = AddressBook::default();
        book.keep(&[NodeId(1), NodeId(2)].into());
        book.met(NodeId(1), at(1));

        book.keep(&[NodeId(2)].into());
        book.met(NodeId(1), at(1));
        book.told(NodeId(1), at(1));

        assert_eq!(book.addresses(NodeId(1)), []);
        assert_eq!(book.all().count(), 0);
    }
}
