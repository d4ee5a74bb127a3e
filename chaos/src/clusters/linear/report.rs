//! The result of all histories.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use super::{CLIENTS, LinearOptions, fault::Fault};
use crate::linear::Verdict;

/// The result of all histories.
#[derive(Clone, Debug)]
pub struct LinearReport {
    /// The histories, in order.
    pub recorded: Vec<Recorded>,
    /// Why no partitions were tested, if they were not possible.
    pub without_cuts: Option<String>,
    nodes: usize,
    histories: usize,
    operations: usize,
}

/// The result of one history.
#[derive(Clone, Debug)]
pub struct Recorded {
    /// The number of answered operations.
    pub answered: usize,
    /// The number of changes with an unknown outcome.
    pub unknown: usize,
    /// The number of operations that were certainly not carried out, because there was no connection, or because the
    /// node said so.
    pub refused: usize,
    /// The number of reads without an answer.
    pub unread: usize,
    /// By how much the term grew during the fault.
    pub terms: u64,
    /// Whether another node led after that.
    pub new_leader: bool,
    /// The longest time without an answer to any client.
    pub stall: Duration,
    /// The longest time from a request to its answer.
    pub slowest: Duration,
    /// The checker's verdict.
    pub verdict: Verdict,
    /// How long the check took.
    pub checked_in: Duration,
    /// The file with the history, if it has a violation.
    pub saved: Option<PathBuf>,
    pub(super) fault: Fault,
}

impl LinearReport {
    pub(super) const fn new(options: &LinearOptions, without_cuts: Option<String>) -> Self {
        let LinearOptions { nodes, histories, operations, .. } = *options;
        Self { recorded: Vec::new(), without_cuts, nodes, histories, operations }
    }

    /// The history with a violation, if there is one.
    #[must_use]
    pub fn failed(&self) -> Option<&Recorded> {
        self.recorded.iter().find(|recorded| !recorded.verdict.holds())
    }

    /// Whether all histories were recorded and are linearizable.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.recorded.len() == self.histories
            && self.failed().is_none()
            && self.recorded.iter().all(|history| history.answered >= self.operations)
    }

    /// Whether the faults had an effect: the leadership moved, and some operations failed or had an unknown outcome. A
    /// run with every fault must show all of this.
    #[must_use]
    pub fn is_hard(&self) -> bool {
        let any = |felt: fn(&Recorded) -> bool| self.recorded.iter().any(felt);
        any(|history| history.new_leader)
            && any(|history| history.unknown > 0)
            && any(|history| history.refused > 0)
            && any(|history| history.unread > 0)
    }

    fn sum(&self, of: fn(&Recorded) -> usize) -> usize {
        self.recorded.iter().map(of).sum()
    }
}

impl fmt::Display for LinearReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.recorded.len();
        let Self { nodes, operations, .. } = self;
        writeln!(f, "histories          {count}, {nodes} nodes, {CLIENTS} clients")?;
        let [answered, unknown] =
            [self.sum(|history| history.answered), self.sum(|history| history.unknown)];
        let [refused, unread] =
            [self.sum(|history| history.refused), self.sum(|history| history.unread)];
        let least = self.recorded.iter().map(|history| history.answered).min().unwrap_or(0);
        writeln!(f, "operations         {answered} answered, {least} in a history at least")?;
        writeln!(f, "                   ({operations} wanted)")?;
        writeln!(
            f,
            "without an answer  {unknown} changes in doubt, {refused} operations refused,"
        )?;
        writeln!(f, "                   {unread} reads failed")?;
        let leaders = self.recorded.iter().filter(|history| history.new_leader).count();
        writeln!(f, "leaders            {leaders} faults after which another node led")?;
        if let Some(reason) = &self.without_cuts {
            writeln!(f, "no cuts            {reason}")?;
        }
        let mut faults: BTreeMap<String, Vec<&Recorded>> = BTreeMap::new();
        for recorded in &self.recorded {
            faults.entry(recorded.fault.to_string()).or_default().push(recorded);
        }
        for (fault, recorded) in faults {
            let sum = |of: fn(&Recorded) -> usize| recorded.iter().copied().map(of).sum::<usize>();
            let terms: u64 = recorded.iter().map(|history| history.terms).sum();
            let stall = recorded.iter().map(|history| history.stall).max().unwrap_or_default();
            let slowest = recorded.iter().map(|history| history.slowest).max().unwrap_or_default();
            writeln!(
                f,
                "{fault} {:>4} histories, {:>7} answered, {:>5} in doubt, {terms:>3} terms, stall {stall:.2?}, slowest answer {slowest:.2?} at most",
                recorded.len(),
                sum(|history| history.answered),
                sum(|history| history.unknown),
            )?;
        }
        let slowest =
            self.recorded.iter().map(|history| history.checked_in).max().unwrap_or_default();
        writeln!(f, "checked            in {slowest:.2?} each at most")?;
        let Some(failed) = self.failed() else {
            return write!(f, "verdict            linearizable");
        };
        writeln!(f, "verdict            after {}: {}", failed.fault, failed.verdict)?;
        match &failed.saved {
            Some(path) => write!(f, "the history        {}", path.display()),
            None => Ok(()),
        }
    }
}
