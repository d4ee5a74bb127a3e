//! All limits of the key-value data, with their reasons.

/// The longest value, in bytes. A log entry has room for one such value and its key, but not for two. The length of an
/// entry is limited so that it replicates within one heartbeat interval.
pub const VALUE_BYTES_MAX: usize = 64 * 1024;

/// The longest namespace, in bytes. It is a name for people.
pub const NAMESPACE_BYTES_MAX: usize = 64;

/// The longest key, in bytes. This is enough for a few ids and words, and little compared with a batch.
pub const KEY_BYTES_MAX: usize = 512;

/// The longest name of a leaderboard's member or of a lock's holder, in bytes. This is enough for an id, or for a
/// node's name and an id.
pub const NAME_BYTES_MAX: usize = 256;

/// The largest total size, in bytes, as counted by [`KvState::bytes`](super::KvState::bytes). All replicas keep the
/// data in memory, and a node that joins has to receive all of it. At 4 Mbit/s, that takes more than two minutes.
pub const TOTAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The fixed cost of a key, in bytes, for its places in the maps.
pub const ENTRY_BYTES: u64 = 192;

/// The fixed cost of a leaderboard's member, in bytes, for its places in both of the leaderboard's orders.
pub const MEMBER_BYTES: u64 = 160;

/// The most members of one leaderboard. To find a rank, all members above it are counted. A read that takes long also
/// keeps an old state in memory for that time.
pub const MEMBERS_MAX: usize = 65_536;

/// The longest TTL, in milliseconds: ten years. A key that must live longer needs no TTL.
pub const TTL_MS_MAX: u64 = 10 * 365 * 24 * 60 * 60 * 1_000;

/// The most operations in one batch. Each node has one batch in progress, and its outcomes are kept until the next one,
/// so those of 1,000 nodes must fit in memory. If a batch takes 5 ms, this allows 50,000 operations a second.
pub const BATCH_OPS_MAX: usize = 256;

/// The most bytes of the operations in one batch. An operation with the longest value fits. The entries behind a batch
/// don't wait longer than behind any other entry.
pub const BATCH_BYTES_MAX: usize = 96 * 1024;

/// The most keys that one batch removes because they have expired, so that applying it takes only milliseconds. The
/// others already read as absent, and the leader soon proposes another batch.
pub const EXPIRED_MAX: usize = 1_024;

/// The most changes that are stored for watches. They cover some seconds in a busy cluster. So a watch that keeps up
/// with its node, or a client that reconnects, misses none.
pub const HISTORY_MAX: usize = 8_192;

/// The most bytes of the stored changes. The state contains the same values once more.
pub const HISTORY_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The fixed cost of a stored change, in bytes.
pub(super) const CHANGE_BYTES: u64 = 96;
