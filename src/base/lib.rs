//! What all other crates use.
//!
//! | module | purpose |
//! |---|---|
//! | `model` | ids, sessions and sharding arithmetic |
//! | `codec` | how stored and sent bytes are encoded |
//! | `config`, `data_dir` | the settings; the names of a node's files |
//! | `log`, `telemetry` | writes log lines; sets up logs and metrics |
//! | `vital` | ends the node when a long-lived task panics |
//! | `system` | the calls that differ between Linux and macOS; what `/proc` shows of processes |
//! | `page_style` | the style sheet and the icon of the dashboard and the chat |
//! | `hooks` | where the deterministic simulation steers a node |

#[doc(hidden)]
pub mod codec;
pub mod config;
#[doc(hidden)]
pub mod crypto;
#[doc(hidden)]
pub mod data_dir;
#[doc(hidden)]
pub mod hooks;
#[doc(hidden)]
pub mod log;
pub mod model;
#[doc(hidden)]
pub mod page_style;
#[doc(hidden)]
pub mod system;
pub mod telemetry;
#[doc(hidden)]
pub mod vital;
