//! The departure marker: a file that prevents the data directory of a node that has left its cluster from being used
//! again.
//!
//! The marker is needed because the entry that removed the node may never have reached it. Its own log may still list
//! it as a member.

use std::{
    fmt, fs,
    io::{self, ErrorKind},
    path::Path,
};

use serde::{Deserialize, Serialize};

use apolo_base::codec;
use apolo_base::data_dir;
use apolo_base::model::{ClusterId, NodeId, UnixMillis};

use super::sync;

/// The format of a departure marker. The directory can't be used until an operator empties it.
const VERSION: u8 = 1;

/// The format if the node may join again as a new one. Older versions of apolo read it like [`VERSION`].
const VERSION_RETURNS: u8 = 2;

/// Which node has left which cluster, and when.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct DepartureMarker {
    /// The cluster.
    pub cluster: Option<ClusterId>,
    /// The id of the node. It is never used again.
    pub node: Option<NodeId>,
    /// When it left.
    pub at: UnixMillis,
    /// Whether a new node of the same cluster may empty and use the directory without an operator's consent.
    #[serde(skip)]
    pub returns: bool,
}

impl fmt::Display for DepartureMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.node, self.cluster) {
            (Some(node), Some(cluster)) => write!(f, "node {node} left cluster {cluster}"),
            _ => f.write_str("its node left its cluster"),
        }
    }
}

/// Writes the departure marker, and returns once it is durable.
///
/// # Errors
///
/// The error of the file system.
pub fn write_departure(directory: &Path, departure: &DepartureMarker) -> io::Result<()> {
    sync::replace(&directory.join(data_dir::LEFT), &[&encode(departure)])
}

/// Notes that the node is about to leave, and returns once that is durable. The note has no effect while the node is
/// still a member.
///
/// # Errors
///
/// The error of the file system.
pub fn intend_departure(directory: &Path, departure: &DepartureMarker) -> io::Result<()> {
    sync::replace(&directory.join(data_dir::LEAVING), &[&encode(departure)])
}

/// Turns the note of [`intend_departure`] into a departure marker, because the node has now left.
///
/// # Errors
///
/// The error of the file system. This includes the case that there is no such note.
pub fn confirm_departure(directory: &Path) -> io::Result<()> {
    sync::rename(&directory.join(data_dir::LEAVING), &directory.join(data_dir::LEFT))?;
    sync::directory(directory)
}

/// Whether the node was about to leave this cluster when its process ended.
///
/// # Errors
///
/// The error of the file system.
pub fn meant_to_leave(directory: &Path, cluster: ClusterId, node: NodeId) -> io::Result<bool> {
    let meant = read(&directory.join(data_dir::LEAVING))?;
    Ok(meant.is_some_and(|marker| (marker.cluster, marker.node) == (Some(cluster), Some(node))))
}

/// Deletes the note of [`intend_departure`], because the node stays.
///
/// # Errors
///
/// The error of the file system.
pub fn withdraw_departure(directory: &Path) -> io::Result<()> {
    sync::remove(&directory.join(data_dir::LEAVING))
}

/// Whether the node of this directory has left its cluster. This does not open the directory.
#[must_use]
pub fn has_left(directory: &Path) -> bool {
    directory.join(data_dir::LEFT).exists()
}

/// Deletes the departure marker. The directory must be empty by now, and may be used again.
pub(super) fn take_back(directory: &Path) -> io::Result<()> {
    sync::remove(&directory.join(data_dir::LEFT))
}

/// Reads the departure marker. An unreadable one counts too: its existence shows that the node has left.
pub(super) fn load(directory: &Path) -> io::Result<Option<DepartureMarker>> {
    read(&directory.join(data_dir::LEFT))
}

fn read(path: &Path) -> io::Result<Option<DepartureMarker>> {
    let unreadable =
        || DepartureMarker { cluster: None, node: None, at: UnixMillis(0), returns: false };
    match fs::read(path) {
        Ok(bytes) => Ok(Some(decode(&bytes).unwrap_or_else(unreadable))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn encode(departure: &DepartureMarker) -> Vec<u8> {
    let version = if departure.returns { VERSION_RETURNS } else { VERSION };
    codec::encode(version, departure)
}

fn decode(bytes: &[u8]) -> Option<DepartureMarker> {
    let (version, body) = codec::split_version(VERSION_RETURNS, bytes).ok()?;
    let departure: DepartureMarker = codec::read(body).ok()?;
    Some(DepartureMarker { returns: version == VERSION_RETURNS, ..departure })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_departure_marker_reads_back_and_a_damaged_one_still_counts_as_a_departure() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Some(ClusterId(Uuid::from_u128(7)));
        let departure =
            DepartureMarker { cluster, node: Some(NodeId(300)), at: UnixMillis(9), returns: true };
        assert_eq!(load(directory.path()).unwrap(), None);

        assert!(!has_left(directory.path()));
        write_departure(directory.path(), &departure).unwrap();
        assert!(has_left(directory.path()));
        assert_eq!(load(directory.path()).unwrap(), Some(departure));

        fs::write(directory.path().join(data_dir::LEFT), [9]).unwrap();
        assert_eq!(load(directory.path()).unwrap().map(|found| found.node), Some(None));
    }

    #[test]
    fn an_intended_departure_counts_only_once_it_is_confirmed() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = ClusterId(Uuid::from_u128(7));
        let node = NodeId(300);
        let departure = DepartureMarker {
            cluster: Some(cluster),
            node: Some(node),
            at: UnixMillis(9),
            returns: true,
        };
        let means_to = |cluster, node| meant_to_leave(directory.path(), cluster, node).unwrap();
        intend_departure(directory.path(), &departure).unwrap();
        assert!(!has_left(directory.path()) && means_to(cluster, node));
        assert!(!means_to(cluster, NodeId(301)), "it was another one's intent");
        assert!(!means_to(ClusterId(Uuid::from_u128(8)), node));
        withdraw_departure(directory.path()).unwrap();
        assert!(!means_to(cluster, node) && confirm_departure(directory.path()).is_err());

        intend_departure(directory.path(), &departure).unwrap();
        confirm_departure(directory.path()).unwrap();

        assert_eq!(load(directory.path()).unwrap(), Some(departure));
        assert!(!means_to(cluster, node));
    }

    #[test]
    fn bytes_of_both_versions_stay_as_they_are() {
        let departure = DepartureMarker {
            cluster: None,
            node: Some(NodeId(300)),
            at: UnixMillis(9),
            returns: false,
        };

        assert_eq!(encode(&departure), [1, 0, 1, 0xac, 2, 9]);
        assert_eq!(encode(&DepartureMarker { returns: true, ..departure }), [2, 0, 1, 0xac, 2, 9]);
    }
}
