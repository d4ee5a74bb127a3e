//! Installs the scripts that redirect a bot, and has its runtime load them.
//!
//! The scripts are never removed, because a child of the bot may outlive apolo, and Node.js does not start without a
//! file that `NODE_OPTIONS` names. All runs with the same scripts share one folder in the user's cache.

use std::{
    collections::BTreeMap,
    env::{split_paths, temp_dir},
    ffi::{OsStr, OsString},
    fs::{self, DirBuilder, File},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use rustix::process::geteuid;
use url::form_urlencoded;
use uuid::Uuid;

use super::parts;
use crate::app::cli::shell::shell_word;
use apolo_base::config::Environment;
use apolo_base::data_dir::replace_file;
use apolo_base::log::warn;

/// The script for Node.js, Bun and Deno.
const PRELOAD: &str = "preload.cjs";

/// Begins the copy of apolo's variables in `NODE_OPTIONS`. No package has such a condition, so the option has no effect.
const COPY_OPTION: &str = "--conditions=apolo:";

/// Python runs this file of a virtual environment at each start. It does nothing unless apolo has started the process.
const PATH_FILE: &str = "# Written by apolo, for start scripts that replace PYTHONPATH. It has no effect without apolo.
import os, sys; sys.flags.ignore_environment or 'APOLO_SCRIPTS' in os.environ and sys.path.insert(0, os.environ['APOLO_SCRIPTS'])
";

/// How often removed scripts are written again. A sharding manager may start a process at any time.
const RESTORE_EVERY: Duration = Duration::from_secs(1);

/// Other users may read the files, because a bot's command may change its user.
const MODE: u32 = 0o755;

/// A variable that tells the scripts about the node or the start. Tools may show `NODE_OPTIONS`, so it must be no secret.
pub(super) type ScriptVariable = (&'static str, OsString);

/// The installed scripts.
#[derive(Debug)]
pub(super) struct Scripts {
    folder: PathBuf,
    /// The paths within the folder, with their contents.
    files: BTreeMap<PathBuf, String>,
}

impl Scripts {
    /// Writes the scripts to the first place that takes them, and keeps them there until the result is dropped.
    pub(super) fn install(own: &Environment) -> io::Result<Arc<Self>> {
        let files = files(own);
        let mut hasher = DefaultHasher::new();
        files.hash(&mut hasher);
        let name = format!("apolo-scripts-{}-{:x}", geteuid().as_raw(), hasher.finish());
        let at = |folder: PathBuf| {
            let scripts = Self { folder, files: files.clone() };
            scripts.write().map(|()| Arc::new(scripts))
        };
        let shared = places(own).find_map(|place| at(place.join(&name)).ok());
        // Another user may have taken the name.
        let unique =
            || at(std::path::absolute(temp_dir())?.join(format!("{name}-{}", Uuid::new_v4())));
        let scripts = shared.map_or_else(unique, Ok)?;
        let kept = Arc::downgrade(&scripts);
        thread::Builder::new().name("scripts".to_owned()).spawn(move || {
            // A failure is logged at the bot's next start.
            while kept.upgrade().map(|scripts| scripts.write()).is_some() {
                thread::sleep(RESTORE_EVERY);
            }
        })?;
        Ok(scripts)
    }

    /// Writes the files again that have been removed.
    pub(super) fn restore(&self) {
        if let Err(error) = self.write() {
            warn!(%error, folder = %self.folder.display(), "can't write the scripts that redirect the bot");
        }
    }

    /// The variables that load the scripts, ahead of the user's own. Deno reads `NODE_OPTIONS` too.
    ///
    /// `NODE_OPTIONS` also gets a copy of `told`, because turbo passes it on, and Deno shows it without a permission.
    pub(super) fn variables(
        &self,
        own: &Environment,
        told: &[ScriptVariable],
    ) -> Vec<(&'static str, OsString)> {
        let preload = self.folder.join(PRELOAD).to_string_lossy().replace('\\', r"\\");
        let require = format!("--require \"{}\"", preload.replace('"', "\\\""));
        let copy = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(told.iter().map(|(name, value)| (name, value.to_string_lossy())))
            .finish();
        let options = format!("{COPY_OPTION}{copy} {require}");
        vec![
            before_own(own, "NODE_OPTIONS", &options, " "),
            before_own(own, "PYTHONPATH", &self.folder, ":"),
            // As one word, because Bun takes the first word without a dash for its command.
            before_own(
                own,
                "BUN_OPTIONS",
                require.replacen("--require \"", "\"--preload=", 1),
                " ",
            ),
            ("APOLO_NODE_OPTION", options.into()),
            ("APOLO_SCRIPTS", self.folder.clone().into()),
        ]
    }

    /// The `PATH` for a start script, which may replace those variables.
    pub(super) fn path_with_shims(&self, own: &Environment) -> Option<(&'static str, OsString)> {
        own.raw("PATH").map(|_| before_own(own, "PATH", self.folder.join("bin"), ":"))
    }

    fn write(&self) -> io::Result<()> {
        let create = |path: &Path| DirBuilder::new().recursive(true).mode(MODE).create(path);
        create(&self.folder)?;
        let found = fs::symlink_metadata(&self.folder)?;
        if !found.is_dir() || found.uid() != geteuid().as_raw() || found.mode() & 0o022 != 0 {
            return Err(io::Error::other("other users can change the folder"));
        }
        create(&self.folder.join("bin"))?;
        self.files.iter().try_for_each(|(name, text)| write(&self.folder.join(name), text))
    }
}

/// Whether a program is one that loads the scripts, such as `python3.12`.
pub(super) fn is_runtime(program: &OsStr) -> bool {
    let name = Path::new(program).file_name().and_then(OsStr::to_str).unwrap_or_default();
    let name =
        name.trim_end_matches(|character: char| character.is_ascii_digit() || character == '.');
    matches!(name, "node" | "nodejs" | "bun" | "deno" | "python")
}

/// Whether a command may be a start script, or has options of Node.js that `shim.sh` has to complete. Others avoid the
/// shell, because dash drops variables with names such as `bot.prefix`.
pub(super) fn needs_shims(words: &[OsString], folder: &Path, own: &Environment) -> bool {
    if !words.first().is_some_and(|program| is_runtime(program)) {
        return true;
    }
    let options = own.raw("NODE_OPTIONS").unwrap_or_default().to_string_lossy();
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let mut words = words.iter().map(AsRef::as_ref).chain(options.split(' '));
    while let Some(word) = words.next() {
        let file = match word.split_once('=') {
            Some(("--env-file" | "--env-file-if-exists", file)) => Some(file),
            None if matches!(word, "--env-file" | "--env-file-if-exists") => words.next(),
            _ => None,
        };
        if word == "--permission" || file.is_some_and(|file| has_node_options(&folder.join(file))) {
            return true;
        }
    }
    false
}

/// A pipe is not read, because Node.js would then find it empty.
fn has_node_options(file: &Path) -> bool {
    file.is_file()
        && fs::read(file).is_ok_and(|text| String::from_utf8_lossy(&text).contains("NODE_OPTIONS"))
}

/// Lets the Python of the active virtual environment, and of those in this folder, find the scripts without
/// `PYTHONPATH`. A start script runs it by its path or activates it, so no shim comes between.
pub(super) fn hook_virtual_environments(folder: &Path, own: &Environment) {
    let folders = entries(folder).chain(own.raw("VIRTUAL_ENV").map(PathBuf::from));
    for folder in folders.filter(|folder| folder.join("pyvenv.cfg").is_file()) {
        for version in entries(&folder.join("lib")) {
            // Most start scripts work without it.
            let _ = write(&version.join("site-packages/apolo.pth"), PATH_FILE);
        }
    }
}

/// The scripts, and a shim for each runtime that is installed. Start scripts may ask which ones are.
fn files(own: &Environment) -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::from([
        (PRELOAD.into(), parts::preload()),
        ("sitecustomize.py".into(), parts::sitecustomize()),
    ]);
    let folders = own.raw("PATH").into_iter().flat_map(split_paths);
    let programs = folders.flat_map(fs::canonicalize).flat_map(|folder| entries(&folder));
    for program in programs.filter(|program| is_runtime(program.as_os_str()) && program.is_file()) {
        let shim =
            include_str!("shim.sh").replace("@PROGRAM@", &shell_word(&program.to_string_lossy()));
        files.entry(Path::new("bin").join(program.file_name().unwrap_or_default())).or_insert(shim);
    }
    files
}

/// The folders that may hold the scripts, the best first. Root's home is closed to the user that a bot may change to.
fn places(own: &Environment) -> impl Iterator<Item = PathBuf> {
    let home = own.raw("HOME").map(|home| Path::new(home).join(".cache"));
    let usual = if geteuid().is_root() { Some("/var/cache".into()) } else { home };
    let places = [own.raw("XDG_CACHE_HOME").map(PathBuf::from), usual, Some(temp_dir())];
    places
        .into_iter()
        .flatten()
        .filter(|place| place.is_absolute() && !place.to_string_lossy().contains(':'))
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Writes a file unless it is there. A process that starts meanwhile never sees a part of it.
fn write(path: &Path, text: &str) -> io::Result<()> {
    if fs::read(path).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(());
    }
    // Runs that start together write the same files, so they take turns. NFS can't lock a folder.
    let folder = File::open(path.parent().unwrap_or(path))?;
    let _ = folder.lock();
    replace_file(path, text.as_bytes(), MODE)
}

fn before_own(
    own: &Environment,
    name: &'static str,
    value: impl Into<OsString>,
    separator: &str,
) -> (&'static str, OsString) {
    let mut value = value.into();
    if let Some(own) = own.raw(name) {
        value.extend([OsStr::new(separator), own]);
    }
    (name, value)
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt as _};

    use tempfile::TempDir;

    use super::*;

    fn at(folder: impl Into<PathBuf>) -> Scripts {
        Scripts { folder: folder.into(), files: files(&Environment::default()) }
    }

    #[test]
    fn the_users_own_options_and_path_follow_the_scripts() {
        let own = [("NODE_OPTIONS", "--require \"a b.js\""), ("PYTHONPATH", "/own")];

        let set = at("/my tmp").variables(&own.into_iter().collect(), &[("A", "b \"&".into())]);

        let options =
            r#"--conditions=apolo:A=b+%22%26 --require "/my tmp/preload.cjs" --require "a b.js""#;
        assert_eq!(set[0].1, options);
        assert_eq!(set[1].1, "/my tmp:/own");
        assert_eq!(set[2].1, r#""--preload=/my tmp/preload.cjs""#);
    }

    #[test]
    fn node_runs_through_its_shim_only_if_that_has_options_to_complete() {
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("plain"), "A=1").unwrap();
        fs::write(folder.path().join("options"), "NODE_OPTIONS=--title=own").unwrap();
        let needs = |command: &str, options: &str| {
            let words: Vec<_> = command.split(' ').map(OsString::from).collect();
            needs_shims(&words, folder.path(), &[("NODE_OPTIONS", options)].into_iter().collect())
        };

        assert!(needs("npm start", ""));
        assert!(needs("node --permission bot.js", ""));
        assert!(needs("node bot.js", "--title=own --permission"));
        assert!(needs("node --env-file=options bot.js", ""));
        assert!(needs("node --env-file-if-exists options bot.js", ""));
        assert!(!needs("node --env-file=plain --env-file-if-exists=none bot.js", ""));
    }

    #[test]
    fn a_folder_that_others_can_change_is_not_used() {
        let top = TempDir::new().unwrap();
        let folder = top.path().join("folder");
        let link = top.path().join("link");
        at(&folder).write().unwrap();

        std::os::unix::fs::symlink(&folder, &link).unwrap();
        assert!(at(link).write().is_err());
        fs::set_permissions(&folder, Permissions::from_mode(0o777)).unwrap();
        assert!(at(folder).write().is_err());
    }
}
