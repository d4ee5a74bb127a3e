//! The file of a shard's guilds. Records are appended, and read by their position.
//!
//! `record` is their format, `pack` compresses the guilds in them, `change` encodes their changes, and `index` knows
//! where each guild's records are.

pub(super) mod change;
pub(super) mod index;
pub(super) mod pack;
pub(super) mod record;

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufReader, Seek as _, SeekFrom},
    ops::Range,
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use apolo_base::model::Sequence;
use record::{HEAD, READY, RecordHead, RecordKind};

/// Only the node's user may access the files, because they contain people's names.
const MODE: u32 = 0o600;

/// The buffer is written when it has this many bytes, so that a burst of guilds does not fill the memory.
const BUFFER_MAX: usize = 1024 * 1024;

/// How many bytes of the buffer stay allocated between two writes.
const BUFFER_KEPT: usize = 16 * 1024;

/// How many bytes a check reads at a time.
const CHECK_BUFFER: usize = 64 * 1024;

/// A write within one page is either complete or missing, even if the process is killed during it.
const PAGE: u64 = 4096;

/// The position, length and kind of a record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct RecordPlace {
    at: u64,
    body: u32,
    pub(super) kind: RecordKind,
}

impl RecordPlace {
    /// The length of the whole record.
    pub(super) const fn bytes(self) -> u64 {
        HEAD as u64 + self.body as u64
    }
}

/// A file of records.
#[derive(Debug)]
pub(super) struct RecordFile {
    path: PathBuf,
    file: RecordReader,
    /// How much of the file is written.
    end: u64,
    /// The bytes that are not written to the file yet.
    buffer: Vec<u8>,
    /// Whether the last record is a [`RecordKind::Position`], which the next one may overwrite.
    ends_with_position: bool,
    /// The records that the current check has not read yet.
    unchecked: Range<u64>,
    /// Why the file was cut off when it was opened, unless it only ended in the middle of an event.
    pub(super) found_damage: Option<io::Error>,
}

/// Reads written records, even after another file has replaced this one.
#[derive(Clone, Debug)]
pub(super) struct RecordReader(Arc<File>);

impl RecordReader {
    /// Reads the body of a record.
    pub(super) fn read(&self, place: RecordPlace) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; HEAD + place.body as usize];
        self.0.read_exact_at(&mut bytes, place.at)?;
        let record = bytes.split_first_chunk().and_then(|(head, body)| record::decode(head, body));
        record.ok_or_else(damaged)?;
        bytes.drain(..HEAD);
        Ok(bytes)
    }
}

