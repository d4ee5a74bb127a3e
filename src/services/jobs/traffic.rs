//! Counts how the runs of this node end, and measures how long jobs wait and run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use metrics::{counter, histogram};
use tokio::time::Instant;

use apolo_base::model::{RunToken, Unpoisoned as _};
use apolo_consensus::state::jobs::{JobRecord, JobStatus, QUEUES_MAX, RunEnd};

/// The label of queues for which there is no room. It has brackets, as no name that people choose.
const OTHERS: &str = "(others)";

/// The runs of this node, whichever language their workers are written in.
#[derive(Clone, Debug, Default)]
pub(super) struct Traffic {
    runs: Arc<Mutex<BTreeMap<RunToken, Begun>>>,
    labels: QueueLabels,
}

/// The queues that have metrics of their own: the first ones that this process has seen, because metrics are never
/// removed, but queues come and go.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct QueueLabels(Arc<Mutex<BTreeSet<Arc<str>>>>);

impl QueueLabels {
    /// The label of a queue.
    pub fn of(&self, queue: &str) -> String {
        let mut known = self.0.lock().unpoisoned();
        if !known.contains(queue) {
            if known.len() >= QUEUES_MAX {
                return OTHERS.to_owned();
            }
            known.insert(queue.into());
        }
        label_of(queue)
    }

    /// All labels of queues so far.
    pub fn known(&self) -> Vec<String> {
        let known = self.0.lock().unpoisoned();
        known.iter().map(|queue| label_of(queue)).collect()
    }
}

/// The exporter takes a backslash for an escape that is there already, so `a"b` and `a\"b` would give the same series.
fn label_of(queue: &str) -> String {
    queue.replace('\\', r"\\")
}

/// A run that has begun here.
#[derive(Clone, Debug)]
struct Begun {
    queue: String,
    at: Instant,
}

/// A run that is about to end.
#[derive(Debug)]
pub(super) struct Ending {
    queue: String,
    result: &'static str,
    ran: Option<Duration>,
}

impl Traffic {
    pub(super) const fn labels(&self) -> &QueueLabels {
        &self.labels
    }

    /// A worker of this node gets a job.
    pub(super) fn begin(&self, run: RunToken, job: &JobRecord) {
        let queue = self.labels.of(&job.spec.queue);
        if let JobStatus::Running { waited_ms, .. } = job.status {
            let waited = Duration::from_millis(waited_ms);
            histogram!("apolo_jobs_waited_seconds", "queue" => queue.clone()).record(waited);
        }
        self.runs().insert(run, Begun { queue, at: Instant::now() });
    }

    /// A worker reports how a run ends. `job` is the job as this node knows it, in case the run began elsewhere. `None`
    /// if nothing is known about it.
    pub(super) fn end(
        &self,
        run: RunToken,
        how: &RunEnd,
        job: Option<&JobRecord>,
    ) -> Option<Ending> {
        let begun = self.runs().get(&run).cloned();
        let ran = begun.as_ref().map(|begun| begun.at.elapsed());
        let queue = begun.map(|begun| begun.queue);
        let queue = queue.or_else(|| job.map(|job| self.labels.of(&job.spec.queue)))?;
        let result = match how {
            RunEnd::Done => "done",
            RunEnd::Again { .. } | RunEnd::AgainBy { .. } => "again",
            RunEnd::Failed { .. } => "failed",
            RunEnd::Returned => "returned",
            RunEnd::Lost => "lost",
        };
        Some(Ending { queue, result, ran })
    }

    /// The worker no longer has the run.
    pub(super) fn forget(&self, run: RunToken) {
        self.runs().remove(&run);
    }

    fn runs(&self) -> MutexGuard<'_, BTreeMap<RunToken, Begun>> {
        self.runs.lock().unpoisoned()
    }
}

impl Ending {
    /// Counts the run. `is_late` if it was over before, so that nothing was changed.
    pub(super) fn count(self, is_late: bool) {
        let Self { queue, result, ran } = self;
        let result = if is_late { "late" } else { result };
        counter!("apolo_jobs_ended_total", "queue" => queue.clone(), "result" => result)
            .increment(1);
        if let Some(ran) = ran {
            histogram!("apolo_jobs_ran_seconds", "queue" => queue).record(ran);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::telemetry::Metrics;

    #[test]
    fn each_queue_has_a_series_with_its_exact_name() {
        let labels = QueueLabels::default();
        let queues = [r#"a"b"#, r#"a\"b"#, r"a\b", r"a\\b", "a\\\nb"];

        let text = Metrics::render_once(|| {
            for queue in queues {
                counter!("jobs", "queue" => labels.of(queue)).increment(1);
            }
        });

        for queue in queues {
            // Prometheus escapes these characters as Rust does.
            assert!(text.contains(&format!("jobs{{queue={queue:?}}} 1")), "{text}");
            assert!(labels.known().contains(&labels.of(queue)), "{queue}");
        }
    }

    #[test]
    fn queues_that_come_and_go_do_not_add_metrics_for_ever() {
        let labels = QueueLabels::default();
        for nth in 0..QUEUES_MAX {
            labels.of(&nth.to_string());
        }

        assert_eq!((labels.of("7"), labels.of("more")), ("7".to_owned(), OTHERS.to_owned()));
        assert_eq!(labels.known().len(), QUEUES_MAX);
    }
}
