//! What all other wings use.
//!
//! | module | purpose |
//! |---|---|
//! | `model` | ids, sessions and sharding arithmetic |
//! | `codec` | how stored and sent bytes are encoded |
//! | `config`, `data_dir` | the settings; the names of a node's files |
//! | `log`, `telemetry` | writes log lines; sets up logs and metrics |
//! | `vital` | ends the node when a long-lived task panics |
//! | `system` | the calls that differ between Linux and macOS |
//! | `hooks` | where the deterministic simulation steers a node |

#[doc(hidden)]
pub mod codec;
pub mod config;
pub(crate) mod data_dir;
#[doc(hidden)]
pub mod hooks;
pub(crate) mod log;
pub mod model;
pub(crate) mod system;
pub mod telemetry;
pub(crate) mod vital;
