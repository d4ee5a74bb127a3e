//! Lets a run outlive the bot that has started it, as for an `!update` command. Its deploy ends all processes of that bot.
//!
//! ```text
//!  bot ──▶ apolo ship ──▶ sh ┄┄▶ apolo ship --outlive-bot ──▶ the login's shell ──▶ apolo ship
//! ```
//!
//! `sh` ends at once, so the rest no longer descends from the bot, and begins a session of its own. The first process only
//! waits for the exit status, which a bot that survives can tell its owner.

use std::{
    env,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    path::PathBuf,
    process::Stdio,
};

use tokio::process::Command;

use super::{
    git::Git,
    login::{LOAD_NVM, RUN_SCRIPT, SCRIPT_VARIABLE},
};
use crate::app::cli::{
    CommandFailure,
    output::{say, timestamp},
    shell::shell_word,
};
use apolo_base::config::Environment;
use apolo_base::model::UnixMillis;

/// Each process that a node starts has this variable.
const BOT_VARIABLE: &str = "APOLO_START_ID";

/// What sshd would set, and what leads to the node. The bot's other variables would change the build, as `NODE_ENV` does.
const LOGIN_VARIABLES: [&str; 8] =
    ["HOME", "USER", "LOGNAME", "LANG", "TZ", "SSH_AUTH_SOCK", "APOLO_DATA_DIR", "APOLO_CONFIG"];

/// The `PATH` before the profile.
const FIRST_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// A longer log begins anew.
const LOG_BYTES_MAX: u64 = 1 << 20;

pub(super) fn is_caller() -> bool {
    Environment::of_process().raw(BOT_VARIABLE).is_some()
}

/// Starts the run with these arguments outside the bot's processes, and ends as it does.
pub(super) async fn hand_over(arguments: &[String]) -> Result<(), CommandFailure> {
    let log = log_path().await?;
    say(format_args!("the bot has started this run, so it goes on by itself: {}", log.display()))?;
    let cannot_start = |error| CommandFailure::failed(format!("can't start the run: {error}"));
    let program = env::current_exe().map_err(cannot_start)?;
    let folder = env::current_dir().map_err(cannot_start)?;
    let words: Vec<_> = arguments.iter().map(|word| shell_word(word)).collect();
    let script = format!(
        "{LOAD_NVM}; cd {} && exec {} ship {}",
        shell_word(&folder.to_string_lossy()),
        shell_word(&program.to_string_lossy()),
        words.join(" ")
    );
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#""$0" ship --outlive-bot &"#]).arg(program).env(SCRIPT_VARIABLE, script);
    shell.process_group(0).stdin(Stdio::null()).stderr(Stdio::null()).stdout(Stdio::piped());
    let ended = shell.spawn().map_err(cannot_start)?.wait_with_output().await;
    let printed = ended.map_err(cannot_start)?.stdout;
    match String::from_utf8_lossy(&printed).trim().parse().unwrap_or(1) {
        0 => Ok(()),
        status => Err(CommandFailure::failed(format!("the run has failed: see {}", log.display()))
            .with_status(status)),
    }
}

/// Runs the script of [`hand_over`] in a login's environment, and prints its exit status.
pub(super) async fn outlive() -> Result<(), CommandFailure> {
    let _ = rustix::process::setsid();
    let path = log_path().await?;
    let status = async {
        if fs::metadata(&path).is_ok_and(|found| found.len() > LOG_BYTES_MAX) {
            fs::remove_file(&path)?;
        }
        let mut log = OpenOptions::new().create(true).append(true).open(&path)?;
        writeln!(log, "{}: the bot has started `apolo ship`", timestamp(UnixMillis::now()))?;
        login(&Environment::of_process()).stdout(log.try_clone()?).stderr(log).status().await
    };
    let status: io::Result<_> = status.await;
    say(status.ok().and_then(|status| status.code()).unwrap_or(1))
}

fn login(own: &Environment) -> Command {
    // A service's user may have no shell.
    let shell = own.raw("SHELL").and_then(|shell| shell.to_str());
    let shell = shell.filter(|shell| shell.ends_with("sh")).unwrap_or("/bin/sh");
    let mut command = Command::new(shell);
    command.args(["-l", "-c", RUN_SCRIPT]).stdin(Stdio::null());
    command.env_clear().env("SHELL", shell).env("PATH", FIRST_PATH);
    for name in LOGIN_VARIABLES.into_iter().chain([SCRIPT_VARIABLE]) {
        if let Some(value) = own.raw(name) {
            command.env(name, value);
        }
    }
    command
}

async fn log_path() -> Result<PathBuf, CommandFailure> {
    let git_dir = Git::at(".").path(&["--absolute-git-dir"]).await;
    let git_dir =
        git_dir.map_err(|why| CommandFailure::failed(format!("nothing was changed: {why}")))?;
    Ok(git_dir.join("apolo-ship.log"))
}
