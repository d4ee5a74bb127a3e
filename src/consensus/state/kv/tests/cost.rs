//! Tests how much a write costs each node that applies it.

use std::cell::RefCell;

use super::*;
use crate::state::{Command, decode_command, encode_command};
use allocations::assert_budget;

#[test]
fn a_write_stays_within_its_budget() {
    let state = RefCell::new(KvState::default());

    assert_budget(20, |times| {
        for n in 0..times {
            let ops = vec![put(&format!("key {n}"), b"value")];
            let batch = KvBatch { sent: None, now_ms: n, ops };
            let Ok(Command::Kv(batch)) = decode_command(&encode_command(&Command::Kv(batch)))
            else {
                panic!("it is a batch")
            };
            state.borrow_mut().apply(batch);
        }
    });
}
