//! `apolo restore`: sends a backup to the cluster in chunks, which replace the key-value data in one step. Then it
//! adds the backup's jobs.

use std::{path::PathBuf, time::Duration};

use futures_util::future::OptionFuture;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    CommandFailure, file,
    jobs::JobsRestore,
    show::{self, BackupSummary, many},
};
use crate::app::cli::{
    client::ApiClient,
    configure::{configure, warn},
    failure::Again,
    output::{say, say_json, thousands},
    values,
};
use apolo_base::config::ClientFlags;
use apolo_base::model::whole_millis;
use apolo_consensus::state::kv::{RESTORE_MS_MAX, RestoreId, RestorePlan, Restored};
use apolo_services::backup::{Backup, JobCounts, read};

/// The default time limit of a restore.
const WITHIN: Duration = Duration::from_secs(20);

/// Added to the default time limit for each MiB. Two cores that are busy with something else need a fifth of this.
const WITHIN_FOR_MIB: Duration = Duration::from_secs(3);

/// The pause between two attempts at a step.
pub(super) const RETRY: Duration = Duration::from_millis(200);

#[derive(clap::Args, Debug)]
#[command(after_help = "\
The whole file is checked first. Then it is copied to the cluster in parts, and
replaces all key-value data in one step. No reader sees a mixture of old and new
data, and a restore that fails before this step changes nothing. You can ask any
node. If the leader stops meanwhile, the restore continues.

Writes that the bot makes before that step are replaced too. Afterwards:
  - revisions and lock tokens are higher than any that either cluster has used
  - watches report that they must read everything again
  - writes that depend on an old revision are refused
  - keys keep their time to live from the backup, plus at most --within
  - locks that are held stay held; locks from the time of the backup are free

Then the jobs and schedules that the cluster lacks are added. None is removed,
also not with --replace. A job that was done after the backup runs again.

If a whole cluster is lost, form a new one on empty volumes with `apolo join`,
then restore into it.

Examples:
  apolo restore bot.apolo --check      check the file, and show what it holds; needs no node
  apolo restore bot.apolo              restore into a cluster without key-value data
  apolo restore bot.apolo --replace    replace the existing key-value data
  apolo restore bot.apolo --only jobs  add the jobs and schedules, and leave all keys alone

With --endpoint, this needs APOLO_API_TOKEN.")]
pub(in crate::app::cli) struct Arguments {
    /// Backup to restore
    #[arg(value_parser = values::path())]
    file: PathBuf,
    /// Only check the file, and show what it holds
    #[arg(long, conflicts_with = "replace")]
    check: bool,
    /// Replace the existing key-value data
    #[arg(long)]
    replace: bool,
    /// Restore only a part of the backup: keys, or jobs with schedules
    #[arg(long, value_name = "PART", conflicts_with = "check", hide_possible_values = true)]
    only: Option<BackupPart>,
    /// Time limit; keys with a time to live get as much more [default: 20s, and 3s for each MiB]
    #[arg(long, value_name = "TIME", value_parser = within)]
    within: Option<Duration>,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: ClientFlags,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
enum BackupPart {
    Keys,
    Jobs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RestoreDone {
    #[serde(flatten)]
    keys: Option<KeysRestored>,
    /// How many jobs and schedules the cluster lacked.
    jobs_and_schedules: u64,
}

#[derive(Serialize)]
struct KeysRestored {
    revision: u64,
    keys: u64,
    replaced: u64,
    locks: u64,
}

pub(in crate::app::cli) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { file, check, replace, only, within, json, flags } = arguments;
    let bytes = file::open(&file)?;
    let backup = read(&bytes).map_err(|error| {
        CommandFailure::failed(format!("{} can't be restored: {error}", file.display()))
            .help("Nothing was changed.")
    })?;
    if backup.header.lacks_jobs() {
        warn(
            "this backup has version 1, which leaves out the jobs and schedules that its cluster had",
        );
    }
    if check {
        let shown = BackupSummary::new(&file, bytes.len(), &backup.header).with_jobs(&backup);
        return if json { say_json(&shown) } else { say(shown.table().trim_end()) };
    }
    let client = ApiClient::new(&configure(flags)?)?;
    let mib = u32::try_from(bytes.len() >> 20).unwrap_or(u32::MAX);
    let within = within.unwrap_or(WITHIN + WITHIN_FOR_MIB * mib);
    // 1. Begin both parts, so that a refusal of either changes nothing.
    let keys = match only {
        Some(BackupPart::Jobs) => None,
        _ => Some(RunningRestore::begin(&client, &backup, replace, within).await?),
    };
    let saved = if only == Some(BackupPart::Keys) { None } else { backup.jobs.as_ref() };
    let jobs = match OptionFuture::from(saved.map(|jobs| JobsRestore::begin(&client, jobs))).await {
        Some(Err(failure)) => {
            OptionFuture::from(keys.as_ref().map(RunningRestore::abandon)).await;
            return Err(failure);
        }
        jobs => jobs.transpose()?,
    };
    // 2. The keys come first, because the jobs may need them.
    let keys = OptionFuture::from(keys.map(RunningRestore::through)).await.transpose()?;
    let keys = keys.map(|Restored { revision, keys, replaced, locks, .. }| KeysRestored {
        revision,
        keys,
        replaced,
        locks,
    });
    let added = OptionFuture::from(jobs.map(JobsRestore::through)).await.transpose()?.unwrap_or(0);
    if json {
        return say_json(&RestoreDone { keys, jobs_and_schedules: added });
    }
    let counts = saved.map(|jobs| jobs.header.counts);
    let counts = counts.or_else(|| keys.is_none().then(JobCounts::default));
    let lines = [keys.map(|keys| keys.line()), counts.map(|counts| jobs_line(counts, added))];
    lines.into_iter().flatten().try_for_each(say)
}

impl KeysRestored {
    fn line(&self) -> String {
        let gone = match self.replaced {
            0 => String::new(),
            some => format!(" in place of {}", many(some, "key")),
        };
        let locks = match self.locks {
            0 => String::new(),
            some => format!("; {} still held", many(some, "lock")),
        };
        let keys = many(self.keys, "key");
        let revision = thousands(self.revision);
        format!("restored {keys}{gone} at revision {revision}{locks}")
    }
}

fn jobs_line(counts: JobCounts, added: u64) -> String {
    match (counts.jobs + counts.schedules).saturating_sub(added) {
        0 => format!("restored {}", show::jobs(counts)),
        had => format!(
            "restored {}, of which the cluster had {} already",
            show::jobs(counts),
            thousands(had)
        ),
    }
}

/// A restore that the cluster has accepted.
struct RunningRestore<'a> {
    client: &'a ApiClient,
    chunks: &'a [&'a [u8]],
    id: RestoreId,
    /// When the cluster discards the restore.
    until: Instant,
}

