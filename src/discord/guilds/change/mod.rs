//! How events change a guild. Pure.
//!
//! `table` says which event changes what, and `apply` makes the change. `fold` does so for the stored text of a guild,
//! which `json` parses only where something changes.

pub(super) mod apply;
pub(super) mod fold;
pub(super) mod json;
pub(super) mod table;
