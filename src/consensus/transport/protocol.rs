//! The protocols that streams carry, and which role may open which.

use std::fmt;

use super::{CertificateRole, limits};

/// The first byte of the stream that carries the hello. No protocol has this number.
pub(super) const HELLO: u8 = 0;

/// A stream's protocol, which is its first byte. New ones are added at the end, and numbers are never reused.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum Protocol {
    /// Raft's votes and log entries.
    Raft = 1,
    /// Lease renewals.
    Lease = 2,
    /// Identify permits.
    Permit = 3,
    /// Forming and joining a cluster.
    Join = 4,
    /// The bot's messages between nodes.
    Ipc = 5,
    /// Raft's snapshots.
    Snapshot = 6,
    /// Commands for the leader to propose.
    Propose = 7,
    /// Admin requests to the leader.
    AdminRequest = 8,
    /// Certificates for members without the CA's key.
    Sign = 9,
    /// Peer status: the state of a node's process and its shards, and commands for them.
    Neighbour = 10,
    /// Copies of guilds.
    Guilds = 11,
    /// The bot's messages between nodes, many on one stream.
    IpcShared = 12,
    /// Events for the bot's processes at other nodes, their acknowledgements, and their commands.
    Relay = 13,
    /// Guilds and members for the bot's processes at other nodes.
    RelayGuilds = 14,
    /// Permits for the bot's REST requests.
    Rest = 15,
    /// What the leader of a resharding asks about the shards.
    Reshard = 16,
    /// Raft's log entries, many requests on one stream.
    Appends = 17,
    /// The voters' promises, of which leases are made.
    Promise = 18,
    /// Reports of broken network paths.
    Paths = 19,
    /// A stream of the relay or a REST request, on its way around a broken path.
    Detour = 20,
    /// Messages between bot shards.
    BotIpc = 21,
    /// Messages between bot shards, many on one stream.
    BotIpcShared = 22,
    /// Queries about guilds.
    Lookup = 23,
    /// Queries about guilds, many on one stream.
    LookupShared = 24,
}

/// Streams of one class share a limit, and don't count towards that of another class.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Class {
    Control,
    Vital,
    Messages,
    Bulk,
    Relay,
}

impl Protocol {
    /// Every protocol, in the order of its number.
    pub const ALL: [Self; 24] = [
        Self::Raft,
        Self::Lease,
        Self::Permit,
        Self::Join,
        Self::Ipc,
        Self::Snapshot,
        Self::Propose,
        Self::AdminRequest,
        Self::Sign,
        Self::Neighbour,
        Self::Guilds,
        Self::IpcShared,
        Self::Relay,
        Self::RelayGuilds,
        Self::Rest,
        Self::Reshard,
        Self::Appends,
        Self::Promise,
        Self::Paths,
        Self::Detour,
        Self::BotIpc,
        Self::BotIpcShared,
        Self::Lookup,
        Self::LookupShared,
    ];

