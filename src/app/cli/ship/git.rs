//! Short calls of git, which need no network.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
    process::{Output, Stdio},
};

use tokio::{io::AsyncWriteExt as _, process::Command};

use super::{machine::program, protocol::Commit};

/// These would tie a temporary index to the clone's own.
const PLAIN_INDEX: [&str; 6] =
    ["-c", "core.sparseCheckout=false", "-c", "core.splitIndex=false", "-c", "core.fsmonitor="];

/// How the reflog names a change by `apolo ship`.
pub(super) const REFLOG_MESSAGE: &str = "apolo ship";

#[cfg(test)]
thread_local!(static COMMANDS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) });

/// git in one folder.
#[derive(Clone, Debug)]
pub(super) struct Git {
    folder: PathBuf,
    index: Option<PathBuf>,
    settings_file: Option<PathBuf>,
}

impl Git {
    pub(super) fn at(folder: impl Into<PathBuf>) -> Self {
        Self { folder: folder.into(), index: None, settings_file: None }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Uses this file in place of the clone's index.
    pub(super) fn with_index(&self, index: PathBuf) -> Self {
        Self { index: Some(index), ..self.clone() }
    }

    /// Reads and writes settings in this file, in place of the clone's configuration.
    pub(super) fn with_settings_file(&self, file: PathBuf) -> Self {
        Self { settings_file: Some(file), ..self.clone() }
    }

    pub(super) fn command(&self, words: &[impl AsRef<OsStr>]) -> Command {
        #[cfg(test)]
        COMMANDS.set(COMMANDS.get() + 1);
        let mut command = program::command("git", &self.folder);
        if let Some(index) = &self.index {
            command.env("GIT_INDEX_FILE", index).args(PLAIN_INDEX);
        }
        command.args(words);
        command
    }

    #[cfg(test)]
    pub(super) fn commands_on_this_thread() -> usize {
        COMMANDS.get()
    }

    /// What git has printed, or its error in one line.
    pub(super) async fn text(&self, words: &[&str]) -> Result<String, String> {
        let output = self.bytes(words, &[]).await?;
        Ok(String::from_utf8_lossy(&output).trim_end_matches('\n').to_owned())
    }

    /// The same for the path that `git rev-parse` prints.
    pub(super) async fn path(&self, words: &[&str]) -> Result<PathBuf, String> {
        let mut output = self.bytes(&[&["rev-parse"], words].concat(), &[]).await?;
        output.pop();
        Ok(self.folder.join(OsString::from_vec(output)))
    }

    /// The same for any bytes, with this input.
    pub(super) async fn bytes(
        &self,
        words: &[impl AsRef<OsStr> + Sync],
        input: &[u8],
    ) -> Result<Vec<u8>, String> {
        let output = self.output(words, input).await?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let error = String::from_utf8_lossy(&output.stderr);
        let error = error.split_whitespace().collect::<Vec<_>>().join(" ");
        // Options such as `-c` come first, each with a value.
        let mut names = words.iter().step_by(2).map(|word| word.as_ref().to_string_lossy());
        let name = names.find(|word| !word.starts_with('-')).unwrap_or_default();
        Err(format!("git {name}: {error}"))
    }

    /// For a command whose exit status is a part of its answer.
    pub(super) async fn output(
        &self,
        words: &[impl AsRef<OsStr> + Sync],
        input: &[u8],
    ) -> Result<Output, String> {
        let cannot_run = |error| format!("can't run git: {error}");
        let mut command = self.command(words);
        let mut child =
            command.stdin(Stdio::piped()).kill_on_drop(true).spawn().map_err(cannot_run)?;
        let mut pipe = child.stdin.take().expect("it is piped");
        // If git ends early, its exit status says why.
        let write = async move { drop(pipe.write_all(input).await) };
        tokio::join!(child.wait_with_output(), write).0.map_err(cannot_run)
    }

    /// The commit for a name that does not begin with `-`.
    pub(super) async fn resolve(&self, name: &str) -> Option<Commit> {
        let name = format!("{name}^{{commit}}");
        let id = self.text(&["rev-parse", "--verify", "--quiet", &name]).await;
        id.and_then(Commit::try_from).ok()
    }

    pub(super) async fn head(&self) -> Result<Commit, String> {
        self.resolve("HEAD").await.ok_or_else(|| "the folder has no commit".to_owned())
    }

    /// Sets a ref, or deletes it.
    pub(super) async fn set_ref(&self, name: &str, commit: Option<&Commit>) -> Result<(), String> {
        let words = match commit {
            Some(commit) => ["update-ref", "-m", REFLOG_MESSAGE, name, commit.id()],
            None => ["update-ref", "-m", REFLOG_MESSAGE, "-d", name],
        };
        self.text(&words).await.map(drop)
    }

    /// The refs with these names, or below them.
    pub(super) async fn refs(&self, names: &[&str]) -> Result<BTreeMap<String, Commit>, String> {
        let words = [&["for-each-ref", "--format=%(refname) %(objectname)"], names].concat();
        let reference = |line: &str| {
            let (name, id) = line.split_once(' ')?;
            Some((name.to_owned(), id.to_owned().try_into().ok()?))
        };
        Ok(self.text(&words).await?.lines().filter_map(reference).collect())
    }

    /// Sets or deletes all of these refs, or none.
    pub(super) async fn set_refs(
        &self,
        refs: &BTreeMap<String, Option<Commit>>,
    ) -> Result<(), String> {
        let line = |(name, commit): (&String, &Option<Commit>)| match commit {
            Some(commit) => format!("update {name} {}\n", commit.id()),
            None => format!("delete {name}\n"),
        };
        let lines: String = refs.iter().map(line).collect();
        self.bytes(&["update-ref", "-m", REFLOG_MESSAGE, "--stdin"], lines.as_bytes())
            .await
            .map(drop)
    }

    /// The values of a key in the clone's own configuration.
    pub(super) async fn settings(&self, key: &str) -> Vec<String> {
        let values = self.config(&["--null", "--get-all", key]).await;
        values.unwrap_or_default().split_terminator('\0').map(str::to_owned).collect()
    }

    pub(super) async fn setting(&self, key: &str) -> Option<String> {
        self.settings(key).await.pop()
    }

    /// The values of each key that matches a regular expression.
    pub(super) async fn matching_settings(&self, keys: &str) -> BTreeMap<String, Vec<String>> {
        parse_settings(&self.config(&["--null", "--get-regexp", keys]).await.unwrap_or_default())
    }

    /// The values of each key in a committed file.
    pub(super) async fn settings_in_blob(
        &self,
        id: &str,
    ) -> Result<BTreeMap<String, Vec<String>>, String> {
        Ok(parse_settings(&self.text(&["config", "--blob", id, "--null", "--list"]).await?))
    }

    /// Without new values, the old ones stay.
    pub(super) async fn replace_settings(
        &self,
        key: &str,
        values: &[impl AsRef<str> + Sync],
    ) -> Result<(), String> {
        for (nth, value) in values.iter().enumerate() {
            let action = if nth == 0 { "--replace-all" } else { "--add" };
            self.config(&[action, "--", key, value.as_ref()]).await?;
        }
        Ok(())
    }

    async fn config(&self, words: &[&str]) -> Result<String, String> {
        let mut all = vec![OsStr::new("config")];
        match &self.settings_file {
            Some(file) => all.extend([OsStr::new("--file"), file.as_os_str()]),
            None => all.push(OsStr::new("--local")),
        }
        all.extend(words.iter().map(OsStr::new));
        Ok(String::from_utf8_lossy(&self.bytes(&all, &[]).await?).into_owned())
    }
}

/// Reads entries that have a key, a line end and a value.
fn parse_settings(entries: &str) -> BTreeMap<String, Vec<String>> {
    let mut settings = BTreeMap::<_, Vec<_>>::new();
    for (key, value) in entries.split('\0').filter_map(|entry| entry.split_once('\n')) {
        settings.entry(key.to_owned()).or_default().push(value.to_owned());
    }
    settings
}
