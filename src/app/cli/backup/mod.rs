//! `apolo backup` and `apolo restore`: the key-value data and the jobs as a file.
//!
//! A backup is read back and checked before the command reports success. A restore checks the whole file before it
//! sends anything to the cluster.

mod file;
mod jobs;
mod restore;
mod show;

pub(super) use restore::{Arguments as RestoreArguments, run as restore};

use std::{
    io::{self, IsTerminal as _, Write as _},
    path::PathBuf,
};

use indicatif::{ProgressBar, ProgressStyle};

use super::{
    CommandFailure,
    client::ApiClient,
    configure::{configure, warn},
    output::{pretty_json, say_bytes},
    values,
};
use apolo_base::config::ClientFlags;
use apolo_base::model::escaped;
use apolo_services::backup::{FILE_BYTES_MAX, read};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
The file holds all key-value data (values, counters and leaderboards), jobs,
schedules and limits of queues as they were at one moment, with every change
that was answered before. The cluster keeps running. Only your user can read
the file (mode 0600). It is not encrypted.

It does not hold the state of the cluster itself: assignments, sessions,
checkpoints, used identifies, members, certificates, join tokens and held locks.
In another cluster, these would be useless or harmful.

If a whole cluster is lost, form a new one on empty volumes with `apolo join`,
then run `apolo restore FILE` on any node. Each shard identifies once.

Examples:
  apolo backup bot.apolo                   back up the node in ./apolo-data
  apolo backup bot.apolo --force           replace the last backup once the new one is complete
  apolo backup - | age -r KEY > bot.age    pipe the backup to another program
  apolo restore bot.apolo --check          check a backup, and show what it holds

With --endpoint, this needs APOLO_API_TOKEN.")]
pub(super) struct Arguments {
    /// File to write, or `-` for stdout
    #[arg(value_parser = values::path())]
    file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    #[arg(long = "file-version", hide = true, value_parser = refuse_file_version)]
    _file_version: Option<String>,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: ClientFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { file, force, json, flags, .. } = arguments;
    let to_stdout = file.as_os_str() == "-";
    if to_stdout && io::stdout().is_terminal() {
        return Err(CommandFailure::usage("a backup is binary, and stdout is a terminal")
            .help("Name a file, or pipe the backup to a program: `apolo backup - | …`."));
    }
    if !to_stdout {
        file::check(&file, force)?;
    }
    let client = ApiClient::new(&configure(flags)?)?;
    let bar = spinner();
    let bytes = client.download("backup", FILE_BYTES_MAX, |seen| bar.set_position(seen)).await;
    bar.finish_and_clear();
    let bytes = bytes?;
    let backup = read(&bytes).map_err(|error| {
        CommandFailure::failed(format!("the backup arrived incomplete or damaged: {error}"))
            .help("Nothing was written. Try again, or ask another node.")
    })?;
    if backup.header.lacks_jobs() {
        warn(
            "the node runs an earlier release, and has left out the jobs and schedules; make the backup with that release and --file-version 2",
        );
    }
    if to_stdout {
        say_bytes(&bytes)?;
    } else {
        file::place(&file, &bytes, force)?;
    }
    let shown = show::BackupSummary::new(&file, bytes.len(), &backup.header).with_jobs(&backup);
    let text = if json { pretty_json(&shown)? } else { escaped(&shown.summary()).into_owned() };
    // If the backup goes to stdout, the summary goes to stderr.
    let text = format!("{text}\n");
    if to_stdout {
        let _ = io::stderr().lock().write_all(text.as_bytes());
        return Ok(());
    }
    say_bytes(text.as_bytes())
}

fn refuse_file_version(_: &str) -> Result<String, &'static str> {
    Err("this flag is gone: leave it out. Every release from 0.2.0 on restores the file")
}

fn spinner() -> ProgressBar {
    let bar = ProgressBar::no_length();
    let style = "backup     {spinner} {bytes}  {bytes_per_sec}";
    bar.with_style(ProgressStyle::with_template(style).expect("a constant template"))
}
