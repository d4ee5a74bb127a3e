//! Describes a backup for people and for scripts.

use std::{fmt::Write as _, path::Path};

use serde::Serialize;

use crate::app::cli::output::{date, thousands};
use apolo_consensus::state::kv::TOTAL_BYTES_MAX;
use apolo_services::backup::{
    Backup, BackupCounts, BackupHeader, JobCounts, VERSION, VERSION_WITHOUT_JOBS,
};

/// A backup file and its header.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BackupSummary<'a> {
    file: String,
    format: u32,
    file_bytes: usize,
    #[serde(flatten)]
    header: &'a BackupHeader,
    #[serde(flatten)]
    jobs: JobCounts,
}

impl<'a> BackupSummary<'a> {
    pub(super) fn new(file: &Path, bytes: usize, header: &'a BackupHeader) -> Self {
        let file = file.display().to_string();
        let jobs = JobCounts::default();
        Self { file, format: VERSION_WITHOUT_JOBS, file_bytes: bytes, header, jobs }
    }

    /// The same with the backup's jobs, if it has any.
    pub(super) fn with_jobs(self, backup: &Backup<'_>) -> Self {
        match &backup.jobs {
            Some(jobs) => Self { format: VERSION, jobs: jobs.header.counts, ..self },
            None => self,
        }
    }

    /// Its jobs and schedules in words. `None` if the format has none.
    fn jobs(&self) -> Option<String> {
        (self.format != VERSION_WITHOUT_JOBS).then(|| jobs(self.jobs))
    }

    /// The summary, in one line.
    pub(super) fn summary(&self) -> String {
        let to = if self.file == "-" { String::new() } else { format!(" in {}", self.file) };
        let BackupHeader { counts, revision, .. } = self.header;
        let jobs = self.jobs().map(|jobs| format!(", with {jobs}")).unwrap_or_default();
        format!(
            "backed up {} at revision {}{jobs}: {} bytes{to}",
            keys(counts),
            thousands(*revision),
            thousands(self.file_bytes as u64)
        )
    }

    /// All details, one in each line.
    pub(super) fn table(&self) -> String {
        let BackupHeader { cluster, made_at, apolo, revision, counts, bytes, locks } = self.header;
        let mut text = String::new();
        let mut row = |name: &str, what: &str| {
            let _ = writeln!(text, "{name:<10} {what}");
        };
        let size = thousands(self.file_bytes as u64);
        row(
            "file",
            &format!("{}: complete, {size} bytes, format version {}", self.file, self.format),
        );
        row(
            "made",
            &format!("{} by apolo {apolo}", date(*made_at, humantime::format_rfc3339_seconds)),
        );
        row("cluster", &cluster.to_string());
        row("revision", &thousands(*revision));
        row("holds", &keys(counts));
        let bytes = thousands(*bytes);
        let most = thousands(TOTAL_BYTES_MAX);
        row("uses", &format!("{bytes} of the {most} bytes that a cluster can store"));
        if let Some(jobs) = self.jobs() {
            row("with", &jobs);
        }
        if *locks > 0 {
            row("without", &many(*locks, "held lock"));
        }
        text
    }
}

/// A number with its noun: `1 key`, `2,000 keys`.
pub(super) fn many(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {what}{plural}", thousands(number))
}

/// `3 jobs and 1 schedule`.
pub(super) fn jobs(counts: JobCounts) -> String {
    format!("{} and {}", many(counts.jobs, "job"), many(counts.schedules, "schedule"))
}

fn keys(counts: &BackupCounts) -> String {
    let BackupCounts { values, counters, leaderboards, members } = *counts;
    let mut parts = Vec::new();
    if values > 0 {
        parts.push(many(values, "value"));
    }
    if counters > 0 {
        parts.push(many(counters, "counter"));
    }
    if leaderboards > 0 {
        let members = many(members, "member");
        parts.push(format!("{} of {members}", many(leaderboards, "leaderboard")));
    }
    match parts.pop() {
        None => "no keys".to_owned(),
        Some(only) if parts.is_empty() => only,
        Some(last) => format!("{} and {last}", parts.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{ClusterId, UnixMillis};

    fn header(counts: BackupCounts) -> BackupHeader {
        BackupHeader {
            cluster: ClusterId(Uuid::from_u128(0x42)),
            made_at: UnixMillis(1_790_000_000_123),
            apolo: "0.1.0".to_owned(),
            revision: 4_711,
            counts,
            bytes: 12_345,
            locks: 1,
        }
    }

    #[test]
    fn a_backup_says_what_it_is() {
        let counts = BackupCounts { values: 1_000, counters: 1, leaderboards: 2, members: 70 };
        let header = header(counts);
        let shown = BackupSummary::new(Path::new("bot.apolo"), 98_765, &header);

        let expected = "\
file       bot.apolo: complete, 98,765 bytes, format version 1
made       2026-09-21T14:13:20Z by apolo 0.1.0
cluster    00000000-0000-0000-0000-000000000042
revision   4,711
holds      1,000 values, 1 counter and 2 leaderboards of 70 members
uses       12,345 of the 67,108,864 bytes that a cluster can store
without    1 held lock
";
        assert_eq!(shown.table(), expected);
        assert_eq!(
            shown.summary(),
            "backed up 1,000 values, 1 counter and 2 leaderboards of 70 members at revision 4,711: 98,765 bytes in bot.apolo"
        );
    }

    #[test]
    fn nothing_is_a_backup_too() {
        let header = header(BackupCounts::default());
        let shown = BackupSummary::new(Path::new("-"), 70, &header);

        assert_eq!(shown.summary(), "backed up no keys at revision 4,711: 70 bytes");
    }
}
