//! Kills a single node with `kill -9` under load, again and again. A child process runs the node with a bot and a
//! simulated Discord. No event may be lost, no shard may identify again, and a second delivery must be marked.
//!
//! ```text
//!   simulator ◀──gateway── child: apolo node + victim bot ──▶ records (a file for each process)
//!       │ truth                    ▲ kill -9, start again          │
//!       └────────────▶ audit ◀─────┴───────────────────────────────┘
//! ```

mod audit;
mod early;
mod record;
mod rounds;
pub(crate) mod storm;
mod victim;

pub(crate) use audit::audit;
pub use audit::{Audit, Life};
pub use early::{EarlyReport, early_kills};
pub use record::{Record, Records};
pub use rounds::{KillOptions, KillReport, LIFE, kills};
pub use victim::{VictimError, VictimOptions, victim};
