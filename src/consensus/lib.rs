//! How nodes find each other, and agree on one durable state.
//!
//! | module | purpose |
//! |---|---|
//! | `state` | the replicated state machine; pure |
//! | `placement` | the planner; pure |
//! | `raft` | openraft on top of `store`, `state` and `transport` |
//! | `lease` | leases and fences |
//! | `promises` | leases from a majority of the voters, and when a node is lost |
//! | `store` | the disk: log, vote, snapshot, identity, startup check |
//! | `transport` | QUIC with mutual TLS, certificates, peers, and a simulated twin for tests |
//! | `cluster` | finding peers, forming and joining a cluster |
//! | `invite` | join tokens |

#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod invite;
#[doc(hidden)]
pub mod lease;
#[doc(hidden)]
pub mod placement;
#[doc(hidden)]
pub mod promises;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod state;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod transport;
