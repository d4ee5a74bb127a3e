//! Reads a data directory without changing it.

use std::{fs, io, path::Path};

use tempfile::TempDir;

use super::{OpenError, OpenStore, Recovered, StoreOptions, directory::refused, is_begun, open};
use apolo_base::data_dir;
use apolo_base::model::NodeId;

/// Returns the node and the content of a data directory, or `None` if it is new. Opening sled changes its files, so this
/// opens a temporary copy.
///
/// # Errors
///
/// The error of the copy. Its paths are those of the copy too.
pub fn preview(path: &Path) -> Result<Option<(NodeId, Recovered)>, OpenError> {
    if !is_begun(path) {
        return Ok(None);
    }
    let copied = || {
        let copy = TempDir::with_prefix("apolo-preview-")?;
        fs::create_dir(copy.path().join(COPY))?;
        for name in [data_dir::IDENTITY, data_dir::SLED, data_dir::SNAPSHOT, data_dir::PROMISE] {
            copy_all(&path.join(name), &copy.path().join(COPY).join(name))?;
        }
        Ok(copy)
    };
    let copy: TempDir = copied().map_err(|error| refused(path, "make a temporary copy", error))?;
    let OpenStore { identity, recovered, .. } =
        open(&copy.path().join(COPY), &StoreOptions::default())?;
    Ok(Some((identity.node, recovered)))
}

/// The name of the copy, which shows in errors.
const COPY: &str = "copy-of-the-data-directory";

/// Copies a file or a directory, if it exists.
fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return if from.exists() { fs::copy(from, to).map(drop) } else { Ok(()) };
    }
    fs::create_dir(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let name = entry?.file_name();
        copy_all(&from.join(&name), &to.join(&name))
    })
}
