//! Searches for an order of the operations, with the algorithm of Wing and Gong and the improvement by Lowe.
//!
//! The search is depth-first. The next operation is one that no other remaining operation precedes, so it must have
//! been called before the first return among them. What can follow depends only on the set of completed operations and
//! on the key's state, so each such pair is visited only once.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{History, Operation, OperationEnd, Verdict, Violation, model::Key};

/// How many steps are made between two checks of the time limit. They take a millisecond or less.
const LOOK_EVERY: u64 = 1_024;

/// The maximum number of visited pairs for one key. They use some hundred megabytes.
const MET_MAX: usize = 2_000_000;

/// Searches for an order of each key's operations. `within` is the time limit for all keys together.
#[must_use]
pub fn check(history: &History, within: Duration) -> Verdict {
    let deadline = Instant::now() + within;
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.0 {
        keys.entry(&operation.key).or_default().push(operation);
    }
    for (key, operations) in keys {
        match Search::new(operations).run(deadline) {
            Found::Order => {}
            Found::None(violation) => return Verdict::Violation(violation),
            Found::Late => return Verdict::TimedOut { key: key.to_owned(), within },
        }
    }
    Verdict::Linearizable
}

enum Found {
    Order,
    None(Box<Violation>),
    Late,
}

/// The search for one key.
struct Search<'a> {
    /// In the order of their calls.
    operations: Vec<&'a Operation>,
    answered: usize,
    done: Done,
    key: Key,
    path: Vec<Step>,
    met: HashSet<(Done, Key)>,
    deepest: Option<Deepest>,
}

/// The completed operations, as bits.
#[derive(Clone, Eq, Hash, PartialEq)]
struct Done(Box<[u64]>);

/// A choice that was made.
struct Step {
    chosen: usize,
    before: Key,
    /// The other operations that could have been chosen, the best one last.
    others: Vec<usize>,
}

/// The longest order that could not be completed.
struct Deepest {
    answered: usize,
    order: Vec<usize>,
    key: Key,
    stuck: Vec<usize>,
}

impl<'a> Search<'a> {
    fn new(mut operations: Vec<&'a Operation>) -> Self {
        operations.sort_by_key(|operation| (operation.called_ns, operation.returned_ns()));
        let answered = operations.iter().filter(|operation| operation.is_answered()).count();
        Self {
            done: Done(vec![0; operations.len().div_ceil(64)].into()),
            key: Key::default(),
            path: Vec::new(),
            met: HashSet::new(),
            deepest: None,
            operations,
            answered,
        }
    }

    fn run(mut self, deadline: Instant) -> Found {
        let mut answered = 0;
        let mut steps = 0_u64;
        let mut open = self.next();
        while answered < self.answered {
            steps += 1;
            let late = steps.is_multiple_of(LOOK_EVERY) && Instant::now() > deadline;
            if late || self.met.len() > MET_MAX {
                return Found::Late;
            }
            let Some(chosen) = open.pop() else {
                self.keep(answered);
                let Some(step) = self.path.pop() else { return Found::None(self.violation()) };
                self.done.flip(step.chosen);
                answered -= usize::from(self.operations[step.chosen].is_answered());
                (self.key, open) = (step.before, step.others);
                continue;
            };
            let Some(after) = self.key.after(self.operations[chosen]) else { continue };
            self.done.flip(chosen);
            if !self.met.insert((self.done.clone(), after.clone())) {
                self.done.flip(chosen);
                continue;
            }
            answered += usize::from(self.operations[chosen].is_answered());
            let before = std::mem::replace(&mut self.key, after);
            self.path.push(Step { chosen, before, others: open });
            open = self.next();
            if !self.leaves_room(&open) {
                open.clear();
            }
        }
        Found::Order
    }

    /// Whether all answered operations are still possible. Without this check, the search would try changes with an
    /// unknown outcome in every number and order.
    fn leaves_room(&self, next: &[usize]) -> bool {
        next.iter().all(|nth| self.key.may_reach(self.operations[*nth]))
    }

    /// The operations that can be next, the best one last. Answered operations come first, in the order of their
    /// return, because each of them must be included. Operations that may never have happened are only tried if nothing
    /// else fits.
    fn next(&self) -> Vec<usize> {
        let mut next = Vec::new();
        let mut first_return = u64::MAX;
        for (nth, operation) in self.operations.iter().enumerate().skip(self.done.leading()) {
            if operation.called_ns > first_return {
                break;
            }
            if !self.done.has(nth) {
                first_return = first_return.min(operation.returned_ns());
                next.push(nth);
            }
        }
        next.retain(|nth| self.operations[*nth].called_ns <= first_return);
        next.sort_by_key(|nth| std::cmp::Reverse(self.operations[*nth].returned_ns()));
        next
    }

    /// Remembers an order that could not be completed, if it is the longest one.
    fn keep(&mut self, answered: usize) {
        if self.deepest.as_ref().is_none_or(|deepest| answered > deepest.answered) {
            let order = self.path.iter().map(|step| step.chosen).collect();
            let key = self.key.clone();
            let stuck = self.next();
            self.deepest = Some(Deepest { answered, order, key, stuck });
        }
    }

    fn violation(self) -> Box<Violation> {
        let all = |indices: &[usize]| -> Vec<Operation> {
            indices.iter().map(|index| self.operations[*index].clone()).collect()
        };
        let deepest = self.deepest.expect("a search ends without an order where one led nowhere");
        Box::new(Violation {
            key: self.operations[0].key.clone(),
            order: all(&deepest.order),
            held: deepest.key.to_string(),
            stuck: all(&deepest.stuck),
            answered: self.answered,
        })
    }
}

impl Operation {
    const fn is_answered(&self) -> bool {
        matches!(self.end, OperationEnd::Returned { .. })
    }
}

impl Done {
    fn has(&self, nth: usize) -> bool {
        self.0[nth / 64] >> (nth % 64) & 1 == 1
    }

    fn flip(&mut self, nth: usize) {
        self.0[nth / 64] ^= 1 << (nth % 64);
    }

    /// The number of the first operations that are all completed, rounded down to a multiple of 64.
    fn leading(&self) -> usize {
        let full = self.0.iter().take_while(|word| **word == u64::MAX).count();
        full * 64 + self.0.get(full).map_or(0, |word| word.trailing_ones() as usize)
    }
}