impl RecordFile {
    /// Opens or creates a file. Passes each record to `see`, until that returns `false`, together with the first
    /// `shown(kind)` bytes of its body.
    ///
    /// The file is cut off after the last complete event. What follows was being written when the process was killed,
    /// or was lost by the disk.
    pub(super) fn open(
        path: &Path,
        shown: impl Fn(RecordKind) -> usize,
        mut see: impl FnMut(RecordHead, RecordPlace, &[u8]) -> bool,
    ) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file =
            options.read(true).write(true).create(true).truncate(false).mode(MODE).open(path)?;
        let length = file.metadata()?.len();
        let mut reader = BufReader::with_capacity(BUFFER_MAX, &file);
        let mut at = 0;
        let mut end = 0;
        let mut ends_with_position = false;
        let mut dispatch = Vec::new();
        let mut body = Vec::new();
        let found_damage = loop {
            let (head, place) = match next(&mut reader, at, length, &mut body) {
                Ok(Some(record)) => record,
                end => break end.err(),
            };
            at += place.bytes();
            dispatch.push((head, place, body[..body.len().min(shown(head.kind))].to_vec()));
            if !head.is_last {
                continue;
            }
            if !dispatch.drain(..).all(|(head, place, body)| see(head, place, &body)) {
                break None;
            }
            end = at;
            ends_with_position = head.kind == RecordKind::Position;
        };
        if end < length {
            file.set_len(end)?;
        }
        Ok(Self { end, ends_with_position, found_damage, ..Self::empty(path.to_owned(), file) })
    }

    fn empty(path: PathBuf, file: File) -> Self {
        Self {
            path,
            file: RecordReader(Arc::new(file)),
            end: 0,
            buffer: Vec::new(),
            ends_with_position: false,
            unchecked: 0..0,
            found_damage: None,
        }
    }

    /// The length of the file, including the buffer.
    pub(super) const fn bytes(&self) -> u64 {
        self.end + self.buffer.len() as u64
    }

    /// Appends a record. It is written by the next [`RecordFile::flush`] at the latest.
    pub(super) fn add(&mut self, head: RecordHead, body: &[&[u8]]) -> io::Result<RecordPlace> {
        let at = self.bytes();
        record::encode(&mut self.buffer, head, body);
        self.ends_with_position = head.kind == RecordKind::Position;
        let place =
            RecordPlace { at, body: (self.bytes() - at) as u32 - HEAD as u32, kind: head.kind };
        if self.buffer.len() >= BUFFER_MAX {
            self.flush()?;
        }
        Ok(place)
    }

    /// Notes that all events up to `sequence` were taken. If the last record is such a note, it is overwritten.
    pub(super) fn note_position(&mut self, sequence: Sequence) -> io::Result<()> {
        let head = RecordHead { kind: RecordKind::Position, is_last: true, sequence, guild: READY };
        let last = self.end.saturating_sub(HEAD as u64);
        let is_within_page = last / PAGE == self.end.saturating_sub(1) / PAGE;
        if !(self.ends_with_position && self.buffer.is_empty() && is_within_page) {
            return self.add(head, &[]).map(drop);
        }
        let mut bytes = Vec::with_capacity(HEAD);
        record::encode(&mut bytes, head, &[]);
        self.file.0.write_all_at(&bytes, last)
    }

    /// Passes everything to the kernel. After an error, the file must be opened again.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.file.0.write_all_at(&self.buffer, self.end)?;
        self.end += self.buffer.len() as u64;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_KEPT);
        Ok(())
    }

    /// Reads the body of a written record.
    pub(super) fn read(&self, place: RecordPlace) -> io::Result<Vec<u8>> {
        self.file.read(place)
    }

    /// Returns a reader for written records. It can outlive the use of this file.
    pub(super) fn reader(&self) -> RecordReader {
        self.file.clone()
    }

    /// Lets [`RecordFile::check`] read everything that is written so far.
    pub(super) const fn begin_check(&mut self) {
        self.unchecked = 0..self.end;
    }

    /// Checks that the file is still in its place with its whole length. Then reads the next records, until the budget is
    /// used up. An error means that the file is damaged.
    pub(super) fn check(&mut self, budget_bytes: &mut u64) -> io::Result<()> {
        let open = self.file.0.metadata()?;
        let named = fs::metadata(&self.path)?;
        if open.ino() != named.ino() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file was replaced"));
        }
        if open.len() < self.end {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file was cut off"));
        }
        if *budget_bytes == 0 || self.unchecked.is_empty() {
            return Ok(());
        }
        let mut reader = BufReader::with_capacity(CHECK_BUFFER, &*self.file.0);
        let mut body = Vec::new();
        reader.seek(SeekFrom::Start(self.unchecked.start))?;
        while *budget_bytes > 0 && !self.unchecked.is_empty() {
            let Range { start, end } = self.unchecked;
            let (_, place) = next(&mut reader, start, end, &mut body)?.ok_or_else(damaged)?;
            self.unchecked.start += place.bytes();
            *budget_bytes = budget_bytes.saturating_sub(place.bytes());
        }
        Ok(())
    }

    /// Creates a new file next to this one. [`RecordFile::replace`] then puts it in this one's place.
    pub(super) fn beside(&self) -> io::Result<Self> {
        let path = self.path.with_extension("new");
        let mut options = OpenOptions::new();
        let file =
            options.read(true).write(true).create(true).truncate(true).mode(MODE).open(&path)?;
        Ok(Self::empty(path, file))
    }

    /// Replaces the file `old`. Nothing is synced: if a power failure damages the file, a new copy is made.
    pub(super) fn replace(mut self, old: &mut Self) -> io::Result<()> {
        self.flush()?;
        fs::rename(&self.path, &old.path)?;
        self.path.clone_from(&old.path);
        *old = self;
        Ok(())
    }
}

/// Reads the next record of a file of this length, and leaves its body in `body`. Returns `None` if the file ends first.
fn next(
    reader: &mut impl io::Read,
    at: u64,
    length: u64,
    body: &mut Vec<u8>,
) -> io::Result<Option<(RecordHead, RecordPlace)>> {
    let mut head = [0; HEAD];
    let Some(rest) = length.checked_sub(at + HEAD as u64) else { return Ok(None) };
    reader.read_exact(&mut head)?;
    let bytes = record::body_length(&head).ok_or_else(damaged)?;
    if bytes as u64 > rest {
        return Ok(None);
    }
    body.resize(bytes, 0);
    reader.read_exact(body)?;
    let head = record::decode(&head, body).ok_or_else(damaged)?;
    Ok(Some((head, RecordPlace { at, body: bytes as u32, kind: head.kind })))
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a record is damaged")
}
