//! The first stream of every connection: both nodes say who they are, and disconnect if they can't work together.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use apolo_base::model::{BootEpoch, ClusterId, Format, Formats, NodeId, Profile, UnixMillis};

use super::{CertificateIdentity, CertificateRole, CloseCode, limits::BUILD_MAX};

/// The oldest protocol that this version speaks.
pub const PROTOCOL_MIN: u16 = 1;
/// The newest protocol that this version speaks.
pub const PROTOCOL_MAX: u16 = 1;

pub(super) const MAGIC: [u8; 4] = *b"apol";

/// A node's position in the Raft log. The transport only carries these numbers. A leader that remembers a higher
/// position of a node can tell that the node's data directory was restored from an old copy.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct LogStanding {
    /// The term of the last vote.
    pub vote_term: u64,
    /// The node that the vote was for.
    pub vote_node: u64,
    /// The term of the last log entry.
    pub last_term: u64,
    /// The index of the last log entry.
    pub last_index: u64,
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum ConnectionPurpose {
    /// The connection between two members.
    Peer,
    /// A short connection to an address, to ask the node there something once.
    Meet,
}

/// The first message of both sides. Fields are added at the end; an older version ignores the ones it does not know.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeHello {
    magic: [u8; 4],
    protocol_min: u16,
    protocol_max: u16,
    cluster: ClusterId,
    node: NodeId,
    pub(super) boot: BootEpoch,
    pub(super) purpose: ConnectionPurpose,
    /// Numbers the connections between the two nodes, as counted by the dialling node: see [`super::peer`].
    pub(super) serial: u64,
    pub(super) standing: LogStanding,
    pub(super) build: String,
    /// A random number, drawn when the transport starts. It tells a data directory from an old copy of it, since both
    /// may start with the same boot epoch. Encoded after the fields above, like all that follow.
    #[serde(skip)]
    pub(super) process: u64,
    /// `None` if it is a profile of a newer version.
    #[serde(skip)]
    profile: Option<Profile>,
    /// The newest data format that the node can read, and (in `allows`) the newest that it lets the cluster write.
    #[serde(skip)]
    pub(super) reads: Format,
    #[serde(skip)]
    pub(super) allows: Format,
    /// The node's clock.
    #[serde(skip)]
    pub(super) clock: Option<UnixMillis>,
}

impl NodeHello {
    pub(super) fn new(
        own: &CertificateIdentity,
        boot: BootEpoch,
        purpose: ConnectionPurpose,
        serial: u64,
        standing: LogStanding,
        build: &str,
        process: u64,
    ) -> Self {
        Self {
            magic: MAGIC,
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            cluster: own.cluster,
            node: own.node,
            boot,
            purpose,
            serial,
            standing,
            build: build.chars().take(BUILD_MAX / 4).collect(),
            process,
            profile: Some(Profile::default()),
            reads: Format::MIN,
            allows: Format::MIN,
            clock: None,
        }
    }

    pub(super) const fn with_formats(mut self, formats: Formats) -> Self {
        self.reads = formats.reads;
        self.allows = formats.allows;
        self
    }

    pub(super) const fn with_profile(mut self, profile: Profile) -> Self {
        self.profile = Some(profile);
        self
    }

