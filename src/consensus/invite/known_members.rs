//! Remembers where an invited node has last met the other members.
//!
//! Its settings often name only the machine through which it has joined, and that one may be gone. A wrong address does
//! no harm, because TLS proves who answers there.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

use crate::cluster::Candidates;
use crate::raft::ClusterMembers;
use crate::transport::Transport;
use apolo_base::data_dir::{KNOWN_MEMBERS, PRIVATE_MODE, replace_file};
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;
use apolo_base::model::NodeId;

/// The first line of the file. Each further line has a member's id and address.
const VERSION: &str = "version 1";

/// The most addresses that are tried. Each silent one costs seconds, and any member that answers names the others.
const TRIED_MAX: usize = 32;

/// How often to look for changed addresses, and how often while a member has none yet.
const LOOK_EVERY: Duration = Duration::from_secs(30);
const LOOK_FOR_NEW_EVERY: Duration = Duration::from_secs(1);

/// The last address of each other member.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct KnownMembers(BTreeMap<NodeId, SocketAddr>);

impl KnownMembers {
    /// Reads them from a data directory. A missing or damaged file has none. This blocks.
    #[must_use]
    pub fn load(directory: &Path) -> Self {
        Self::parse(&fs::read_to_string(directory.join(KNOWN_MEMBERS)).unwrap_or_default())
    }

    /// The configured peers, and these members.
    #[must_use]
    pub fn and(&self, configured: &Candidates) -> Candidates {
        configured.clone().with_addresses(self.0.values().copied().take(TRIED_MAX))
    }

    /// Keeps the file in `directory` up to date, until Raft has ended.
    pub async fn keep(
        mut self,
        transport: Transport,
        mut members: watch::Receiver<ClusterMembers>,
        directory: PathBuf,
    ) {
        let mut saved = self.clone();
        let mut has_warned = false;
        loop {
            let mut others: BTreeSet<_> = members.borrow_and_update().all().collect();
            // A node that waits for its admission knows no membership, and forgets no address.
            if others.remove(&transport.identity().node) {
                let connected = transport.connected().into_iter();
                self.update(&others, connected.map(|peer| (peer.node, peer.address)));
            }
            if self != saved {
                let directory = directory.clone();
                let text = self.text();
                let saving = spawn_blocking(move || {
                    replace_file(&directory.join(KNOWN_MEMBERS), text.as_bytes(), PRIVATE_MODE)
                });
                match saving.await.expect("saving a file does not panic") {
                    Ok(()) => saved = self.clone(),
                    Err(error) if !has_warned => {
                        warn!(%error, "could not note the members' addresses in the data directory");
                        has_warned = true;
                    }
                    Err(_) => {}
                }
            }
            let knows_all = others.iter().all(|node| self.0.contains_key(node));
            let pause = if knows_all { LOOK_EVERY } else { LOOK_FOR_NEW_EVERY };
            if matches!(timeout(pause, members.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }

    /// A member that is down keeps its address, because machines are often switched off one after the other.
    fn update(
        &mut self,
        members: &BTreeSet<NodeId>,
        connected: impl IntoIterator<Item = (NodeId, SocketAddr)>,
    ) {
        self.0.extend(connected);
        self.0.retain(|node, _| members.contains(node));
    }

    fn parse(text: &str) -> Self {
        let mut lines = text.lines();
        if lines.next() != Some(VERSION) {
            return Self::default();
        }
        let member = |line: &str| {
            let (node, address) = line.split_once(' ')?;
            Some((NodeId(node.parse().ok()?), address.parse().ok()?))
        };
        Self(lines.filter_map(member).collect())
    }

    fn text(&self) -> String {
        let mut text = format!("{VERSION}\n");
        for (node, address) in &self.0 {
            let _ = writeln!(text, "{} {address}", node.0);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_down_keeps_its_address_and_a_removed_one_is_forgotten() {
        let mut known =
            KnownMembers::parse("version 1\n1 [fd00::1]:7400\n2 10.0.0.2:7400\n3 10.0.0.3:7400\n");
        let moved = (NodeId(2), "10.0.0.9:7400".parse().unwrap());

        known.update(&[NodeId(1), NodeId(2)].into(), [moved]);

        assert_eq!(known.text(), "version 1\n1 [fd00::1]:7400\n2 10.0.0.9:7400\n");
    }

    #[test]
    fn damaged_lines_and_later_versions_are_skipped() {
        for text in ["", "version 1\n1 10.0\nx 10.0.0.2:7400", "version 2\n1 10.0.0.1:7400"] {
            assert_eq!(KnownMembers::parse(text), KnownMembers::default());
        }
    }
}
