//! Writes log lines on a thread of their own, so that a log that fails or blocks stops nothing.
//!
//! While the log keeps up, the caller waits for its line. So the lines before a crash are not lost. Once a line is late,
//! no caller waits until the queue is empty again.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, Write},
    sync::{Arc, Condvar, Mutex, MutexGuard},
    thread,
    time::Duration,
};

use tracing::{Level, Metadata, callsite::Identifier, field::FieldSet, metadata::Kind};
use tracing_subscriber::fmt::MakeWriter;

use crate::log::warn;
use crate::model::Unpoisoned as _;

/// How long a caller waits for its line. This is far below the timeouts of Raft and leases.
const WRITTEN_WITHIN: Duration = Duration::from_millis(5);

/// How many bytes may wait: about 5,000 lines. Further lines are dropped.
const QUEUED_BYTES_MAX: usize = 1024 * 1024;

/// How often a full pipe is tried again if it does not block. Node.js switches a pipe that it shares to that mode.
const RETRY_EVERY: Duration = Duration::from_millis(20);

/// How many written lines are remembered. A reader of the log's file is only milliseconds behind.
const RECENT_LINES_MAX: usize = 64;

/// The lines that wait for the log. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct LogQueue(Arc<(Mutex<QueuedLines>, Condvar)>);

#[derive(Debug, Default)]
struct QueuedLines {
    lines: VecDeque<(Option<LineSource>, Vec<u8>)>,
    /// Includes the line that is being written.
    bytes: usize,
    is_late: bool,
    /// The lines that were dropped since the log last worked.
    dropped: u64,
    /// The last lines that were written, the newest first.
    recent: VecDeque<Vec<u8>>,
}

/// What a writer may choose its destination by.
type LineSource = (Level, String, Identifier);

/// Takes one line.
#[derive(Debug)]
pub(super) struct QueuedLine<'a>(&'a LogQueue, Option<LineSource>);

impl LogQueue {
    /// Writes the lines to `writer`. Never returns.
    pub(super) fn write_to<W: for<'a> MakeWriter<'a>>(&self, writer: &W) {
        loop {
            let next = self.0.1.wait_while(self.queued(), |queued| queued.lines.is_empty());
            let Some((source, line)) = next.unpoisoned().lines.pop_front() else { continue };
            self.queued().remember(&line);
            let is_written = write_line(destination(writer, source), &line).is_ok();
            let mut queued = self.queued();
            queued.bytes -= line.len();
            queued.is_late &= queued.bytes > 0;
            self.0.1.notify_all();
            if !is_written {
                queued.count_dropped();
            } else if queued.bytes == 0 && queued.dropped > 0 {
                let lines = std::mem::take(&mut queued.dropped);
                drop(queued);
                warn!(lines, "log lines were dropped, because the log was blocked or failed");
            }
        }
    }

    /// Waits until all lines are written. Returns whether they are.
    pub(super) fn flush(&self, within: Duration) -> bool {
        self.wait(self.queued(), within)
    }

    pub(super) fn dropped(&self) -> u64 {
        self.queued().dropped
    }

    pub(super) fn count_dropped(&self) {
        self.queued().count_dropped();
    }

    pub(super) fn without_own_line<'a>(&self, line: &'a [u8]) -> &'a [u8] {
        self.queued()
            .recent
            .iter()
            .find_map(|own| line.strip_suffix(own.as_slice()))
            .unwrap_or(line)
    }

    pub(super) fn push(&self, source: Option<LineSource>, line: &[u8]) {
        let mut queued = self.queued();
        if queued.bytes >= QUEUED_BYTES_MAX {
            return queued.count_dropped();
        }
        queued.bytes += line.len();
        queued.lines.push_back((source, line.to_vec()));
        self.0.1.notify_all();
        if !queued.is_late {
            self.wait(queued, WRITTEN_WITHIN);
        }
    }

    fn wait(&self, queued: MutexGuard<'_, QueuedLines>, within: Duration) -> bool {
        let (mut queued, _) =
            self.0.1.wait_timeout_while(queued, within, |queued| queued.bytes > 0).unpoisoned();
        queued.is_late = queued.bytes > 0;
        !queued.is_late
    }

    fn queued(&self) -> MutexGuard<'_, QueuedLines> {
        self.0.0.lock().unpoisoned()
    }
}

impl QueuedLines {
    fn remember(&mut self, text: &[u8]) {
        for line in text.split_inclusive(|byte| *byte == b'\n').filter(|line| line.len() > 1) {
            self.recent.push_front(line.to_vec());
        }
        self.recent.truncate(RECENT_LINES_MAX);
    }

    fn count_dropped(&mut self) {
        self.dropped += 1;
        metrics::counter!("apolo_log_lines_dropped_total").increment(1);
    }
}

fn destination<'a, W: MakeWriter<'a>>(writer: &'a W, source: Option<LineSource>) -> W::Writer {
    let Some((level, target, callsite)) = source else { return writer.make_writer() };
    let fields = FieldSet::new(&[], callsite);
    let event = Metadata::new("event", &target, level, None, None, None, fields, Kind::EVENT);
    writer.make_writer_for(&event)
}

/// Writes all bytes, also to a file that does not block.
#[doc(hidden)]
pub fn write_line(mut log: impl Write, mut line: &[u8]) -> io::Result<()> {
    while !line.is_empty() {
        match log.write(line) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => line = &line[written..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(RETRY_EVERY),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = QueuedLine<'a>;

    fn make_writer(&'a self) -> Self::Writer {
        QueuedLine(self, None)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        QueuedLine(self, Some((*event.level(), event.target().to_owned(), event.callsite())))
    }
}

impl Write for QueuedLine<'_> {
    /// An event comes in one piece.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.push(self.1.take(), line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{PipeReader, Read as _};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    fn piped() -> (LogQueue, PipeReader) {
        let queue = LogQueue::default();
        let (reader, writer) = io::pipe().unwrap();
        let lines = queue.clone();
        thread::spawn(move || lines.write_to(&Mutex::new(writer)));
        (queue, reader)
    }

    #[test]
    fn a_blocked_log_keeps_the_first_lines_in_order_and_counts_the_others() {
        let (queue, mut reader) = piped();
        let lines = [1, 2, 3, 4, 5].map(|nth| vec![nth; QUEUED_BYTES_MAX / 2]);

        lines.iter().for_each(|line| queue.push(None, line));

        assert_eq!((queue.dropped(), queue.flush(Duration::ZERO)), (3, false));
        let mut written = vec![0; QUEUED_BYTES_MAX];
        reader.read_exact(&mut written).unwrap();
        assert!(written == lines[..2].concat() && queue.flush(DEADLINE));
        assert_eq!(queue.dropped(), 0);
    }

    #[test]
    fn a_line_that_cannot_be_written_is_counted() {
        let queue = LogQueue::default();
        let lines = queue.clone();
        thread::spawn(move || lines.write_to(&|| io::Cursor::new([0; 2])));

        queue.push(None, b"too long for the disk\n");

        assert!(queue.flush(DEADLINE));
        assert_eq!(queue.dropped(), 1);
    }
}
