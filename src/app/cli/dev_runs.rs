//! Lets a few commands find the `apolo dev` that runs in their folder, whose data directory is a temporary one.
//!
//! Each run lists its nodes' directories in a file of the user's cache, which keeps the bot's folder clean.

use std::{
    env, fs,
    io::{self, Write as _},
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::{Path, PathBuf},
};

use rustix::process::geteuid;

use super::{CommandFailure, client::ApiClient, configure::configure};
use apolo_base::config::{ClientFlags, Config, Environment, SettingKey};
use apolo_ports::http::SocketPath;

/// The flags of a command that asks the `apolo dev` of its folder if they name no node. Other commands take plain
/// [`ClientFlags`], because a script would take the simulation's answer for that of a real node.
#[derive(clap::Args, Debug)]
pub(super) struct FlagsOrDev {
    #[command(flatten)]
    pub(super) named: ClientFlags,
}

/// A run of `apolo dev` in the current folder.
#[derive(Debug)]
pub(super) struct RunningDev {
    /// That of a node that runs.
    pub(super) data_dir: PathBuf,
}

impl FlagsOrDev {
    pub(super) fn client(self) -> Result<ApiClient, CommandFailure> {
        let mut config = configure(self.named)?;
        if let Some(dev) = RunningDev::instead_of(&config) {
            let note = "note: asking the `apolo dev` that runs in this folder";
            let _ = writeln!(io::stderr().lock(), "{note}");
            config.data_dir = dev.data_dir;
        }
        ApiClient::new(&config)
    }
}

impl RunningDev {
    /// `None` if the configuration names a node, or one runs in the default directory.
    pub(super) fn instead_of(config: &Config) -> Option<Self> {
        let is_unnamed = config.endpoint.is_none() && !config.is_set(SettingKey::DataDir);
        if !is_unnamed {
            return None;
        }
        let run = find()?;
        if listens(&config.data_dir) { None } else { Some(run) }
    }
}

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

fn find() -> Option<RunningDev> {
    let prefix = cache_file("run-");
    let name = prefix.file_name()?.to_str()?;
    let files = fs::read_dir(prefix.parent()?).ok()?.flatten();
    // The cache may be in a folder that other users share, and a command sends its token to the node.
    let is_own = |file: &fs::DirEntry| {
        file.metadata().is_ok_and(|metadata| metadata.uid() == geteuid().as_raw())
    };
    let mut runs =
        files.filter(|file| file.file_name().to_string_lossy().starts_with(name) && is_own(file));
    runs.find_map(|run| {
        let dirs: Vec<PathBuf> = serde_json::from_slice(&fs::read(run.path()).ok()?).ok()?;
        let data_dir = dirs.into_iter().find(|directory| listens(directory))?;
        Some(RunningDev { data_dir })
    })
}

fn listens(data_dir: &Path) -> bool {
    SocketPath::of(data_dir).is_ok_and(|socket| UnixStream::connect(socket.path()).is_ok())
}
