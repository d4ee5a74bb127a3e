//! Reads and writes a file of the history. It is JSON: `{"version": 1, "entries": […]}`, with the oldest entry first.
//!
//! A reader skips unknown fields, and entries that it can't read, such as a new kind of event. So only a change of meaning
//! needs a new version. A file of another version is not read, and is replaced by the next write.

use std::{
    fs::{DirBuilder, File},
    io::{self, ErrorKind, Read as _},
    os::unix::fs::DirBuilderExt as _,
    path::Path,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use apolo_base::data_dir::{PRIVATE_MODE, replace_file};
use apolo_base::model::DiskSpace;
use apolo_consensus::store;

const VERSION: u32 = 1;

/// The most that is read. The timeline and the output have their own limits, which keep a file below this.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
struct HistoryFile<T> {
    version: u32,
    entries: Vec<T>,
}

/// The entries. A missing file has none.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Vec<T>> {
    let mut bytes = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?,
    };
    let HistoryFile::<Value> { version, entries } = serde_json::from_slice(&bytes)?;
    if version != VERSION {
        return Err(io::Error::other(format!("it has version {version} instead of {VERSION}")));
    }
    Ok(entries.into_iter().filter_map(|entry| serde_json::from_value(entry).ok()).collect())
}

/// Replaces the file completely or not at all. It leaves the last free space to the store.
pub(super) fn write<T: Serialize>(path: &Path, entries: Vec<T>) -> io::Result<()> {
    let bytes = serde_json::to_vec(&HistoryFile { version: VERSION, entries })?;
    let folder = path.parent().expect("the file is in the folder of the history");
    let space = store::space(folder.parent().expect("that is in the data directory"))?;
    let free_bytes = space.free_bytes.saturating_sub(bytes.len() as u64);
    if (DiskSpace { free_bytes, ..space }).is_full() {
        return Err(io::Error::other("the disk is nearly full"));
    }
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    replace_file(path, &bytes, PRIVATE_MODE)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::app::node::admin::logs::SavedProcess;
    use apolo_ports::timeline::TimelineEntry;

    /// Reads this text as a file, and returns what is then written.
    fn rewritten<T: DeserializeOwned + Serialize>(text: &str) -> io::Result<String> {
        let data_dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old.json", "history/new.json"].map(|name| data_dir.path().join(name));
        fs::write(&old, text).unwrap();
        write(&new, read::<T>(&old)?)?;
        fs::read_to_string(new)
    }

    #[test]
    fn files_of_version_1_are_read_whole() {
        let events = include_str!("../../../../tests/data/node/history-events-v1.txt").trim_end();
        let output = include_str!("../../../../tests/data/node/history-output-v1.txt").trim_end();

        assert_eq!(rewritten::<TimelineEntry>(events).unwrap(), events);
        assert_eq!(rewritten::<SavedProcess>(output).unwrap(), output);
    }

    #[test]
    fn an_unknown_entry_is_skipped_and_another_version_or_a_cut_file_is_refused() {
        let known = rewritten::<u8>(r#"{"version":1,"entries":[1,"new",2],"more":0}"#);

        assert_eq!(known.unwrap(), r#"{"version":1,"entries":[1,2]}"#);
        assert!(rewritten::<u8>(r#"{"version":2,"entries":[1]}"#).is_err());
        assert!(rewritten::<u8>(r#"{"version":1,"entries":[1"#).is_err());
    }
}