    pub(super) const fn with_clock(mut self, clock: UnixMillis) -> Self {
        self.clock = Some(clock);
        self
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let profile = self.profile.unwrap_or_default();
        postcard::to_stdvec(&(self, profile, self.process, self.reads, self.allows, self.clock))
            .unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Mismatch> {
        let not_apolo = || Mismatch::new(CloseCode::NotApolo, "the hello is malformed".to_owned());
        if !bytes.starts_with(&MAGIC) {
            return Err(not_apolo());
        }
        // The profile stays a number at first, because a newer version may have more of them.
        let ((hello, profile, process, reads, allows), rest) =
            postcard::take_from_bytes::<(Self, u8, u64, Format, Format)>(bytes)
                .map_err(|_| not_apolo())?;
        if reads < Format::MIN {
            let text = format!(
                "that node reads only data formats up to {reads}; update all nodes to apolo 0.7.0 first, or stop all \
                 nodes and start them with the new version"
            );
            return Err(Mismatch::new(CloseCode::NoCommonVersion, text));
        }
        let (clock, _newer) = postcard::take_from_bytes(rest).map_err(|_| not_apolo())?;
        let profile = postcard::from_bytes(&[profile]).ok();
        let hello = Self { process, profile, reads, allows, clock, ..hello };
        if hello.build.len() > BUILD_MAX { Err(not_apolo()) } else { Ok(hello) }
    }

    /// Leases are safe only between nodes that use the same timings.
    pub(super) fn check_profile(&self, own: Profile) -> Result<(), Mismatch> {
        if self.profile == Some(own) {
            return Ok(());
        }
        let theirs = self.profile.map_or("unknown to this apolo", Profile::as_str);
        let text = format!(
            "that node's --profile is {theirs}, and this one's is {own}; use the same on all nodes"
        );
        Err(Mismatch::new(CloseCode::NotAdmitted, text))
    }

    /// A node must be able to read the data format that the cluster writes.
    pub(super) fn check_format(&self, own: Formats) -> Result<(), Mismatch> {
        if self.reads >= own.writes {
            return Ok(());
        }
        let text = format!(
            "the cluster writes data format {}, but that node reads only formats up to {}; update apolo there",
            own.writes, self.reads
        );
        Err(Mismatch::new(CloseCode::NoCommonVersion, text))
    }

    /// Checks the peer's hello against its certificate and this node. Returns the protocol version to use.
    pub(super) fn check(
        &self,
        own: &CertificateIdentity,
        proven: &CertificateIdentity,
    ) -> Result<u16, Mismatch> {
        let version = self.protocol_max.min(PROTOCOL_MAX);
        if version < self.protocol_min.max(PROTOCOL_MIN) {
            let text = format!(
                "that node supports protocol versions {} to {}, and this one {PROTOCOL_MIN} to \
                 {PROTOCOL_MAX}; update the older one, one version at a time",
                self.protocol_min, self.protocol_max
            );
            return Err(Mismatch::new(CloseCode::NoCommonVersion, text));
        }
        if self.node != proven.node {
            let text = format!(
                "the hello names node {}, but the certificate names {}",
                self.node, proven.node
            );
            return Err(Mismatch::new(CloseCode::OtherNode, text));
        }
        if self.cluster != proven.cluster {
            let text = format!(
                "the hello names cluster {}, but the certificate names {}",
                self.cluster, proven.cluster
            );
            return Err(Mismatch::new(CloseCode::OtherCluster, text));
        }
        let members = own.role == CertificateRole::Server && proven.role == CertificateRole::Server;
        if members && own.cluster != proven.cluster {
            let text = format!(
                "that node belongs to cluster {}, and this one to {}",
                self.cluster, own.cluster
            );
            return Err(Mismatch::new(CloseCode::OtherCluster, text));
        }
        if self.node == own.node {
            let text =
                "a node has connected to itself, or two nodes have the same identity".to_owned();
            return Err(Mismatch::new(CloseCode::Myself, text));
        }
        if self.purpose == ConnectionPurpose::Peer && proven.role != CertificateRole::Server {
            let text = format!("the role {} can't be a peer", proven.role.as_str());
            return Err(Mismatch::new(CloseCode::NotAdmitted, text));
        }
        Ok(version)
    }
}

/// Why two nodes disconnect after their hellos.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Mismatch {
    pub(super) code: CloseCode,
    pub(super) reason: String,
}

impl Mismatch {
    pub(super) const fn new(code: CloseCode, reason: String) -> Self {
        Self { code, reason }
    }
}

/// What the rest of the node adds to the hello, and its checks of other nodes' hellos.
pub trait LocalHello: Send + Sync + 'static {
    /// This node's present position in the Raft log.
    fn standing(&self) -> LogStanding {
        LogStanding::default()
    }

    /// The data formats that this node can read, lets the cluster write, and that the cluster writes.
    fn formats(&self) -> Formats {
        Formats::allowing(Format::MAX)
    }

    /// Whether to accept `node`, given its position in the log: its data directory must not be older than it once was.
    /// `process` is a different number for each start.
    ///
    /// # Errors
    ///
    /// A sentence for the other node's operator. The connection is closed with it and [`CloseCode::OldCopy`].
    fn admit(&self, node: NodeId, process: u64, standing: LogStanding) -> Result<(), String> {
        let _ = (node, process, standing);
        Ok(())
    }

    /// Called when a peer has closed a connection with [`CloseCode::OldCopy`], with the reason that it gave.
    fn refused(&self, reason: &str) {
        let _ = reason;
    }
}

/// Has no position in the log, and accepts every node.
impl LocalHello for () {}

/// Has no position in the log yet, and reports these formats.
impl LocalHello for Formats {
    fn formats(&self) -> Formats {
        *self
    }
}

