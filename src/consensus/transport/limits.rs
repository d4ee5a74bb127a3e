//! All bounds of the transport, with their reasons.

use std::time::Duration;

/// A connection ends after this long without a packet, which is how a killed peer is noticed. A process that pauses for
/// up to half of this time keeps its connections.
pub const IDLE: Duration = Duration::from_millis(1500);

/// How often a packet is sent on a quiet connection. That makes four within [`IDLE`], so three lost packets do no harm.
pub const KEEP_ALIVE: Duration = Duration::from_millis(300);

/// The round-trip time that QUIC assumes before it has measured one. With the default of 333 ms, a lost handshake
/// packet costs a second. Between nodes of one cluster, 10 ms is already long.
pub(super) const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(10);

/// How long one attempt to connect may take. A handshake takes 1.5 ms, so a peer that has not answered by then is
/// probably dead, or has a new address, which the next attempt looks up.
pub const CONNECT: Duration = Duration::from_millis(300);

/// Every second attempt may take this many times as long, for a far peer whose packets get lost.
pub(super) const CONNECT_PATIENT_FACTOR: u32 = 3;

/// The first wait after a failed attempt.
pub const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest wait between attempts, so that a peer that comes back is found within a second.
pub const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The age at which a connection is replaced, so that the handshake with its full check of the certificate is repeated.
pub const AGE_MAX: Duration = Duration::from_hours(12);

/// When many connections have to be replaced for the same reason (a renewed certificate, their age), the replacements
/// are spread over this time.
pub const REFRESH_SPREAD: Duration = Duration::from_secs(2);

/// The time from the first packet to the end of the hello.
pub const HANDSHAKE: Duration = Duration::from_secs(5);

/// How long to wait for the reason when a peer has refused a connection. The refusal and the reason are sent together;
/// this leaves time to send a lost packet again.
pub(super) const REASON: Duration = Duration::from_millis(250);

/// How long a replaced connection must have had no streams before it is closed. Streams that the peer opened before it
/// learnt of the replacement still arrive.
pub const RETIRE_QUIET: Duration = Duration::from_secs(1);

/// A replaced connection is closed after this time, even if streams are still open on it.
pub const RETIRE_MAX: Duration = Duration::from_secs(60);

/// A connection that ended sooner than this counts as a failed attempt. Without this, a peer that accepts connections
/// and closes them would be dialled in a tight loop.
pub(super) const SETTLED: Duration = Duration::from_secs(1);

/// How often a live connection's certificate is checked. The connection is closed within a second of its expiry.
pub(super) const VALIDITY_CHECK: Duration = Duration::from_millis(250);

/// A stream whose first byte, which names its protocol, has not arrived by then is refused.
pub const FIRST_BYTE: Duration = Duration::from_secs(5);

/// The time from a frame's first byte to its last.
pub const FRAME: Duration = Duration::from_secs(5);

/// How long a handler made with `answer` waits for the request, and how long sending the answer may take.
pub(super) const ANSWER_IO: Duration = Duration::from_secs(10);

/// The largest frame, in bytes, unless a protocol has its own limit.
pub const FRAME_MAX: usize = 1024 * 1024;

/// The largest frame of a snapshot. Small frames let the data of other streams through between them.
pub const SNAPSHOT_FRAME_MAX: usize = 256 * 1024;

/// The largest frame about certificates: a signing request, or a certificate with a few CA certificates.
pub const SIGN_FRAME_MAX: usize = 64 * 1024;

/// The largest hello.
pub(super) const HELLO_MAX: usize = 4 * 1024;

/// A frame's buffer grows by at most this much at a time, as data arrives. An announced length alone allocates nothing.
pub(super) const READ_CHUNK: usize = 16 * 1024;

/// A frame's buffer grows by at least this much. It is small because most frames are small, and the new part of
/// the buffer is first filled with zeros.
pub(super) const READ_CHUNK_MIN: usize = 512;

/// How many streams of the control protocols one side may have open at once on a connection.
pub const CONTROL_STREAMS_MAX: usize = 32;

/// How many streams of log entries and promises one side may have open at once on a connection: twice the renewals of
/// one lease. They have places of their own, because control streams may all be waiting for a disk.
pub const VITAL_STREAMS_MAX: usize = 24;

/// How many streams of messages one side may have open at once on a connection. Each keeps its place while its handler
/// runs. They have places of their own, so they can't block control streams or snapshots.
pub const MESSAGE_STREAMS_MAX: usize = 96;

