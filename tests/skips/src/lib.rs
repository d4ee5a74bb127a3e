//! Reports the tests that can't run on this machine. Rust's test runner counts them as passed.

use std::{
    collections::BTreeSet,
    env,
    fmt::Display,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::process::parent_id,
    path::{Path, PathBuf},
    process::Command,
};

/// Says why a test is skipped, even if the output of passing tests is hidden, and keeps the reason for the summary.
pub fn skip(reason: impl Display) {
    let _ = io::stderr().write_all(format!("skipped: {reason}\n").as_bytes());
    let file = File::options().create(true).append(true).open(reasons_file());
    let _ = file.and_then(|mut file| file.write_all(format!("{reason}\n").as_bytes()));
}

/// Installs the pinned packages of a folder with `npm` or `pip`, unless they are there. If that fails, the test is
/// skipped, and this returns `false`.
#[must_use]
pub fn installs(installer: &str, folder: &str) -> bool {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../install");
    let output = Command::new(script).args([installer, folder]).output();
    let is_installed = output.is_ok_and(|output| output.status.success());
    if !is_installed {
        skip(format_args!("`tests/install {installer} {folder}` fails"));
    }
    is_installed
}

/// Removes and returns the reasons of this run of `cargo test`.
#[must_use]
pub fn take_reasons() -> BTreeSet<String> {
    let reasons = fs::read_to_string(reasons_file()).unwrap_or_default();
    let _ = fs::remove_file(reasons_file());
    reasons.lines().map(str::to_owned).collect()
}

/// All test programs of a run have cargo as their parent.
fn reasons_file() -> PathBuf {
    env::temp_dir().join(format!("apolo-skips-{}", parent_id()))
}
