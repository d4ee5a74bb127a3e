//! Judges the records of all processes.

use std::collections::{BTreeMap, BTreeSet};

use super::JobRecord;

/// How long after a handler has returned the end of its job may still be on its way to the cluster, in milliseconds.
const ENDING_MS: u64 = 3_000;

/// The records of one process, and what was done to it.
#[derive(Clone, Debug, Default)]
pub struct JobLife {
    /// What it recorded.
    pub records: Vec<JobRecord>,
    /// When it was killed, frozen or cut off.
    pub disturbed: Vec<Disturbance>,
}

impl JobLife {
    /// Describes when this process ran a job, and what was done to it. `None` if it never began the job.
    pub(crate) fn runs_of(&self, job: u64) -> Option<String> {
        let is_of_job = |record: &&JobRecord| match **record {
            JobRecord::Began { number, .. } | JobRecord::Returned { number, .. } => number == job,
            JobRecord::Added { .. } => false,
        };
        let runs: Vec<_> = self.records.iter().filter(is_of_job).collect();
        (!runs.is_empty()).then(|| format!("{runs:?} in a process with {:?}", self.disturbed))
    }
}

/// A time in which a process may have lost its jobs, in milliseconds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Disturbance {
    /// Its beginning.
    pub from_ms: u64,
    /// Its end, with the time until the node had a lease again. `u64::MAX` for a process that was killed.
    pub to_ms: u64,
    /// Whether all nodes were killed at once, so that no other one could take over.
    pub is_total: bool,
}

/// What the records show.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Verdict {
    /// Jobs that the cluster has acknowledged.
    pub added: usize,
    /// Acknowledged jobs whose end was not committed.
    pub lost: Vec<u64>,
    /// Jobs whose end was committed more than once.
    pub ended_twice: Vec<u64>,
    /// Jobs that ran again although nothing was done to the process that had them.
    pub repeated: Vec<u64>,
    /// Jobs that ran again because their process was disturbed.
    pub taken_over: usize,
    /// How long it took until the jobs of a killed process began elsewhere, in milliseconds, sorted.
    pub restarted_ms: Vec<u64>,
}

impl Verdict {
    /// Whether nothing was lost, and nothing ran or ended twice without a reason.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.lost.is_empty() && self.ended_twice.is_empty() && self.repeated.is_empty()
    }
}

/// A run of a job.
struct Run {
    began_ms: u64,
    returned_ms: Option<u64>,
    life: usize,
}

/// Compares the records with how often the end of each job was committed.
#[must_use]
pub fn check(lives: &[JobLife], ended: &BTreeMap<u64, i64>) -> Verdict {
    let mut verdict = Verdict::default();
    let mut runs: BTreeMap<u64, Vec<Run>> = BTreeMap::new();
    let mut added = BTreeSet::new();
    for (life, JobLife { records, .. }) in lives.iter().enumerate() {
        for record in records {
            match *record {
                JobRecord::Added { number } => _ = added.insert(number),
                JobRecord::Began { number, at_ms } => {
                    let run = Run { began_ms: at_ms, returned_ms: None, life };
                    runs.entry(number).or_default().push(run);
                }
                JobRecord::Returned { number, at_ms } => {
                    let of_life = runs.get_mut(&number).into_iter().flatten();
                    if let Some(run) = of_life.rev().find(|run| run.life == life) {
                        run.returned_ms = Some(at_ms);
                    }
                }
            }
        }
    }
    verdict.added = added.len();
    verdict.lost = added.into_iter().filter(|job| !ended.contains_key(job)).collect();
    verdict.ended_twice =
        ended.iter().filter(|(_, ends)| **ends != 1).map(|(job, _)| *job).collect();
    for (number, mut runs) in runs {
        runs.sort_by_key(|run| run.began_ms);
        for pair in runs.windows(2) {
            let [earlier, later] = pair else { continue };
            match disturbance(earlier, &lives[earlier.life]) {
                None => verdict.repeated.push(number),
                Some(disturbed) => {
                    verdict.taken_over += 1;
                    let is_kill = disturbed.to_ms == u64::MAX
                        && !disturbed.is_total
                        && earlier.returned_ms.is_none();
                    // A second loss costs a minute, so only the first one shows how soon a job is taken over.
                    if is_kill && std::ptr::eq(earlier, &raw const runs[0]) {
                        let after = later.began_ms.saturating_sub(disturbed.from_ms);
                        verdict.restarted_ms.push(after);
                    }
                }
            }
        }
    }
    verdict.restarted_ms.sort_unstable();
    verdict
}

/// What was done to the process of a run before the run's end can have been committed.
fn disturbance(run: &Run, life: &JobLife) -> Option<Disturbance> {
    let until = run.returned_ms.map_or(u64::MAX, |at| at + ENDING_MS);
    life.disturbed
        .iter()
        .copied()
        .find(|disturbance| disturbance.to_ms >= run.began_ms && disturbance.from_ms <= until)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KILLED: Disturbance = Disturbance { from_ms: 100, to_ms: u64::MAX, is_total: false };

    fn life(records: &[JobRecord], disturbed: &[Disturbance]) -> JobLife {
        JobLife { records: records.to_vec(), disturbed: disturbed.to_vec() }
    }

    const fn began(at_ms: u64) -> JobRecord {
        JobRecord::Began { number: 1, at_ms }
    }

    #[test]
    fn a_job_that_was_taken_over_from_a_killed_process_is_in_order() {
        let added = JobRecord::Added { number: 1 };
        let returned = JobRecord::Returned { number: 1, at_ms: 2_300 };
        let lives = [life(&[added, began(50)], &[KILLED]), life(&[began(2_200), returned], &[])];

        let verdict = check(&lives, &BTreeMap::from([(1, 1)]));

        assert!(verdict.holds(), "{verdict:?}");
        assert_eq!((verdict.taken_over, verdict.restarted_ms), (1, vec![2_100]));
    }

    #[test]
    fn a_job_that_runs_twice_without_a_reason_is_found() {
        let twice = [life(&[began(50)], &[]), life(&[began(60)], &[])];
        assert_eq!(check(&twice, &BTreeMap::from([(1, 1)])).repeated, [1]);

        // It had ended long before the process was killed.
        let returned = JobRecord::Returned { number: 1, at_ms: 60 };
        let late = Disturbance { from_ms: 9_000, ..KILLED };
        let after = [life(&[began(50), returned], &[late]), life(&[began(11_000)], &[])];
        assert_eq!(check(&after, &BTreeMap::from([(1, 1)])).repeated, [1]);
    }

    #[test]
    fn a_lost_job_and_one_that_ended_twice_are_found() {
        let added = [1, 2].map(|number| JobRecord::Added { number });

        let verdict = check(&[life(&added, &[])], &BTreeMap::from([(2, 2)]));

        assert_eq!((verdict.lost, verdict.ended_twice), (vec![1], vec![2]));
    }
}
