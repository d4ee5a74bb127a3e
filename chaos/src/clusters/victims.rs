//! Starts the victim bot as a cluster's node, and reads what its processes have recorded.

use std::{io, path::PathBuf};

use apolo::Format;

use super::cluster::Cluster;
use crate::kills::{Life, Record, Records};

impl Cluster {
    /// Starts a node that is not running.
    pub(crate) fn run(&mut self, nth: usize) -> io::Result<()> {
        self.run_reading(nth, None)
    }

    /// Starts a node that says that it reads no newer data format than this, or than its program does.
    pub(super) fn run_reading(&mut self, nth: usize, format_max: Option<Format>) -> io::Result<()> {
        let records = self.nodes.file(nth, &format!("{}.records", self.lives[nth].len()));
        let mut command = self.nodes.command(nth);
        command.args(["victim", "--records"]).arg(&records).arg("--storm").arg(self.storm_of(nth));
        if let Some(jobs) = &self.jobs {
            command.arg("--jobs").arg(jobs);
        }
        command
            // With this intent, the nodes also count members who join and leave.
            .env("DISCORD_INTENTS", "UNPRIVILEGED,GUILD_MEMBERS")
            .env("APOLO_VOTERS", self.nodes.count().min(5).to_string())
            .envs(format_max.map(|format| ("APOLO_FORMAT_MAX", format.to_string())));
        self.nodes.spawn(nth, command)?;
        self.lives[nth].push(records);
        Ok(())
    }

    /// Lets the bots run jobs, from each node's next start on. They also add jobs while the returned file exists.
    pub(super) fn add_jobs(&mut self) -> PathBuf {
        self.jobs.insert(self.nodes.file(0, "adds")).clone()
    }

    /// The files with what each process of a node has recorded about jobs.
    pub(super) fn job_records(&self, nth: usize) -> Vec<PathBuf> {
        self.lives[nth].iter().map(|records| records.with_extension("jobs")).collect()
    }

    /// The node sends as many requests as it can while this file exists.
    pub(super) fn storm_of(&self, nth: usize) -> PathBuf {
        self.nodes.file(nth, "storm")
    }

    /// The records of all processes.
    pub(crate) fn lives(&self) -> Vec<Life> {
        let files = self.lives.iter().flatten();
        files.map(|file| Life { records: Records::read(file), began_ms: 0 }).collect()
    }

    /// The records that the node's last process has written so far.
    pub(crate) fn last_life(&self, nth: usize) -> Vec<Record> {
        self.lives[nth].last().map(|file| Records::read(file)).unwrap_or_default()
    }
}
