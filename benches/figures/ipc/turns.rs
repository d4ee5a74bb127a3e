//! Compares the results of all candidates with the same load, for each round and in total.

use std::collections::BTreeMap;

use super::{
    Contender,
    load::{Load, Took},
};
use crate::report::{Goal, Report, quantile};

/// The pairs that are compared.
const PAIRS: [(Contender, Contender); 4] = [
    (Contender::Apolo, Contender::Redis),
    (Contender::Apolo, Contender::Nats),
    (Contender::Apolo, Contender::Quinn),
    (Contender::Quinn, Contender::Redis),
];

pub(super) struct Turns {
    load: Load,
    of: BTreeMap<Contender, Vec<Turn>>,
}

struct Turn {
    /// In milliseconds, sorted.
    took: Vec<f64>,
    rate: f64,
}

/// A value that is compared between two candidates in the same round.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Measure {
    P50,
    P99,
    Rate,
}

impl Turns {
    pub(super) const fn new(load: Load) -> Self {
        Self { load, of: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, contender: Contender, took: Took) {
        let rate = took.micros.len() as f64 / took.span.as_secs_f64();
        let took = took.sorted_ms();
        self.of.entry(contender).or_default().push(Turn { took, rate });
    }

    pub(super) fn tell(&self, report: &mut Report) {
        let Load { bytes, concurrency, .. } = self.load;
        let name = format!("request, {bytes} B, c={concurrency}");
        for (contender, turns) in &self.of {
            let contender = contender.name();
            let took = turns.iter().flat_map(|turn| turn.took.iter().copied()).collect();
            report.add(format!("{name}, {contender}, latency"), "ms", None, took);
            let rates = turns.iter().map(|turn| turn.rate).collect();
            report.add(format!("{name}, {contender}, rate"), "1/s", None, rates);
        }
        for (one, other) in PAIRS {
            for measure in [Measure::P50, Measure::P99, Measure::Rate] {
                let ratios = self.ratios(one, other, measure);
                if !ratios.is_empty() {
                    let what = measure.name();
                    let one_name = one.name();
                    let other_name = other.name();
                    let name = format!("{name}, {what} of {one_name} to {other_name}");
                    report.add(name, "ratio", goal(self.load, (one, other), measure), ratios);
                }
            }
        }
    }

    /// The ratio of two candidates in each round in which both took part.
    fn ratios(&self, one: Contender, other: Contender, measure: Measure) -> Vec<f64> {
        let turns = |contender| self.of.get(&contender).into_iter().flatten();
        let pairs = turns(one).zip(turns(other));
        pairs.map(|(one, other)| measure.of(one) / measure.of(other)).collect()
    }
}

const fn goal(load: Load, pair: (Contender, Contender), measure: Measure) -> Option<Goal> {
    let (Contender::Apolo, other) = pair else { return None };
    match (load.concurrency, load.bytes, other, measure) {
        (1, 64, Contender::Redis, Measure::P50 | Measure::P99) => Some(Goal::AtMost(1.0)),
        (64, 64, Contender::Redis, Measure::Rate) => Some(Goal::AtLeast(2.0)),
        (64, 64, Contender::Nats, Measure::Rate) => Some(Goal::AtLeast(1.5)),
        (1_000, 64, Contender::Redis, Measure::Rate) => Some(Goal::AtLeast(3.0)),
        (1_000, _, Contender::Redis, Measure::Rate) => Some(Goal::AtLeast(1.2)),
        _ => None,
    }
}

impl Measure {
    const fn name(self) -> &'static str {
        match self {
            Self::P50 => "p50",
            Self::P99 => "p99",
            Self::Rate => "rate",
        }
    }

    fn of(self, turn: &Turn) -> f64 {
        match self {
            Self::P50 => quantile(&turn.took, 0.5),
            Self::P99 => quantile(&turn.took, 0.99),
            Self::Rate => turn.rate,
        }
    }
}
