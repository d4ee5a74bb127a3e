//! Discord's side of one shard. It knows nothing of the cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `gateway` | one shard's connection to Discord: reconnect policy, limits, queue |
//! | `guilds` | a node's copy of each shard's guilds: its `file`, each `change`, and the `members` |

#[doc(hidden)]
pub mod gateway;
#[doc(hidden)]
pub mod guilds;
