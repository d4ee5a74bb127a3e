//! The rows of the table.

use std::{fmt, time::Duration};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// What goes wrong. The entry node is a follower, and "the follower" is the other one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize, ValueEnum)]
pub enum Trouble {
    /// The follower's disk stalls.
    FollowerDisk,
    /// The leader's disk stalls.
    LeaderDisk,
    /// All disks stall.
    AllDisks,
    /// A new cluster starts on disks whose syncs take 500 ms.
    SlowSyncsForm,
    /// Syncs take 200 ms, and the leader is killed.
    SlowSyncsKill,
    /// Round trips between nodes take 80 ms.
    #[value(name = "round-trip-80")]
    RoundTrip80,
    /// Round trips between nodes take 150 ms.
    #[value(name = "round-trip-150")]
    RoundTrip150,
    /// Round trips between nodes take 200 ms, and each direction loses 10 % of its packets.
    Lossy,
    /// The link between the entry node and the follower is down.
    FollowerLink,
    /// The link between the entry node and the leader is down.
    LeaderLink,
    /// The entry node cannot reach Discord.
    EntryDiscord,
    /// The follower cannot reach Discord.
    FollowerDiscord,
    /// The entry node loses its peers.
    EntryAlone,
    /// The entry node pauses for 3 s, and so does the direct bot.
    EntryPause,
    /// No node reaches another, for longer than a session lives.
    NoQuorum,
    /// Discord refuses connections.
    DiscordRefuses,
    /// A single node's disk is full.
    DiskFull,
    /// Three nodes with 6 shards get SIGTERM 100 ms apart, and start again.
    RestartAll,
    /// A rolling upgrade from an older binary.
    Upgrade,
    /// A new process of the bot replaces the old one.
    Deploy,
    /// `kill -9` of the follower, on a quiet machine.
    KillFollower,
    /// `kill -9` of the leader, on a quiet machine.
    KillLeader,
    /// Other work competes for the processors and the disk.
    Busy,
}

impl Trouble {
    /// How long the trouble lasts, or how long the trial watches after a sudden one. `seconds` replaces the length of a
    /// lasting trouble.
    #[must_use]
    pub fn lasts(self, seconds: Option<u64>) -> Duration {
        Duration::from_secs(match self {
            Self::EntryPause | Self::Deploy | Self::KillFollower | Self::KillLeader => 3,
            Self::SlowSyncsForm | Self::SlowSyncsKill | Self::RestartAll => 15,
            // After each node.
            Self::Upgrade => 3,
            Self::DiscordRefuses | Self::Busy => seconds.unwrap_or(60),
            _ => seconds.unwrap_or(30),
        })
    }

    /// Whether it needs a quiet machine, or would disturb other trials.
    #[must_use]
    pub const fn runs_alone(self) -> bool {
        matches!(self, Self::KillFollower | Self::KillLeader | Self::Busy)
    }

    pub(super) const fn needs_volumes(self) -> bool {
        matches!(
            self,
            Self::FollowerDisk
                | Self::LeaderDisk
                | Self::AllDisks
                | Self::SlowSyncsForm
                | Self::SlowSyncsKill
                | Self::DiskFull
        )
    }

    pub(super) const fn nodes(self) -> usize {
        if matches!(self, Self::DiskFull) { 1 } else { 3 }
    }

    pub(super) const fn shards(self) -> u32 {
        if matches!(self, Self::RestartAll) { 6 } else { 3 }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("no row is hidden").get_name())
    }
}
