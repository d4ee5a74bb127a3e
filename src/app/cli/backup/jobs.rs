//! Restores the jobs and schedules of a backup, part by part.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::{CommandFailure, restore::RETRY};
use crate::app::cli::{client::ApiClient, failure::Again};
use apolo_base::model::JobId;
use apolo_ports::api::JobsChanged;
use apolo_services::backup::BackupJobs;

/// How long a request is repeated while no node answers: longer than an election and a restart.
const REPEAT_FOR: Duration = Duration::from_secs(30);

/// A restore of jobs whose ids the cluster has reserved.
pub(super) struct JobsRestore<'a> {
    client: &'a ApiClient,
    jobs: &'a BackupJobs<'a>,
    after: JobId,
}

impl<'a> JobsRestore<'a> {
    /// Fails if the cluster can't restore jobs. No job is added yet.
    pub(super) async fn begin(
        client: &'a ApiClient,
        jobs: &'a BackupJobs<'a>,
    ) -> Result<Self, CommandFailure> {
        let after = client.post(&["jobs", "restore"], &jobs.header.last).await;
        let after = after.map_err(|failure| {
            failure.help("Nothing was changed. With `--only keys`, the jobs are left out.")
        })?;
        Ok(Self { client, jobs, after })
    }

    /// Sends all parts. Returns how many jobs and schedules were added.
    pub(super) async fn through(self) -> Result<u64, CommandFailure> {
        let mut added = 0;
        for part in &self.jobs.parts {
            let done: JobsChanged = self.send(part).await.map_err(|failure| {
                failure.help(format!(
                    "All else was restored, but only {added} of the jobs and schedules. Add the rest with `--only jobs`."
                ))
            })?;
            added += done.changed;
        }
        Ok(added)
    }

    /// Repeats a part until its outcome is known. The cluster skips the jobs that it has.
    async fn send<T: DeserializeOwned>(&self, part: &[u8]) -> Result<T, CommandFailure> {
        let after = self.after.to_string();
        let until = Instant::now() + REPEAT_FOR;
        loop {
            match self.client.send(&["jobs", "restore", &after], part.to_vec()).await {
                Err(failure) if failure.again() == Again::Soon && Instant::now() < until => {
                    sleep(RETRY).await;
                }
                done => return done,
            }
        }
    }
}
