//! Checks whether the answers of the key-value store are linearizable: whether they are possible if all operations had
//! happened one after another.
//!
//! ```text
//!   clients ──▶ history: what was asked and answered, from when to when ──▶ checker, key by key ──▶ Verdict
//!                  │ JSON, a line each                                         ▲ model of one key
//! ```
//!
//! A history is accepted if and only if its operations have a suitable order. In this order, each operation takes
//! effect once, between its call and its return, and has the answer that the model expects. If the search takes too
//! long, the verdict says so. The keys are independent in the model, so a history is linearizable if the operations of
//! each key are (Herlihy and Wing). Nothing else is checked between keys.
//!
//! This module only checks histories. `clusters` records them.

mod checker;
mod history;
mod model;
#[cfg(test)]
mod tests;
mod verdict;

pub use checker::check;
#[doc(hidden)]
pub use history::OperationEnd as End;
pub use history::{
    Answer, Ask, Expected, Held, History, HistoryError, Operation, OperationEnd, Row,
};
pub use verdict::{Verdict, Violation};
