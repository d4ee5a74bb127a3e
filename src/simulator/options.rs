//! Options of the simulator.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use apolo_base::model::{ShardTotal, Token};

/// Options of the simulator. The defaults are Discord's documented or observed numbers. Where Discord documents nothing,
/// they are the plausible answer that is hardest for a client.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Options {
    /// Address for HTTP and WebSocket; port 0 chooses a free one.
    pub addr: SocketAddr,
    /// Seed for guilds, members, events and ids.
    pub seed: u64,
    /// Number of guilds of the bot.
    pub guilds: u64,
    /// `shards` of `GET /gateway/bot`.
    pub recommended_shards: ShardTotal,
    /// Events a second over all shards.
    pub event_rate: f64,
    /// `session_start_limit.max_concurrency`: the number of identify buckets.
    pub max_concurrency: u32,
    /// The only accepted token. By default, any token is accepted.
    pub token: Option<Token>,
    /// `session_start_limit.total`: identifies allowed in 24 hours.
    pub session_start_total: u32,
    /// `session_start_limit.remaining` at the start.
    pub session_start_remaining: u32,
    /// HELLO's `heartbeat_interval`.
    pub heartbeat_interval: Duration,
    /// How long a session without a connection can be resumed.
    pub session_timeout: Duration,
    /// Number of events that a session stores for a RESUME. The default is `max(100, min(3500, guilds × 75))`, with the
    /// guilds of the shard (discord-api-docs #24).
    pub buffer: Option<usize>,
    /// Whether a heartbeat or a RESUME lets the session forget the events that it acknowledges. A heartbeat must then never
    /// name an earlier event. Discord does not document this.
    pub trim_at_heartbeat: bool,
    /// Whether a RESUME replays READY and earlier RESUMED events. Discord does not document this. By default they are
    /// skipped, and their sequence numbers are missing from the replay.
    pub replay_ready: bool,
    /// Whether a RESUME takes a session over from a connection that is still open, and closes that one. Discord does
    /// not document this. Otherwise, the answer is op 9 with `d: true` until the old connection is gone.
    pub resume_takes_over: bool,
    /// Path of `resume_gateway_url`, which tells the resume URL from the main URL.
    pub resume_path: String,
    /// Privileged intents that the application may not use: IDENTIFY with one is closed with 4014.
    pub disallowed_intents: u64,
    /// `num_shards` must be a multiple of this (otherwise 4010): 1, or the number that Discord assigns to a large bot.
    pub shard_multiple: u32,
    /// Whether all guilds are as small as a new one, with a GUILD_CREATE of about 3 kB. Many of these arrive in one
    /// read, together with READY.
    pub tiny_guilds: bool,
    /// Whether READY has `s: 0`, as with Spacebar. Only the numbers on the wire change: [`Truth`](super::Truth) still
    /// counts READY as 1.
    pub ready_at_zero: bool,
    /// Whether the GUILD_CREATEs after READY lack the field `unavailable`, as with Spacebar. With Discord, only a join
    /// lacks it.
    pub omit_unavailable: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            seed: 1,
            guilds: 16_000,
            recommended_shards: ShardTotal::ONE,
            event_rate: 500.0,
            max_concurrency: 16,
            token: None,
            session_start_total: 1_000,
            session_start_remaining: 1_000,
            heartbeat_interval: Duration::from_millis(41_250),
            session_timeout: Duration::from_secs(90),
            buffer: None,
            trim_at_heartbeat: true,
            replay_ready: false,
            resume_takes_over: true,
            resume_path: "/resume".to_owned(),
            disallowed_intents: 0,
            shard_multiple: 1,
            tiny_guilds: false,
            ready_at_zero: false,
            omit_unavailable: false,
        }
    }
}

impl Options {
    /// How much lower the sequence numbers on the wire are than those of a session.
    pub(super) fn sequence_offset(&self) -> u64 {
        u64::from(self.ready_at_zero)
    }

    /// How many events a session that sees `guilds` guilds stores for a RESUME.
    pub(super) fn buffer_for(&self, guilds: usize) -> usize {
        self.buffer.unwrap_or_else(|| (guilds * 75).clamp(100, 3_500)).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_follows_the_observed_formula_unless_set() {
        let options = Options::default();

        assert_eq!([0, 2, 40, 2_500].map(|n| options.buffer_for(n)), [100, 150, 3_000, 3_500]);
        assert_eq!(Options { buffer: Some(7), ..options }.buffer_for(40), 7);
    }
}
