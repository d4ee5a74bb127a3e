//! Short calls of git in the current folder, which need no network.

use super::program;
use crate::app::cli::ship::protocol::Commit;

/// What git has printed, or its error in one line.
pub(in crate::app::cli::ship) async fn git(words: &[&str]) -> Result<String, String> {
    let output = program::command("git").args(words).output().await;
    let output = output.map_err(|error| format!("can't run git: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("git {}: {}", words[0], error.split_whitespace().collect::<Vec<_>>().join(" ")))
}

/// The commit for a name that does not begin with `-`.
pub(super) async fn resolve(name: &str) -> Option<Commit> {
    let id = git(&["rev-parse", "--verify", "--quiet", &format!("{name}^{{commit}}")]).await;
    id.and_then(Commit::try_from).ok()
}

/// The values of a key in the folder's own configuration.
pub(in crate::app::cli::ship) async fn settings(key: &str) -> Vec<String> {
    let values = git(&["config", "--local", "--null", "--get-all", key]).await.unwrap_or_default();
    values.split_terminator('\0').map(str::to_owned).collect()
}

/// Without new values, the old ones stay.
pub(in crate::app::cli::ship) async fn replace_settings(
    key: &str,
    values: &[String],
) -> Result<(), String> {
    for (nth, value) in values.iter().enumerate() {
        let action = if nth == 0 { "--replace-all" } else { "--add" };
        git(&["config", "--local", action, "--", key, value]).await?;
    }
    Ok(())
}