    /// The protocol's label in metrics and log lines.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::Lease => "lease",
            Self::Permit => "permit",
            Self::Join => "join",
            Self::Ipc => "ipc",
            Self::Snapshot => "snapshot",
            Self::Propose => "propose",
            Self::AdminRequest => "wish",
            Self::Sign => "sign",
            Self::Neighbour => "neighbour",
            Self::Guilds => "guilds",
            Self::IpcShared => "ipc_shared",
            Self::Relay => "relay",
            Self::RelayGuilds => "relay_guilds",
            Self::Rest => "rest",
            Self::Reshard => "reshard",
            Self::Appends => "appends",
            Self::Promise => "promise",
            Self::Paths => "paths",
            Self::Detour => "detour",
            Self::BotIpc => "bot_ipc",
            Self::BotIpcShared => "bot_ipc_shared",
            Self::Lookup => "lookup",
            Self::LookupShared => "lookup_shared",
        }
    }

    /// The largest frame, in bytes.
    #[must_use]
    pub const fn frame_max(self) -> usize {
        match self {
            Self::Snapshot => limits::SNAPSHOT_FRAME_MAX,
            Self::Sign => limits::SIGN_FRAME_MAX,
            Self::Raft
            | Self::Lease
            | Self::Permit
            | Self::Join
            | Self::Ipc
            | Self::Propose
            | Self::AdminRequest
            | Self::Neighbour
            | Self::Guilds
            | Self::IpcShared
            | Self::Relay
            | Self::RelayGuilds
            | Self::Rest
            | Self::Reshard
            | Self::Appends
            | Self::Promise
            | Self::Paths
            | Self::Detour
            | Self::BotIpc
            | Self::BotIpcShared
            | Self::Lookup
            | Self::LookupShared => limits::FRAME_MAX,
        }
    }

    /// Data of streams with a higher priority is sent first.
    pub(super) const fn priority(self) -> i32 {
        match self {
            Self::Raft | Self::Promise => 10,
            Self::Lease | Self::Permit | Self::Propose => 9,
            Self::Appends => 8,
            Self::Join
            | Self::AdminRequest
            | Self::Sign
            | Self::Rest
            | Self::Reshard
            | Self::Paths => 5,
            Self::Ipc
            | Self::IpcShared
            | Self::Relay
            | Self::Detour
            | Self::BotIpc
            | Self::BotIpcShared => 0,
            Self::Neighbour | Self::RelayGuilds | Self::Lookup | Self::LookupShared => -5,
            Self::Snapshot => -10,
            Self::Guilds => -15,
        }
    }

    pub(super) const fn class(self) -> Class {
        match self {
            Self::Raft
            | Self::Lease
            | Self::Permit
            | Self::Join
            | Self::Propose
            | Self::AdminRequest
            | Self::Sign
            | Self::Rest
            | Self::Reshard
            | Self::Paths => Class::Control,
            Self::Ipc
            | Self::IpcShared
            | Self::Detour
            | Self::BotIpc
            | Self::BotIpcShared
            | Self::Lookup
            | Self::LookupShared => Class::Messages,
            Self::Appends | Self::Promise => Class::Vital,
            Self::Snapshot | Self::Neighbour | Self::Guilds => Class::Bulk,
            Self::Relay | Self::RelayGuilds => Class::Relay,
        }
    }

    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| *protocol as u8 == byte)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether a peer in `role` may open a stream of `protocol`. Everything that is not listed is refused.
