//! Finds the commit of this build.

use std::{env, fs, path::Path, process::Command};

/// How much of a commit's hash is shown. It is fixed, so that all builds of a commit look the same.
const COMMIT_DIGITS: usize = 7;

fn main() {
    println!("cargo::rerun-if-env-changed=APOLO_COMMIT");
    // Builds with the simulation's hooks are for tests. Otherwise, even a commit of docs would build them again.
    let commit = if env::var_os("CARGO_FEATURE_SIMULATION").is_some() { None } else { commit() };
    let commit: String = commit.unwrap_or_default().trim().chars().take(COMMIT_DIGITS).collect();
    // `cargo run` passes this on to the node, which takes names that begin with APOLO_ for settings.
    println!("cargo::rustc-env=COMMIT_OF_APOLO={commit}");
}

fn commit() -> Option<String> {
    env::var("APOLO_COMMIT").ok().or_else(commit_of_clone).or_else(commit_of_package)
}

fn commit_of_clone() -> Option<String> {
    let commit = git(&["rev-parse", "--verify", "HEAD"])?;
    let locate = |name: &str| git(&["rev-parse", "--git-path", name]);
    // Cargo would build every time if a watched path did not exist.
    for path in ["HEAD", "reftable"].into_iter().filter_map(locate) {
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    // A packed branch has no file until its next commit, so its folder is watched.
    if let Some(branch) = git(&["symbolic-ref", "HEAD"]).and_then(|name| locate(&name))
        && let Some(path) = Path::new(&branch).ancestors().find(|path| path.exists())
    {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    Some(commit)
}

/// Asks apolo's own repository. Without `--git-dir`, a copy in a bot's repository would get the bot's commit.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Reads what `cargo package` has recorded: `{"git": {"sha1": "…"}}`.
fn commit_of_package() -> Option<String> {
    let text = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    text.split('"').skip_while(|part| *part != "sha1").nth(2).map(str::to_owned)
}
