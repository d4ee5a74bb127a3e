//! Tests of the state machine's rules: one by one, and with random commands.

mod bytes;
mod cluster;
mod counted_guilds;
mod identify;
mod losses;
mod nodes;
mod ownership;
mod random;
mod resharding;
mod sessions;
mod tokens;

use uuid::Uuid;

use super::{fixtures::*, *};
use apolo_base::model::{
    ApplicationId, BootEpoch, Checkpoint, GuildId, Sequence, SessionId, SessionNumber, ShardHealth,
    ShardStatus, UnixMillis,
};
