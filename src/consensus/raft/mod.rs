//! The replicated log: connects openraft with the state, the store and the transport.
//!
//! ```text
//!   propose(Command) ──► openraft ──► store (durable) ──► commit ──► State::apply ──► states() (a watch)
//!                                                                        └──► Outcome, to the caller of propose
//! ```
//!
//! It promises:
//!
//! - A command whose outcome was returned survives every crash of a minority of the voters.
//! - By then, its effect is visible in [`RaftHandle::states`].
//! - A node reports [`Leadership::Leading`] only after it has applied an entry of its own term.
//!
//! It does not decide what is proposed, and it does not interpret a [`Command`](crate::state::Command).
//!
//! The usual order of calls: [`RaftHandle::start`], then `form` on the founder of a new cluster or `ask_admission` on a
//! node that joins, and `reach_supported_format`. After that, any node can call `propose` for a change and `catch_up` before a linearizable read;
//! followers forward both to the leader. Only the leader changes the members, one change at a time. Finally,
//! `transfer_leadership` and `shutdown`.

mod beat;
mod codec;
mod durable;
mod elections;
mod error;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), expect(dead_code, reason = "other crates use only a part of it"))]
pub mod fixtures;
mod format;
mod handle;
mod leader_clock;
mod leadership;
mod log;
mod machine;
mod members;
mod membership;
mod network;
mod propose;
mod proposer;
mod reach;
mod recover;
mod standing;
mod start;
#[cfg(test)]
mod tests;
mod types;

#[cfg(any(test, feature = "testing"))]
pub use network::fuzz;

pub use beat::Beat;
pub use error::{FormError, ProposeError, RaftStartError};
pub use handle::RaftHandle;
pub use leadership::{Leadership, RaftFailure};
pub use members::{ChangeError, ClusterMembers};
pub(crate) use members::{Electorate, MembershipId};
pub use proposer::Proposer;
pub use reach::VoterReach;
pub use recover::{RecoverError, Recovery, stored_state};
pub use standing::LogStandings;
pub use start::RaftOptions;