impl<'a> RunningRestore<'a> {
    async fn begin(
        client: &'a ApiClient,
        backup: &'a Backup<'a>,
        replace: bool,
        within: Duration,
    ) -> Result<Self, CommandFailure> {
        let Backup { header, seed, digest, chunks, .. } = backup;
        let id = RestoreId(rand::random());
        let plan = RestorePlan {
            id,
            revision: header.revision,
            seed: *seed,
            digest: *digest,
            chunks: u32::try_from(chunks.len()).unwrap_or(u32::MAX),
            keys: header.counts.keys(),
            replace,
            within_ms: whole_millis(within),
        };
        let until = Instant::now() + within;
        client.post::<Option<Restored>>(&["restore"], &plan).await?;
        Ok(Self { client, chunks, id, until })
    }

    /// Sends all chunks and finishes the restore. If a step fails for good, the restore is abandoned.
    async fn through(self) -> Result<Restored, CommandFailure> {
        let bar = bar(self.chunks.iter().map(|chunk| chunk.len() as u64).sum());
        let done = self.steps(&bar).await;
        bar.finish_and_clear();
        if done.is_err() {
            self.abandon().await;
        }
        done
    }

    /// If this fails, the cluster discards the restore at its time limit.
    async fn abandon(&self) {
        let abandon = ["restore", &self.id.0.to_string(), "abandon"];
        let _ = self.client.post::<Option<Restored>>(&abandon, &()).await;
    }

    async fn steps(&self, bar: &ProgressBar) -> Result<Restored, CommandFailure> {
        for (number, chunk) in self.chunks.iter().enumerate() {
            self.step(&number.to_string(), chunk).await?;
            bar.inc(chunk.len() as u64);
        }
        let unclear = || {
            CommandFailure::failed(
                "the node did not confirm the last step: check the data with `apolo kv list`",
            )
        };
        self.step("finish", &[]).await?.ok_or_else(unclear)
    }

    /// Repeats a step until its outcome is known. The cluster applies it only once.
    async fn step(&self, what: &str, chunk: &[u8]) -> Result<Option<Restored>, CommandFailure> {
        let id = self.id.0.to_string();
        loop {
            match self.client.send(&["restore", &id, what], chunk.to_vec()).await {
                Err(failure) if failure.again() == Again::Soon && Instant::now() < self.until => {
                    sleep(RETRY).await;
                }
                Err(failure) if failure.again() == Again::AfterChange => {
                    return Err(failure.help(
                        "The cluster's data has not changed. If the restore took too long, allow more time with --within.",
                    ));
                }
                done => return done,
            }
        }
    }
}

fn bar(bytes: u64) -> ProgressBar {
    let style = "restore    {bar:40} {bytes}/{total_bytes}  {bytes_per_sec}";
    ProgressBar::new(bytes)
        .with_style(ProgressStyle::with_template(style).expect("a constant template"))
}

fn within(text: &str) -> Result<Duration, String> {
    let most = Duration::from_millis(RESTORE_MS_MAX);
    match values::duration(text)? {
        span if (Duration::from_secs(1)..=most).contains(&span) => Ok(span),
        _ => Err("expected a time from 1s to 1h".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_has_a_second_to_an_hour() {
        assert_eq!(within("90s"), Ok(Duration::from_secs(90)));
        for wrong in ["0s", "2h", "soon"] {
            assert!(within(wrong).is_err(), "{wrong}");
        }
    }
}