#[must_use]
pub const fn allowed(role: CertificateRole, protocol: Protocol) -> bool {
    matches!(
        (role, protocol),
        (
            CertificateRole::Server,
            Protocol::Raft
                | Protocol::Lease
                | Protocol::Permit
                | Protocol::Join
                | Protocol::Ipc
                | Protocol::Snapshot
                | Protocol::Propose
                | Protocol::AdminRequest
                | Protocol::Sign
                | Protocol::Neighbour
                | Protocol::Guilds
                | Protocol::IpcShared
                | Protocol::Relay
                | Protocol::RelayGuilds
                | Protocol::Rest
                | Protocol::Reshard
                | Protocol::Appends
                | Protocol::Promise
                | Protocol::Paths
                | Protocol::Detour
                | Protocol::BotIpc
                | Protocol::BotIpcShared
                | Protocol::Lookup
                | Protocol::LookupShared
        ) | (CertificateRole::Joiner, Protocol::Join)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The whole table, written out, so that each new role or protocol needs a decision here.
    const TABLE: [(CertificateRole, Protocol, bool); 48] = [
        (CertificateRole::Server, Protocol::Raft, true),
        (CertificateRole::Server, Protocol::Lease, true),
        (CertificateRole::Server, Protocol::Permit, true),
        (CertificateRole::Server, Protocol::Join, true),
        (CertificateRole::Server, Protocol::Ipc, true),
        (CertificateRole::Server, Protocol::Snapshot, true),
        (CertificateRole::Server, Protocol::Propose, true),
        (CertificateRole::Server, Protocol::AdminRequest, true),
        (CertificateRole::Server, Protocol::Sign, true),
        (CertificateRole::Server, Protocol::Neighbour, true),
        (CertificateRole::Server, Protocol::Guilds, true),
        (CertificateRole::Server, Protocol::IpcShared, true),
        (CertificateRole::Server, Protocol::Relay, true),
        (CertificateRole::Server, Protocol::RelayGuilds, true),
        (CertificateRole::Server, Protocol::Rest, true),
        (CertificateRole::Server, Protocol::Reshard, true),
        (CertificateRole::Server, Protocol::Appends, true),
        (CertificateRole::Server, Protocol::Promise, true),
        (CertificateRole::Server, Protocol::Paths, true),
        (CertificateRole::Server, Protocol::Detour, true),
        (CertificateRole::Server, Protocol::BotIpc, true),
        (CertificateRole::Server, Protocol::BotIpcShared, true),
        (CertificateRole::Server, Protocol::Lookup, true),
        (CertificateRole::Server, Protocol::LookupShared, true),
        (CertificateRole::Joiner, Protocol::Raft, false),
        (CertificateRole::Joiner, Protocol::Lease, false),
        (CertificateRole::Joiner, Protocol::Permit, false),
        (CertificateRole::Joiner, Protocol::Join, true),
        (CertificateRole::Joiner, Protocol::Ipc, false),
        (CertificateRole::Joiner, Protocol::Snapshot, false),
        (CertificateRole::Joiner, Protocol::Propose, false),
        (CertificateRole::Joiner, Protocol::AdminRequest, false),
        (CertificateRole::Joiner, Protocol::Sign, false),
        (CertificateRole::Joiner, Protocol::Neighbour, false),
        (CertificateRole::Joiner, Protocol::Guilds, false),
        (CertificateRole::Joiner, Protocol::IpcShared, false),
        (CertificateRole::Joiner, Protocol::Relay, false),
        (CertificateRole::Joiner, Protocol::RelayGuilds, false),
        (CertificateRole::Joiner, Protocol::Rest, false),
        (CertificateRole::Joiner, Protocol::Reshard, false),
        (CertificateRole::Joiner, Protocol::Appends, false),
        (CertificateRole::Joiner, Protocol::Promise, false),
        (CertificateRole::Joiner, Protocol::Paths, false),
        (CertificateRole::Joiner, Protocol::Detour, false),
        (CertificateRole::Joiner, Protocol::BotIpc, false),
        (CertificateRole::Joiner, Protocol::BotIpcShared, false),
        (CertificateRole::Joiner, Protocol::Lookup, false),
        (CertificateRole::Joiner, Protocol::LookupShared, false),
    ];

    #[test]
    fn a_role_may_open_exactly_what_the_table_says() {
        for role in CertificateRole::ALL {
            for protocol in Protocol::ALL {
                let row = TABLE.iter().find(|row| (row.0, row.1) == (role, protocol));

                assert_eq!(
                    Some(allowed(role, protocol)),
                    row.map(|row| row.2),
                    "{role:?} {protocol}"
                );
            }
        }
        assert_eq!(TABLE.len(), CertificateRole::ALL.len() * Protocol::ALL.len());
    }

    #[test]
    fn a_byte_is_one_protocol_or_none() {
        for byte in 0..=u8::MAX {
            let protocol = Protocol::from_byte(byte);
            assert_eq!(protocol.map(|protocol| protocol as u8), protocol.map(|_| byte));
        }
        assert_eq!(Protocol::from_byte(HELLO), None);
        let numbers = Protocol::ALL.map(|protocol| protocol as u8);
        assert_eq!(
            numbers,
            [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24]
        );
    }
}
