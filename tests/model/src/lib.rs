//! Two models of apolo's protocol. A checker explores every order of their steps.
//!
//! `voters` shows that no lease outlasts the loss of its node. `shards` assumes that, and checks failovers, handoffs
//! and checkpoints. Both show that each of their rules is needed: without it, the checker finds a violation.
//!
//! They import none of apolo's code, so they are long tests. Run them after you change one:
//! `cargo test -p model -- --ignored`.

#[cfg(test)]
mod shards;
#[cfg(test)]
mod voters;
