//! How far a shard's events have been delivered to the bot.

use std::collections::HashMap;

use apolo_base::model::{Epoch, GuildId, Sequence, SessionNumber, ShardId};
use apolo_discord::guilds::GuildReader;

/// How far a shard's events have been delivered to the bot, at one moment.
///
/// With this, a guild can be shown at a point between two events. If it has an event that is still queued, it is shown
/// as it was before that event. Otherwise, it is shown as it was after `taken`.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct DeliveryPoint {
    /// The shard.
    pub shard: ShardId,
    /// The epoch of its assignment.
    pub epoch: Epoch,
    /// The session of the events.
    pub session: SessionNumber,
    /// All events up to this one have been delivered, except for those of the guilds in `queued`.
    pub taken: Sequence,
    /// For each guild with queued events, the first of them. It waits for the handler of an earlier event.
    pub queued: HashMap<GuildId, Sequence>,
    /// The node's copy of the shard's guilds.
    pub guilds: GuildReader,
}
