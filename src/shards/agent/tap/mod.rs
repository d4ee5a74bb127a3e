//! What a running shard shares with a resharding.
//!
//! In a resharding, the leader compares the events of two sets of shards, and pauses the live set for the switch. But
//! only a shard's deliverer sees its events, and the deliverer must not wait for the leader. So each run of a shard has
//! a **tap**: one task leaves a value there, and another takes the value later. No writer waits for a reader.
//!
//! ```text
//!  orders:  agent, sampler ──▶ ShardTap ──▶ deliverer
//!  events:       deliverer ──▶ ShardTap ──▶ sampler ──▶ leader
//!  voice:        deliverer ──▶ ShardTap ──▶ relay ──▶ the bot's process
//! ```
//!
//! Order of calls:
//!
//! 1. The shard starts. Its `ShardRole` creates the tap, and subscribes to the `orders`.
//! 2. A resharding begins. The agent orders the comparison, and later the pause.
//! 3. After each step, the deliverer calls `publish`. Ten times a second, the leader asks the node's sampler, which calls
//!    `pass` and `take`.
//! 4. After the switch, an old shard stays connected for its voice calls. Its deliverer calls `add_voice_server`, and the
//!    relay waits in `voice_server`.

mod events;
mod orders;
mod voice;

pub(crate) use events::{EventTag, SentProbe, ShardActivity, TappedEvent};
pub(super) use orders::TapOrders;

use std::sync::Mutex;

use tokio::sync::watch;

use events::TappedEvents;
use voice::VoiceServers;

/// What a running shard shares with a resharding.
#[derive(Debug)]
pub struct ShardTap {
    /// Tells this run of the shard from others in the same epoch.
    pub(crate) run: u64,
    pub(super) orders: watch::Sender<TapOrders>,
    seen: Mutex<TappedEvents>,
    /// Only the sampler uses the probe. It is stored here so that it ends with this run of the shard.
    pub(crate) probe: Mutex<Option<SentProbe>>,
    voice_servers: VoiceServers,
}

impl Default for ShardTap {
    fn default() -> Self {
        Self {
            run: rand::random(),
            orders: watch::Sender::default(),
            seen: Mutex::default(),
            probe: Mutex::default(),
            voice_servers: VoiceServers::default(),
        }
    }
}
