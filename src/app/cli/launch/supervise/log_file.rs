//! Reads along in a file to which the bot writes by itself.
//!
//! Each process appends through a descriptor of its own, whose offset shows where its last write has ended. The bytes
//! before that offset count as its output. So a line can get the wrong process only if two take turns between two looks.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom},
    os::fd::RawFd,
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::{
    fs::{OFlags, fcntl_getfl, fcntl_setfl},
    io::Errno,
    process::{Pid, test_kill_process, test_kill_process_group},
};
use tokio::time::Instant;

use super::lines::LineSplitter;
use crate::app::node::ProcessOutput;
use apolo_base::model::UnixMillis;
use apolo_base::telemetry::without_own_line;

const LOOK_EVERY: Duration = Duration::from_millis(25);

/// The same once the only process has run for [`SETTLES_FOR`]. No deploy waits for its last lines then.
const SETTLED_LOOK_EVERY: Duration = Duration::from_millis(250);
const SETTLES_FOR: Duration = Duration::from_secs(60);

/// The most bytes of a line that are held at once.
const PART_BYTES_MAX: u64 = 64 * 1024;

/// apolo's own output or error stream, which is a file.
#[derive(Debug)]
pub(super) struct LogFile {
    path: String,
    writers: mpsc::Sender<FileWriter>,
}

/// A process of the bot, with its children.
#[derive(Debug)]
pub(super) struct FileWriter {
    pub(super) group: Pid,
    /// Shares its offset with the process.
    pub(super) end: File,
    /// At the last look, or before the start.
    pub(super) offset: u64,
    pub(super) lines: LineSplitter,
    pub(super) kept: ProcessOutput,
}

#[derive(Debug)]
struct FileReader {
    file: File,
    /// The newest first.
    writers: Vec<FileWriter>,
    /// Where the bot's last known write has ended.
    taken: u64,
    /// From there to here, only others have written.
    skipped: u64,
}

impl LogFile {
    /// Starts the thread that reads the file of this descriptor.
    pub(super) fn follow(descriptor: RawFd) -> io::Result<Self> {
        let path = format!("/proc/self/fd/{descriptor}");
        let (writers, added) = mpsc::channel();
        let reader =
            FileReader { file: File::open(&path)?, writers: Vec::new(), taken: 0, skipped: 0 };
        thread::Builder::new().name("bot-output".to_owned()).spawn(move || reader.run(&added))?;
        Ok(Self { path, writers })
    }

    /// The descriptor for a new process, and its offset. `own` is apolo's.
    pub(super) fn open(&self, own: File) -> io::Result<(File, u64)> {
        // Otherwise apolo would overwrite the bot's lines.
        fcntl_setfl(&own, fcntl_getfl(&own)? | OFlags::APPEND)?;
        // systemd opens the file as root. All processes then share one offset, and the newest one gets the lines.
        let mut end = File::options().append(true).open(&self.path).unwrap_or(own);
        end.seek(SeekFrom::End(0)).map(|offset| (end, offset))
    }

    pub(super) fn add(&self, writer: FileWriter) {
        let _ = self.writers.send(writer);
    }
}

impl FileReader {
    fn run(mut self, added: &mpsc::Receiver<FileWriter>) {
        let mut started = Instant::now();
        loop {
            let is_settled = self.writers.len() <= 1 && started.elapsed() >= SETTLES_FOR;
            match added.recv_timeout(if is_settled { SETTLED_LOOK_EVERY } else { LOOK_EVERY }) {
                Ok(writer) => {
                    started = Instant::now();
                    if self.writers.is_empty() || writer.offset < self.skipped {
                        self.skipped = writer.offset;
                    }
                    self.writers.insert(0, writer);
                }
                Err(mpsc::RecvTimeoutError::Timeout) if self.writers.is_empty() => {}
                Err(mpsc::RecvTimeoutError::Timeout) => self.look(),
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn look(&mut self) {
        // 1. These come before the offsets, so that no write is missed.
        let is_gone = |group: &Pid| {
            [test_kill_process, test_kill_process_group]
                .iter()
                .all(|test| test(*group) == Err(Errno::SRCH))
        };
        let ended: Vec<_> =
            self.writers.iter().map(|writer| writer.group).filter(is_gone).collect();
        let Ok(length) = self.file.metadata().map(|metadata| metadata.len()) else { return };
        if length < self.taken.max(self.skipped) {
            // The file was emptied, as by logrotate.
            self.taken = 0;
            self.skipped = 0;
        }
        // 2. Give each process what lies before its offset.
        let mut moved: Vec<_> = self
            .writers
            .iter_mut()
            .filter_map(|writer| writer.has_moved().then_some(writer))
            .collect();
        moved.sort_by_key(|writer| writer.offset);
        for writer in moved {
            let _ = writer.read(&self.file, self.taken.max(self.skipped));
            self.taken = self.taken.max(writer.offset);
        }
        self.skipped = length;
        for FileWriter { lines, kept, .. } in
            self.writers.extract_if(.., |writer| ended.contains(&writer.group))
        {
            lines.finish().into_iter().for_each(|line| kept.push(line, UnixMillis::now()));
        }
    }
}

impl FileWriter {
    fn has_moved(&mut self) -> bool {
        self.end
            .stream_position()
            .is_ok_and(|position| std::mem::replace(&mut self.offset, position) != position)
    }

    fn read(&mut self, mut file: &File, from: u64) -> io::Result<()> {
        file.seek(SeekFrom::Start(from))?;
        let mut written = BufReader::new(file.take(self.offset.saturating_sub(from)));
        let mut part = Vec::new();
        let now = UnixMillis::now();
        while (&mut written).take(PART_BYTES_MAX).read_until(b'\n', &mut part)? > 0 {
            if let Some(line) = self.lines.take(without_own_line(&part)) {
                self.kept.push(line, now);
            }
            part.clear();
        }
        Ok(())
    }
}
