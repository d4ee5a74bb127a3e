//! How far a shard's events have been delivered to the bot.

use std::collections::HashMap;

use crate::base::model::{Epoch, GuildId, Sequence, SessionNumber, ShardId};
use crate::discord::guilds::GuildReader;

/// How far a shard's events have been delivered to the bot, at one moment.
///
/// With this, a guild can be shown at a point between two events. If it has an event that is still queued, it is shown
/// as it was before that event. Otherwise, it is shown as it was after `taken`.
#[derive(Clone, Debug)]
pub struct DeliveryPoint {
    pub(crate) shard: ShardId,
    pub(crate) epoch: Epoch,
    pub(crate) session: SessionNumber,
    /// All events up to this one have been delivered, except for those of the guilds in `queued`.
    pub(crate) taken: Sequence,
    /// For each guild with queued events, the first of them. It waits for the handler of an earlier event.
    pub(crate) queued: HashMap<GuildId, Sequence>,
    /// The node's copy of the shard's guilds.
    pub(crate) guilds: GuildReader,
}
