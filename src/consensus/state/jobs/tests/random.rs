//! Tests of properties that must hold for any steps and losses in any order.

use std::collections::BTreeSet;

use proptest::{collection::vec, prelude::ProptestConfig, proptest};

use super::*;

/// Jobs, beside a naive record of what became of them.
struct Model {
    rig: Rig,
    now_ms: u64,
    /// The jobs that were added, and are neither done nor removed.
    open: BTreeSet<JobId>,
    /// Every run that has begun.
    runs: BTreeMap<RunToken, (JobId, NodeLife)>,
    /// The runs whose end was accepted.
    ended: BTreeSet<RunToken>,
}

impl Model {
    fn act(&mut self, kind: u8, choice: u8) {
        let node = [ONE, TWO][usize::from(choice % 2)];
        let run = self.runs.keys().rev().nth(usize::from(choice % 4)).copied();
        let steps = match (kind, run) {
            (0, _) => vec![serve(u32::from(choice % 5))],
            (1, _) => {
                self.rig.nodes.get_mut(&node).unwrap().boot.0 += 1;
                vec![serve(2)]
            }
            (2, _) => {
                self.now_ms += u64::from(choice) * 1_000;
                vec![JobStep::Retry(self.open.iter().copied().collect())]
            }
            (3, _) => vec![JobStep::Remove(self.open.pop_first().into_iter().collect())],
            (4..=7, Some(run)) => return self.end_run(run, choice),
            _ => {
                let once = (choice < 20).then(|| "daily".into());
                let spec = JobSpec { once, ..spec("a") }.into();
                let job = NewJob { spec, ..delayed("a", u64::from(choice % 3 / 2)) };
                let added = self.rig.add(self.now_ms, job);
                assert_eq!(self.open.insert(added.id), added.is_new);
                return;
            }
        };
        self.rig.from(node, self.now_ms, steps);
    }

    /// Reports the end of a run, which may be over, together with a write.
    fn end_run(&mut self, run: RunToken, choice: u8) {
        let (job, life) = self.runs[&run];
        let how = match choice % 5 {
            0 => RunEnd::Done,
            1 => RunEnd::Again { after_ms: 500, error: Some("later".into()) },
            2 => RunEnd::Failed { error: "no".into() },
            3 => RunEnd::Returned,
            _ => RunEnd::Lost,
        };
        let is_current =
            self.open.contains(&job) && life.is_current(&self.rig.nodes) && self.ended.insert(run);
        if is_current && how == RunEnd::Done {
            self.open.remove(&job);
        }
        let before = (self.rig.jobs.clone(), self.rig.kv.revision());
        let jobs = vec![];
        let writes = vec![put("a", Condition::Always)];

        let outcomes = self.rig.at(self.now_ms, vec![JobStep::End { job, run, how, jobs, writes }]);

        if is_current {
            assert_eq!(outcomes, [JobOutcome::Ended]);
        } else {
            assert_eq!(outcomes, [JobOutcome::Late]);
            assert_eq!((&self.rig.jobs, self.rig.kv.revision()), (&before.0, before.1));
        }
    }

    fn check(&mut self) {
        let Rig { jobs, nodes, .. } = &self.rig;
        assert_eq!(jobs.after(JobId(0)).map(|(id, _)| id).collect::<BTreeSet<_>>(), self.open);
        for (id, job) in jobs.after(JobId(0)) {
            if let JobStatus::Running { token, on, .. } = job.status {
                assert!(on.is_current(nodes));
                assert_eq!(*self.runs.entry(token).or_insert((id, on)), (id, on));
            }
        }
        for (_, job) in jobs.after(JobId(0)) {
            let (JobStatus::Waiting { .. }, Some((_, counts))) =
                (&job.status, jobs.queues().next())
            else {
                continue;
            };
            let are_busy = jobs.slots().all(|(_, life, slots)| {
                counts.running_on(life) >= slots
                    || job.is_suspect() && jobs.table.runs_suspect(life)
            });
            assert!(are_busy, "a job waits although a slot is free");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_job_is_lost_and_only_the_current_run_changes_anything(
        actions in vec((0_u8..12, 0_u8..60), 1..60)
    ) {
        let open = BTreeSet::new();
        let runs = BTreeMap::new();
        let ended = BTreeSet::new();
        let mut model = Model { rig: Rig::served(2), now_ms: 0, open, runs, ended };

        for (kind, choice) in actions {
            model.act(kind, choice);
            model.check();
        }
    }
}
