//! Reads and writes a few keys from all nodes, and checks that the answers are linearizable.

use std::time::Duration;

use apolo::kv::{Kv, KvError, Namespace};
use apolo_chaos::linear::{
    self, Answer, Ask, Expected, Held, History, Operation, OperationEnd, Row, Verdict,
};

use super::is_time_for_more;
use crate::simulation::checks::{Condition, check};
use crate::simulation::system::now;
use crate::simulation::world::World;

const KEYS: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Default)]
pub(crate) struct KeyHistory {
    /// `None` for a write that certainly had no effect.
    operations: Vec<Option<Operation>>,
    /// Whether a node has read all keys after the faults. That shows whether the last writes have survived.
    pub(crate) has_last_reads: bool,
}

impl KeyHistory {
    pub(crate) fn check(&self) {
        let history = History(self.operations.iter().flatten().cloned().collect());
        // Simulated time stands still meanwhile, so only the checker's limit on memory ends a search.
        let verdict = linear::check(&history, Duration::from_secs(1));
        check(Condition::Linearizable, matches!(verdict, Verdict::Linearizable), || {
            verdict.to_string()
        });
    }
}

pub(super) async fn run(world: &'static World, client: usize, kv: Kv) {
    let keys = kv.namespace("keys");
    while is_time_for_more(world).await {
        let key = KEYS[rand::random_range(0..KEYS.len())];
        if rand::random() {
            read(world, client, &keys, key).await;
        } else {
            write(world, client, &keys, key).await;
        }
    }
    let mut has_read_all = true;
    for key in KEYS {
        has_read_all &= read(world, client, &keys, key).await;
    }
    world.keys.lock().has_last_reads |= has_read_all;
}

async fn read(world: &World, client: usize, keys: &Namespace, key: &str) -> bool {
    let called = begin(client, key, Ask::Get);
    let Ok(found) = keys.get(key).await else { return false };
    let row = found.map(|found| Row {
        held: Held::Text(String::from_utf8_lossy(&found.value).into_owned()),
        created: found.created,
        modified: found.modified,
    });
    world.keys.lock().operations.push(Some(answered(called, Answer::Row(row))));
    true
}

async fn write(world: &World, client: usize, keys: &Namespace, key: &str) {
    // It is noted first, because the node may be killed before the answer.
    let at = world.keys.lock().operations.len();
    let value = at.to_string();
    let called =
        begin(client, key, Ask::Put { value: value.clone(), expected: Expected::Anything });
    world.keys.lock().operations.push(Some(called.clone()));
    let operation = match keys.put(key, value).await {
        Ok(revision) => Some(answered(called, Answer::Put { revision })),
        Err(KvError::Unavailable | KvError::Busy) => None,
        Err(_) => Some(called),
    };
    world.keys.lock().operations[at] = operation;
}

fn begin(client: usize, key: &str, ask: Ask) -> Operation {
    let called_ns = now().as_nanos() as u64;
    Operation { client, key: key.to_owned(), ask, called_ns, end: OperationEnd::Unknown }
}

fn answered(called: Operation, answer: Answer) -> Operation {
    Operation { end: OperationEnd::Returned { at_ns: now().as_nanos() as u64, answer }, ..called }
}
