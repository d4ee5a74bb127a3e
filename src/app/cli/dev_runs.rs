//! Lets other commands find the `apolo dev` that runs in their folder, whose data directory is a temporary one.
//!
//! Each run lists its nodes' directories in a file of the user's cache, which keeps the bot's folder clean.

use std::{
    env, fs,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::{Path, PathBuf},
};

use rustix::process::geteuid;

use apolo_base::config::Environment;
use apolo_ports::http::SocketPath;

/// A file that `apolo dev` keeps for the current folder.
pub(super) fn cache_file(extension: &str) -> PathBuf {
    let own = Environment::of_process();
    let home = own.raw("HOME").map(|home| Path::new(home).join(".cache"));
    let cache = own.raw("XDG_CACHE_HOME").map(PathBuf::from).or(home).unwrap_or_else(env::temp_dir);
    let folder = env::current_dir().unwrap_or_default();
    let folder = crc32fast::hash(folder.as_os_str().as_encoded_bytes());
    cache.join(format!("apolo-commands-{}/{folder:08x}.{extension}", geteuid().as_raw()))
}

/// Lists a run's data directories until the result is dropped. Without a cache, commands need `--data-dir`.
#[cfg(feature = "simulator")]
pub(super) fn announce(data_dirs: &[PathBuf]) -> Option<tempfile::NamedTempFile> {
    let prefix = cache_file("run-");
    fs::create_dir_all(prefix.parent()?).ok()?;
    let file =
        tempfile::NamedTempFile::with_prefix_in(prefix.file_name()?, prefix.parent()?).ok()?;
    let paths: Vec<_> = data_dirs.iter().flat_map(std::path::absolute).collect();
    fs::write(&file, serde_json::to_vec(&paths).ok()?).ok()?;
    Some(file)
}

/// The directory of a running node of `apolo dev`, and how many nodes its run has. A node in `usual` goes first.
pub(super) fn find(usual: &Path) -> Option<(PathBuf, usize)> {
    let prefix = cache_file("run-");
    let name = prefix.file_name()?.to_str()?;
    let files = fs::read_dir(prefix.parent()?).ok()?.flatten();
    // The cache may be in a folder that other users share, and a command sends its token to the node.
    let is_own = |it: &fs::DirEntry| it.metadata().is_ok_and(|it| it.uid() == geteuid().as_raw());
    let mut runs =
        files.filter(|it| it.file_name().to_string_lossy().starts_with(name) && is_own(it));
    let found = runs.find_map(|run| {
        let dirs: Vec<PathBuf> = serde_json::from_slice(&fs::read(run.path()).ok()?).ok()?;
        Some((dirs.iter().find(|it| listens(it))?.clone(), dirs.len()))
    });
    found.filter(|_| !listens(usual))
}

fn listens(data_dir: &Path) -> bool {
    SocketPath::of(data_dir).is_ok_and(|it| UnixStream::connect(it.path()).is_ok())
}