pub(super) type SharedLocal = Arc<dyn LocalHello>;

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    /// The encoded size of the clock.
    const CLOCK: usize = 3;

    /// The encoded size of the last fields: the profile, the process, the formats and the clock.
    const LATER: usize = 4 + CLOCK;

    fn own() -> CertificateIdentity {
        CertificateIdentity::server(ClusterId(Uuid::from_u128(7)), NodeId(1))
    }

    fn other() -> CertificateIdentity {
        CertificateIdentity::server(ClusterId(Uuid::from_u128(7)), NodeId(2))
    }

    fn hello(of: &CertificateIdentity) -> NodeHello {
        let standing = LogStanding { vote_term: 3, vote_node: 2, last_term: 2, last_index: 300 };
        NodeHello::new(of, BootEpoch(5), ConnectionPurpose::Peer, 9, standing, "apolo 0.1.0", 77)
            .with_clock(UnixMillis(300))
    }

    #[test]
    fn bytes_of_version_1_stay_readable() {
        let golden = concat!(
            "61706f6c",                           // magic
            "0101",                               // protocol range
            "1000000000000000000000000000000007", // cluster
            "0205",                               // node, boot
            "0009",                               // purpose, serial
            "030202ac02",                         // standing
            "0b61706f6c6f20302e312e30",           // build
            "00",                                 // profile
            "4d",                                 // process
            "0d0d",                               // the newest format that it reads, and allows
            "01ac02",                             // clock
        );
        let bytes = hello(&other()).encode();

        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden);
        assert_eq!(NodeHello::decode(&bytes), Ok(hello(&other())));
    }

    #[test]
    fn fields_of_a_newer_version_are_ignored() {
        let mut bytes = hello(&other()).encode();
        bytes.extend_from_slice(&[1, 2, 3]);

        assert_eq!(NodeHello::decode(&bytes), Ok(hello(&other())));
    }

    #[test]
    fn no_prefix_of_a_hello_is_a_hello() {
        let bytes = hello(&other()).encode();

        for end in 0..bytes.len() {
            assert_eq!(NodeHello::decode(&bytes[..end]).unwrap_err().code, CloseCode::NotApolo);
        }
        assert_eq!(NodeHello::decode(b"GET / HTTP/1.1").unwrap_err().code, CloseCode::NotApolo);
    }

    #[test]
    fn a_node_of_an_older_release_is_refused_with_both_ways_to_upgrade() {
        // The first release tells no clock.
        for (reads, missing) in [(Format(6), CLOCK), (Format(12), 0)] {
            let bytes = hello(&other()).with_formats(Formats { reads, ..().formats() }).encode();

            let parted = NodeHello::decode(&bytes[..bytes.len() - missing]).unwrap_err();

            assert_eq!(parted.code, CloseCode::NoCommonVersion);
            for words in [&format!("up to {reads}"), "0.7.0 first", "stop all nodes"] {
                assert!(parted.reason.contains(words), "{}", parted.reason);
            }
        }
    }

    #[test]
    fn a_node_of_the_release_before_is_refused_once_the_cluster_writes_the_newest_format() {
        let older = hello(&other());
        let newer = hello(&other()).with_formats(Formats::allowing(Format::MIN));
        let writing = |writes| Formats { writes, ..().formats() };

        // A node accepts every format that it can read, also one above the format that it allows.
        assert_eq!(newer.check_format(writing(Format::MAX)), Ok(()));
        assert_eq!(older.check_format(writing(Format::MIN)), Ok(()));
        let parted = older.check_format(writing(Format::MAX)).unwrap_err();
        assert_eq!(parted.code, CloseCode::NoCommonVersion);
        assert!(parted.reason.contains("format 14, but that node reads only formats up to 13"));
    }

    #[test]
    fn nodes_with_other_profiles_part_and_say_which() {
        let fast = hello(&other()).with_profile(Profile::Fast);
        let mut bytes = fast.encode();
        assert_eq!(NodeHello::decode(&bytes).unwrap().check_profile(Profile::Fast), Ok(()));

        let parted = fast.check_profile(Profile::Lan).unwrap_err();
        assert_eq!(parted.code, CloseCode::NotAdmitted);
        assert!(
            parted.reason.contains("--profile is fast, and this one's is lan"),
            "{}",
            parted.reason
        );
        let profile = bytes.len() - LATER;
        bytes[profile] = 99;
        let future = NodeHello::decode(&bytes).unwrap();
        assert!(future.check_profile(Profile::Lan).is_err());
    }

    #[test]
    fn a_hello_that_fits_yields_the_newest_common_version() {
        let mut newer = hello(&other());
        newer.protocol_max = 9;

        assert_eq!(hello(&other()).check(&own(), &other()), Ok(1));
        assert_eq!(newer.check(&own(), &other()), Ok(1));
    }

    #[test]
    fn each_mismatch_has_its_code() {
        let code = |hello: &NodeHello, proven: &CertificateIdentity| {
            hello.check(&own(), proven).unwrap_err().code
        };
        let elsewhere = CertificateIdentity::server(ClusterId(Uuid::from_u128(8)), NodeId(2));
        let mut future = hello(&other());
        future.protocol_min = 2;
        future.protocol_max = 3;

        assert_eq!(code(&future, &other()), CloseCode::NoCommonVersion);
        assert_eq!(code(&hello(&own()), &other()), CloseCode::OtherNode);
        assert_eq!(code(&hello(&elsewhere), &other()), CloseCode::OtherCluster);
        assert_eq!(code(&hello(&elsewhere), &elsewhere), CloseCode::OtherCluster);
        assert_eq!(code(&hello(&own()), &own()), CloseCode::Myself);
        let joiner = CertificateIdentity::joiner(NodeId(3));
        assert_eq!(code(&hello(&joiner), &joiner), CloseCode::NotAdmitted);
    }
}
