//! Keeps the list of data files in the node's data directory. These functions block.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::list::DataList;
use apolo_base::data_dir::{BOT_DATA, replace_file};
use apolo_base::log::warn;

/// The real paths of the bot's data files on this machine. The node need not run.
#[cfg(feature = "cli")]
pub(crate) fn saved_data_files(data_dir: &Path) -> Vec<PathBuf> {
    let files = load(&apolo_base::data_dir::locate(data_dir)).files();
    files.into_iter().map(|file| PathBuf::from(file.path)).collect()
}

/// An empty list if there is none. The replicated state has the first entries of one that is lost.
pub(super) fn load(data_dir: &Path) -> DataList {
    let path = data_dir.join(BOT_DATA);
    let loaded = match fs::read(&path) {
        Ok(json) => DataList::from_json(&json),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(DataList::default()),
        Err(error) => Err(error.to_string()),
    };
    loaded.unwrap_or_else(|error| {
        warn!(%error, path = %path.display(), "can't read the list of the bot's data files, so it is learned again");
        DataList::default()
    })
}

/// Replaces the saved list, whole or not at all.
pub(super) fn save(data_dir: &Path, json: &[u8]) -> io::Result<()> {
    replace_file(data_dir, BOT_DATA, json)
}
