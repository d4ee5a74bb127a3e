//! Tests of the copies: each row of the table, random events against a simple model, and the thread with its files.

mod fill;
mod folding;
mod fresh;
mod interface;
mod model;
mod random;
mod rows;

/// A payload in Discord's layout.
fn payload(name: &str, sequence: u64, data: &serde_json::Value) -> String {
    format!(r#"{{"t":"{name}","s":{sequence},"op":0,"d":{data}}}"#)
}
