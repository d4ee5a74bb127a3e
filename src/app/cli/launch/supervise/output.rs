//! Passes on what a process of the bot writes, and keeps its lines for `apolo logs`.
//!
//! ```text
//!  the bot ──▶ a pipe, or a pseudo-terminal ──▶ a thread ──┬─▶ apolo's own output, unchanged
//!                                                          └─▶ lines.rs ──▶ the node
//! ```
//!
//! Where apolo has a terminal, so has the bot, which thus keeps its colours and its line buffering. An output that blocks
//! holds up the bot, as it would without apolo.

use std::{
    fs::File,
    io::{self, IsTerminal as _, Read as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::fs::{FileTypeExt as _, MetadataExt as _},
    },
    sync::{Arc, Mutex, Weak},
    thread,
    time::Duration,
};

use rustix::{
    fs::{Mode, OFlags, open},
    io::{FdFlags, fcntl_setfd},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{OptionalActions, OutputModes, tcgetattr, tcgetwinsize, tcsetattr, tcsetwinsize},
};
use tokio::{process::Command, time::Instant};

use super::lines::LineSplitter;
use crate::app::node::{BotOutput, ProcessOutput};
use crate::base::model::{UnixMillis, Unpoisoned as _};
use crate::base::telemetry::{count_dropped_line, write_line};

/// As much as a pipe holds, so that a read ends where a write has ended.
const READ_BYTES: usize = 64 * 1024;

/// How long apolo waits at its end for the bot's last output, and how often it looks.
const PASSED_ON_WITHIN: Duration = Duration::from_secs(2);
const PASSED_ON_EVERY: Duration = Duration::from_millis(5);

/// The channels that are still being read.
static CHANNELS: Mutex<Vec<Weak<OutputChannel>>> = Mutex::new(Vec::new());

/// The channels of a process that is about to start.
#[derive(Debug)]
pub(super) struct OutputCapture(Vec<OutputChannel>);

#[derive(Debug)]
struct OutputChannel {
    source: File,
    destination: File,
}

impl OutputCapture {
    /// Redirects the command. Output and errors share a channel if they go to the same place, which keeps their order.
    pub(super) fn of(command: &mut Command) -> io::Result<Self> {
        let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let errors = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let (one, other) = (output.metadata()?, errors.metadata()?);
        let (first, output) = OutputChannel::to(output)?;
        let mut channels = vec![first];
        if (one.dev(), one.ino()) == (other.dev(), other.ino()) {
            command.stderr(output.try_clone()?);
        } else {
            let (second, errors) = OutputChannel::to(errors)?;
            command.stderr(errors);
            channels.push(second);
        }
        // Node.js writes to a file at once, but drops at its exit what it has queued for a pipe.
        if [one, other].iter().any(|it| it.is_file() || it.file_type().is_char_device()) {
            command.env("APOLO_BLOCKING_OUTPUT", "1");
        }
        command.stdout(output);
        Ok(Self(channels))
    }

    /// Reads until the process and its children have ended.
    pub(super) fn start(
        self,
        node: &BotOutput,
        pid: u32,
        bot_shard: Option<u32>,
    ) -> io::Result<()> {
        let (kept, mut channels) = (node.of_process(pid, bot_shard), CHANNELS.lock().unpoisoned());
        channels.retain(|it| it.strong_count() > 0);
        for channel in self.0.into_iter().map(Arc::new) {
            channels.push(Arc::downgrade(&channel));
            let (kept, lines) = (kept.clone(), LineSplitter::new(Arc::clone(&node.secrets)));
            thread::Builder::new()
                .name("bot-output".to_owned())
                .spawn(move || channel.pass_on(lines, &kept))?;
        }
        Ok(())
    }
}

/// Gives the bot's terminals the size of apolo's.
pub(super) fn resize_terminals() {
    CHANNELS.lock().unpoisoned().iter().filter_map(Weak::upgrade).for_each(|it| it.resize());
}

/// Waits until the output of the ended processes has been passed on.
pub(in crate::app::cli) fn flush_bot_output() {
    let began = Instant::now();
    let is_read = || CHANNELS.lock().unpoisoned().iter().any(|it| it.strong_count() > 0);
    while is_read() && began.elapsed() < PASSED_ON_WITHIN {
        thread::sleep(PASSED_ON_EVERY);
    }
}

impl OutputChannel {
    /// Also returns the bot's end.
    fn to(destination: File) -> io::Result<(Self, OwnedFd)> {
        let (source, end): (OwnedFd, OwnedFd) = if destination.is_terminal() {
            pseudo_terminal()?
        } else {
            io::pipe().map(|(reader, writer)| (reader.into(), writer.into()))?
        };
        let channel = Self { source: source.into(), destination };
        channel.resize();
        Ok((channel, end))
    }

    fn resize(&self) {
        let _ = tcgetwinsize(&self.destination).and_then(|size| tcsetwinsize(&self.source, size));
    }

    fn pass_on(&self, mut lines: LineSplitter, kept: &ProcessOutput) {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let count = match (&self.source).read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // A pseudo-terminal ends with an error.
                Ok(0) | Err(_) => break,
                Ok(count) => count,
            };
            let (parts, now) =
                (buffer[..count].split_inclusive(|byte| *byte == b'\n'), UnixMillis::now());
            parts.clone().filter_map(|it| lines.take(it)).for_each(|line| kept.push(line, now));
            // Line by line, because a pipe mixes long writes with those of others. A closed output must not end the bot.
            parts.for_each(|it| {
                write_line(&self.destination, it).unwrap_or_else(|_| count_dropped_line())
            });
        }
        if let Some(line) = lines.finish() {
            kept.push(line, UnixMillis::now());
        }
    }
}

/// apolo's end and the bot's end of a terminal that changes no byte.
fn pseudo_terminal() -> io::Result<(OwnedFd, OwnedFd)> {
    let own = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    fcntl_setfd(&own, FdFlags::CLOEXEC)?;
    grantpt(&own)?;
    unlockpt(&own)?;
    let name = ptsname(&own, Vec::<u8>::new())?;
    let end =
        open(name.as_c_str(), OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?;
    let mut modes = tcgetattr(&end)?;
    modes.output_modes.remove(OutputModes::OPOST);
    tcsetattr(&end, OptionalActions::Now, &modes)?;
    Ok((own, end))
}
