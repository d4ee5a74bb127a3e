//! Passes on what a process of the bot writes, and keeps its lines for `apolo logs`.
//!
//! The bot gets the kind of descriptor that apolo has, because runtimes buffer, block and colour by that kind.
//!
//! ```text
//!  the bot ──▶ a pipe, socket or pseudo-terminal ──▶ a thread ──┬─▶ apolo's own output, unchanged
//!                                                               └─▶ lines.rs ──▶ the node
//!  the bot ──▶ apolo's own file ──▶ log_file.rs ──▶ lines.rs ──▶ the node
//! ```
//!
//! An output that blocks holds up the bot, as it would without apolo.

use std::{
    fs::File,
    io::{self, IsTerminal as _, Read as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{
            fs::{FileTypeExt as _, MetadataExt as _},
            net::UnixStream,
        },
    },
    sync::{
        Arc, LazyLock, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::Pid,
    termios::{Termios, tcgetattr, tcgetwinsize, tcsetwinsize},
};
use socket2::SockRef;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use super::{
    lines::LineSplitter,
    log_file::{FileWriter, LogFile},
    terminal::{mirror_modes, pseudo_terminal},
};
use crate::app::node::{BotOutput, ProcessOutput};
use apolo_base::config::Environment;
use apolo_base::model::{UnixMillis, Unpoisoned as _};
use apolo_base::telemetry::{count_dropped_line, write_line};

/// As much as a pipe holds, so that a read ends where a write has ended.
const READ_BYTES: usize = 64 * 1024;

/// How long apolo waits for a process's last output, and how often it looks. Only a blocked output takes that long.
const PASSED_ON_WITHIN: Duration = Duration::from_secs(2);
const PASSED_ON_EVERY: Duration = Duration::from_millis(5);

/// The channels that are still being read.
static CHANNELS: Mutex<Vec<Weak<OutputChannel>>> = Mutex::new(Vec::new());

/// apolo's output and its errors, if they are files.
static FILES: [LazyLock<io::Result<LogFile>>; 2] =
    [LazyLock::new(|| LogFile::follow(1)), LazyLock::new(|| LogFile::follow(2))];

/// The streams of a process that is about to start.
#[derive(Debug, Default)]
pub(super) struct OutputCapture {
    channels: Vec<OutputChannel>,
    /// Each with the process's descriptor and its offset.
    files: Vec<(&'static LogFile, File, u64)>,
}

#[derive(Debug)]
struct OutputChannel {
    source: File,
    destination: File,
    /// Those with which a pseudo-terminal has begun.
    modes: Option<Termios>,
    /// Set from before a read until its bytes are written.
    is_busy: AtomicBool,
}

/// The streams of a process that has started.
#[derive(Debug, Default)]
pub(super) struct PassedOutput {
    channels: Vec<Weak<OutputChannel>>,
    deadline: Option<Instant>,
}

impl OutputCapture {
    /// Redirects the command. Output and errors share a channel if they go to the same place, which keeps their order.
    pub(super) fn of(command: &mut Command) -> io::Result<Self> {
        let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let errors = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let identity = |file: &File| {
            file.metadata().map(|metadata| format!("{}:{}", metadata.dev(), metadata.ino()))
        };
        let mut this = Self::default();
        let of_errors = identity(&errors)?;
        let is_shared = identity(&output)? == of_errors;
        let errors = this.add(errors, &FILES[1])?;
        let output = if is_shared { errors.try_clone()? } else { this.add(output, &FILES[0])? };
        // By this variable, a logger finds out that it writes to systemd's journal.
        if Environment::of_process()
            .raw("JOURNAL_STREAM")
            .is_some_and(|stream| *stream == *of_errors)
        {
            command.env("JOURNAL_STREAM", identity(&errors)?);
        }
        command.stdout(output).stderr(errors);
        Ok(this)
    }

    /// Returns the bot's end of a stream.
    fn add(
        &mut self,
        destination: File,
        file: &'static LazyLock<io::Result<LogFile>>,
    ) -> io::Result<File> {
        let kind = destination.metadata()?.file_type();
        if kind.is_file() {
            let file = file
                .as_ref()
                .map_err(|error| io::Error::other(format!("can't read the log file: {error}")))?;
            let (end, offset) = file.open(destination)?;
            self.files.push((file, end.try_clone()?, offset));
            return Ok(end);
        }
        let (source, end): (OwnedFd, OwnedFd) = if destination.is_terminal() {
            pseudo_terminal(&destination)?
        } else if kind.is_socket() {
            socket_pair(&destination)?
        } else {
            io::pipe().map(|(reader, writer)| (reader.into(), writer.into()))?
        };
        let modes = tcgetattr(&end).ok();
        let is_busy = AtomicBool::new(false);
        let channel = OutputChannel { source: source.into(), destination, modes, is_busy };
        channel.resize();
        self.channels.push(channel);
        Ok(end.into())
    }

    /// Reads until the process and its children have ended.
    pub(super) fn start(
        self,
        node: &BotOutput,
        pid: u32,
        bot_shard: Option<u32>,
    ) -> io::Result<PassedOutput> {
        let kept = node.of_process(pid, bot_shard);
        let mut channels = CHANNELS.lock().unpoisoned();
        channels.retain(|channel| channel.strong_count() > 0);
        let group = Pid::from_raw(pid.cast_signed()).expect("no process has the id 0");
        for (file, end, offset) in self.files {
            let kept = kept.clone();
            let lines = LineSplitter::new(Arc::clone(&node.secrets));
            file.add(FileWriter { group, end, offset, lines, kept });
        }
        let mut passed = PassedOutput::default();
        for channel in self.channels.into_iter().map(Arc::new) {
            channels.push(Arc::downgrade(&channel));
            passed.channels.push(Arc::downgrade(&channel));
            let kept = kept.clone();
            let lines = LineSplitter::new(Arc::clone(&node.secrets));
            thread::Builder::new()
                .name("bot-output".to_owned())
                .spawn(move || channel.pass_on(lines, &kept))?;
        }
        Ok(passed)
    }
}

impl PassedOutput {
    /// Waits until all that the ended process wrote has been passed on. Cancel safe.
    pub(super) async fn catch_up(&mut self) {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + PASSED_ON_WITHIN);
        let is_behind =
            || self.channels.iter().filter_map(Weak::upgrade).any(|channel| channel.is_behind());
        while is_behind() && Instant::now() < deadline {
            sleep(PASSED_ON_EVERY).await;
        }
    }
}

/// Gives the bot's terminals the size of apolo's.
pub(super) fn resize_terminals() {
    CHANNELS
        .lock()
        .unpoisoned()
        .iter()
        .filter_map(Weak::upgrade)
        .for_each(|channel| channel.resize());
}

/// Waits until the output of the ended processes has been passed on.
pub(in crate::app::cli) fn flush_bot_output() {
    let began = Instant::now();
    let is_read = || CHANNELS.lock().unpoisoned().iter().any(|channel| channel.strong_count() > 0);
    while is_read() && began.elapsed() < PASSED_ON_WITHIN {
        thread::sleep(PASSED_ON_EVERY);
    }
}

impl OutputChannel {
    fn resize(&self) {
        let _ = tcgetwinsize(&self.destination).and_then(|size| tcsetwinsize(&self.source, size));
    }

    /// Whether bytes wait to be read, or else to be written. They move that way, so the order of the checks matters.
    fn is_behind(&self) -> bool {
        poll(&mut [PollFd::new(&self.source, PollFlags::IN)], Some(&Timespec::default())) != Ok(0)
            || self.is_busy.load(Ordering::SeqCst)
    }

    fn pass_on(&self, mut lines: LineSplitter, kept: &ProcessOutput) {
        let mut buffer = vec![0; READ_BYTES];
        let mut modes = self.modes.clone();
        loop {
            self.is_busy.store(false, Ordering::SeqCst);
            if let Some(known) = &mut modes {
                mirror_modes(&self.source, known, &self.destination);
            }
            if poll(&mut [PollFd::new(&self.source, PollFlags::IN)], None) == Err(Errno::INTR) {
                continue;
            }
            self.is_busy.store(true, Ordering::SeqCst);
            let count = match (&self.source).read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // A pseudo-terminal ends with an error.
                Ok(0) | Err(_) => break,
                Ok(count) => count,
            };
            let parts = buffer[..count].split_inclusive(|byte| *byte == b'\n');
            let now = UnixMillis::now();
            parts.clone().filter_map(|part| lines.take(part)).for_each(|line| kept.push(line, now));
            // Line by line, because a pipe mixes long writes with those of others. A closed output must not end the bot.
            parts.for_each(|part| {
                write_line(&self.destination, part).unwrap_or_else(|_| count_dropped_line())
            });
        }
        if let Some(line) = lines.finish() {
            kept.push(line, UnixMillis::now());
        }
    }
}

/// apolo's end and the bot's end of a socket that holds as much as `like`. At its exit, Node.js drops what has not fitted.
fn socket_pair(like: &File) -> io::Result<(OwnedFd, OwnedFd)> {
    let (own, end) = UnixStream::pair()?;
    let size = SockRef::from(like).send_buffer_size();
    let _ = size.and_then(|size| SockRef::from(&end).set_send_buffer_size(size));
    Ok((own.into(), end.into()))
}
