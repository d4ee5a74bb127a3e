//! Checksums of what a build and an installer have put into the bot's folder. These functions block.
//!
//! They leave out what differs between equal installations: paths, times, and packages for one platform.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{
    folder::{CODE_BYTES_MAX, ENTRIES_MAX, FOLDER_ENTRIES_MAX, checksum},
    names::{self, is_among},
};

/// Where compilers and bundlers write.
const OUTPUT: [&str; 3] = ["build", "dist", "out"];

/// Each virtual environment has these, in the version of its Python.
const INSTALLERS: &str = "pip setuptools wheel";

/// The built JavaScript, as the last scan has seen it.
#[derive(Debug, Default)]
pub(super) struct BuiltCode {
    /// When each file was last touched, and its checksum.
    files: BTreeMap<PathBuf, ((i64, i64), u32)>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Manifest {
    version: String,
    dependencies: BTreeMap<String, serde::de::IgnoredAny>,
}

impl BuiltCode {
    /// `compiled` has the built files in other folders. Reads only those that have changed. `None` if there is too much.
    pub(super) fn scan(&mut self, root: &Path, compiled: Vec<PathBuf>) -> Option<u32> {
        let mut paths = compiled;
        let mut folders = Vec::from(OUTPUT.map(PathBuf::from));
        let mut seen = 0;
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(root.join(&folder)).into_iter().flatten().flatten() {
                seen += 1;
                if seen > ENTRIES_MAX {
                    return None;
                }
                let path = folder.join(entry.file_name());
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    if entry.file_name() != "node_modules" {
                        folders.push(path);
                    }
                } else if names::stem(&path, "js mjs cjs").is_some() {
                    paths.push(path);
                }
            }
        }
        let found =
            |path| Some((fs::metadata(root.join(&path)).ok().filter(fs::Metadata::is_file)?, path));
        let found: Vec<_> = paths.into_iter().filter_map(found).collect();
        if found.iter().map(|(file, _)| file.len()).sum::<u64>() > CODE_BYTES_MAX {
            return None;
        }
        let old = std::mem::take(&mut self.files);
        for (file, path) in found {
            let touched = (file.ctime(), file.ctime_nsec());
            let known = old.get(&path).filter(|entry| entry.0 == touched).map(|entry| entry.1);
            let sum = known.unwrap_or_else(|| checksum(&root.join(&path)));
            self.files.insert(path, (touched, sum));
        }
        let mut all = crc32fast::Hasher::new();
        for (path, (_, sum)) in &self.files {
            all.update(path.as_os_str().as_bytes());
            all.update(&sum.to_le_bytes());
        }
        Some(all.finalize())
    }
}

/// Of the direct dependencies in `package.json`, and of all packages in a virtual environment.
pub(super) fn packages(root: &Path) -> u32 {
    let manifest = |folder: &Path| -> Manifest {
        let text = fs::read(folder.join("package.json")).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    };
    let installed = |name: String| {
        let Manifest { version, .. } = manifest(&root.join("node_modules").join(&name));
        format!("{name}-{version}")
    };
    let mut all: Vec<_> =
        manifest(root).dependencies.into_keys().take(FOLDER_ENTRIES_MAX).map(installed).collect();
    let pythons = entries(root)
        .filter(|folder| folder.join("pyvenv.cfg").exists())
        .flat_map(|environment| entries(&environment.join("lib")));
    for path in pythons.flat_map(|python| entries(&python.join("site-packages"))) {
        let package = names::stem(&path, "dist-info").map(str::to_lowercase);
        all.extend(package.filter(|package| {
            !is_among(package.split('-').next().unwrap_or_default(), INSTALLERS)
        }));
    }
    all.sort_unstable();
    all.dedup();
    crc32fast::hash(all.join(" ").as_bytes())
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().take(ENTRIES_MAX).map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksums(files: &[(&str, &str)]) -> (Option<u32>, u32) {
        let root = tempfile::tempdir().unwrap();
        let usual = [
            ("package.json", r#"{"dependencies": {"@a/b": "^1"}}"#),
            ("node_modules/@a/b/package.json", r#"{"version": "1.0.0"}"#),
            ("dist/commands/ping.js", "pong"),
            (".venv/pyvenv.cfg", ""),
            (".venv/lib/python3.11/site-packages/discord_py-2.6.0.dist-info/RECORD", ""),
        ];
        for (path, text) in usual.iter().chain(files).map(|file| (root.path().join(file.0), file.1))
        {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        (BuiltCode::default().scan(root.path(), Vec::new()), packages(root.path()))
    }

    #[test]
    fn another_build_or_package_counts_but_data_and_a_platforms_package_do_not() {
        let usual = checksums(&[]);

        for (path, text, differences) in [
            ("dist/commands/ping.js", "PONG", (true, false)),
            ("node_modules/@a/b/package.json", r#"{"version": "1.1.0"}"#, (false, true)),
            (".venv/lib/python3.11/site-packages/redis-7.0.dist-info/RECORD", "", (false, true)),
            (".venv/lib/python3.11/site-packages/pip-25.0.dist-info/RECORD", "", (false, false)),
            (
                "node_modules/@a/b-linux-arm64/package.json",
                r#"{"version": "1.0.0"}"#,
                (false, false),
            ),
            ("dist/levels.json", "{}", (false, false)),
        ] {
            let (built, packages) = checksums(&[(path, text)]);

            assert_eq!((built != usual.0, packages != usual.1), differences, "{path}");
        }
    }
}
