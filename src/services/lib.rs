//! What a bot would otherwise need Redis for.
//!
//! | module | purpose |
//! |---|---|
//! | `kv` | key-value access |
//! | `jobs` | adding and running jobs, with their dates and schedules |
//! | `batcher` | combines a node's changes of keys and jobs into batches, and proposes them |
//! | `ipc` | requests and broadcasts between shards |
//! | `backup` | backup files |

#[doc(hidden)]
pub mod backup;
pub(crate) mod batcher;
pub mod ipc;
pub mod jobs;
pub mod kv;