/// How many bulk streams (snapshots, peer status and guilds) one side may have open at once on a connection.
pub const BULK_STREAMS_MAX: usize = 8;

/// How many streams of the relay one side may have open at once on a connection: one of each protocol, and their
/// successors.
pub const RELAY_STREAMS_MAX: usize = 4;

/// How many streams QUIC lets a peer open: the sum of the above, and one for the hello. Messages count twice: the
/// sender regards a stream as closed slightly before QUIC does, and the next message must not take a control stream's
/// room.
#[expect(clippy::cast_possible_truncation, reason = "a small constant")]
pub(super) const STREAMS_MAX: u32 = (CONTROL_STREAMS_MAX
    + VITAL_STREAMS_MAX
    + 2 * MESSAGE_STREAMS_MAX
    + BULK_STREAMS_MAX
    + RELAY_STREAMS_MAX) as u32
    + 1;

/// How many bytes a peer may send on one stream before they are read: half a frame. That allows 2.5 MB/s at a
/// round trip of 200 ms.
pub(super) const STREAM_WINDOW: u32 = 512 * 1024;

/// How many bytes a peer may send on one connection before they are read. This bounds the memory that it can take.
pub(super) const CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;

/// How many sent bytes may wait for an acknowledgement on one connection.
pub(super) const SEND_WINDOW: u64 = 8 * 1024 * 1024;

/// The size of the UDP socket's buffers. With the usual 208 KiB, a burst on loopback lost 14,000 packets.
pub(super) const SOCKET_BUFFER: usize = 4 * 1024 * 1024;

/// How long a connection pauses when the socket's send buffer is full. This is the shortest time that tokio can wait.
pub(super) const FULL_SOCKET_PAUSE: Duration = Duration::from_millis(1);

/// The largest packet, in bytes. A connection starts with 1,200, and probes how much its network carries. quinn passes
/// up to ten packets to the kernel at once, which refuses more than 65,507 bytes.
pub(super) const PACKET_MAX: u16 = 6_500;

/// If the buffers are smaller than this, the operator is told how to enlarge them.
pub(super) const SOCKET_BUFFER_WANTED: usize = 1024 * 1024;

/// How many handshakes may be in progress at once.
pub const HALF_OPEN_MAX: usize = 256;

/// From this many handshakes on, a dialling peer must first prove its address (QUIC's stateless retry), so that forged
/// addresses can't use up the remaining places.
pub const HALF_OPEN_RETRY: usize = 64;

/// How many handshakes may wait to be accepted. QUIC buffers their first packets.
pub(super) const INCOMING_MAX: usize = 1024;

/// How many bytes QUIC buffers for one handshake that waits to be accepted.
pub(super) const INCOMING_BYTES: u64 = 16 * 1024;
/// How many bytes QUIC buffers for all of them together.
pub(super) const INCOMING_BYTES_TOTAL: u64 = 4 * 1024 * 1024;

/// A connection is closed after this many streams that had to be refused because of the peer's own mistakes.
pub const MISCONDUCT_MAX: u64 = 256;

/// How many addresses of one peer are tried at once: an A and an AAAA record, and a second of each while a pod is
/// replaced.
pub(super) const ADDRESSES_MAX: usize = 4;

/// The longest build name in a hello, in bytes.
pub(super) const BUILD_MAX: usize = 128;

/// A connection that was made for a single question is closed after this long without a stream.
pub(super) const MEET_QUIET: Duration = Duration::from_secs(10);

/// How many such connections may be open at once. They come from joining nodes, of which there are few.
pub(super) const MEETINGS_MAX: usize = 64;

/// How many nodes one transport can know. The largest planned cluster has 1,000.
pub(super) const PEERS_MAX: usize = 4096;

/// How long resolving a peer's addresses may take.
pub(super) const RESOLVE: Duration = Duration::from_secs(2);

/// How long stopping the transport waits for its tasks to end.
pub(super) const STOP: Duration = Duration::from_secs(5);

/// How many bytes may be under way however many packets are lost. That allows 1.3 MB/s at a round trip of 200 ms. On
/// a full link of 10 Mbit/s it adds 0.2 s of waiting, a tenth of a lease.
pub(super) const CONGESTION_WINDOW_MIN: u64 = 256 * 1024;

/// How many packets a peer may leave unacknowledged for up to 25 ms, so that its next answer can do it. They fill a fifth
/// of that window at most. A gap is still reported at once.
pub(super) const UNACKNOWLEDGED_MAX: u32 = 8;
