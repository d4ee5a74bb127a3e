//! Reports the tests that can't run on this machine. Rust's test runner counts them as passed.

use std::{
    fmt::Display,
    io::{self, Write as _},
    path::Path,
    process::Command,
};

/// Says why a test is skipped, even if `cargo test` hides its output. `.ci/nextest` lists these lines.
pub fn skip(reason: impl Display) {
    let _ = io::stderr().write_all(format!("skipped: {reason}\n").as_bytes());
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
