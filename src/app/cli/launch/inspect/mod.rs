//! Looks at the bot on this machine for what a cluster can't handle: other code, and a launcher.
//!
//! ```text
//!  the bot's folder ──▶ folder.rs ──┬──▶ HostFindings ──▶ the state ──▶ warnings at every node
//!  the scripts' reports ────────────┘
//!  installed.rs, and `.env` ───────────▶ FolderSigns ───▶ the health reports ──▶ the same
//! ```
//!
//! These are guesses, so they only warn. `names.rs` says which files are code.

mod folder;
mod installed;
mod names;
#[cfg(test)]
mod tests;

use std::{
    env, fs,
    future::pending,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

use super::{RunningReports, bot_folder};
use crate::app::node::CopyHost;
use crate::app::supervisor::Supervisor;
use apolo_base::config::{Config, Environment, dot_env};
use apolo_base::log::warn;
use apolo_base::model::{FolderSigns, Token};
use folder::BotFolder;
use installed::BuiltCode;

/// The shortest pause between two scans.
const SCAN_EVERY: Duration = Duration::from_secs(5);

/// The pause is this many times as long as the scan, so a large folder takes 1 % of a core.
const PAUSE_FACTOR: u32 = 100;

/// The longest pause. The first scan reads all code, and a paused machine makes any scan look slow.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Keeps the cluster informed about the bot on this machine.
#[derive(Debug)]
pub(in crate::app::cli) struct Inspector {
    data_dir: PathBuf,
    /// The token that a process of the bot would have found when the node started.
    token: Option<Token>,
}

impl Inspector {
    pub(in crate::app::cli) fn new(config: &Config) -> Self {
        Self { data_dir: config.data_dir.clone(), token: bots_token() }
    }

    pub(in crate::app::cli) async fn run(
        self,
        host: CopyHost,
        supervisor: Supervisor,
        reports: RunningReports,
    ) -> ! {
        let mut folder = BotFolder::new(bot_folder().into(), self.data_dir.clone());
        let mut built = BuiltCode::default();
        let mut had_new_token = false;
        let mut last_deploy = host.copies().deploy;
        let mut replacements = supervisor.replacements.subscribe();
        let mut last_replacement = *replacements.borrow();
        loop {
            let copies = host.copies();
            let began = Instant::now();
            let replacement = *replacements.borrow_and_update();
            let is_deployed = last_deploy != copies.deploy || last_replacement != replacement;
            last_deploy = copies.deploy;
            last_replacement = replacement;
            let running = reports.clone();
            let is_alone = host.is_alone();
            let data_dir = self.data_dir.clone();
            let token = self.token.clone();
            let scan = move || {
                let tokens = token.zip(bots_token());
                let has_new_token = tokens.is_some_and(|(old, new)| old.expose() != new.expose());
                let mut signs = FolderSigns { has_new_token, ..FolderSigns::default() };
                if !is_alone {
                    folder.scan();
                    folder.warn_if_too_large();
                    signs.built = built.scan(bot_folder(), folder.compiled_files());
                    signs.packages = Some(installed::packages(bot_folder()));
                }
                if is_deployed {
                    warn_if_left_behind(&data_dir);
                }
                ((folder, built), signs, running.show_launcher())
            };
            let Ok((scanned, signs, has_launcher)) = spawn_blocking(scan).await else {
                pending::<!>().await;
            };
            (folder, built) = scanned;
            if !std::mem::replace(&mut had_new_token, signs.has_new_token) && had_new_token {
                warn!(
                    "the token in .env has changed: restart this node, which reads it only at its start"
                );
            }
            supervisor.show_folder(signs);
            supervisor.findings.send_modify(|findings| {
                findings.code = if is_alone { None } else { folder.code() };
                findings.has_launcher = has_launcher && copies.wanted().nth(1).is_some();
            });
            let pause = (began.elapsed() * PAUSE_FACTOR).clamp(SCAN_EVERY, PAUSE_MAX);
            let deploy = host.wait_for(|copies| (copies.deploy != last_deploy).then_some(()));
            tokio::select! {
                _ = timeout(pause, deploy) => {}
                _ = replacements.changed() => {}
            }
        }
    }
}

fn bots_token() -> Option<Token> {
    dot_env::token(&bot_folder().join(".env"), &Environment::of_process()).ok()
}

/// Tools that switch a link to a new release also delete the old ones.
fn warn_if_left_behind(data_dir: &Path) {
    let Ok(first) = env::current_dir() else { return };
    if data_dir.starts_with(&first)
        && fs::canonicalize(bot_folder()).is_ok_and(|folder| folder != first)
    {
        warn!(
            "the data directory {} lies in an earlier release of the bot: before that is deleted, stop the node, move the directory, and set --data-dir",
            data_dir.display()
        );
    }
}
