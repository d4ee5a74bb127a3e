//! Prepares a bot's command for `apolo dev`: with a false token, and in the run's sandbox or else under a guard.

use std::path::PathBuf;

use super::{BotCommand, bypass::BypassGuard, sandbox::SandboxEntry};
use crate::app::cli::CommandFailure;
use apolo_base::model::Token;

/// The hidden flags by which `apolo dev --nodes N` tells each node how to start the bot.
#[derive(clap::Args, Debug, Default)]
pub(in crate::app::cli) struct DevFlags {
    /// Start the bot as `apolo dev` does
    #[arg(long, hide = true, requires = "command")]
    pub(in crate::app::cli) dev: bool,
    /// Start it in the sandbox that this process holds
    #[arg(long, hide = true, value_name = "PID", requires_all = ["dev", "dev_sandbox_folder"])]
    pub(in crate::app::cli) dev_sandbox: Option<u32>,
    /// The folder of that sandbox
    #[arg(long, hide = true, value_name = "DIR", requires = "dev_sandbox")]
    pub(in crate::app::cli) dev_sandbox_folder: Option<PathBuf>,
    /// The bot expects its token in the file of `DISCORD_TOKEN_FILE`
    #[arg(long, hide = true, requires = "dev")]
    pub(in crate::app::cli) dev_token_file: bool,
}

impl DevFlags {
    /// The flags as a node's command line has them.
    #[cfg(feature = "simulator")]
    pub(in crate::app::cli) fn words(&self) -> Vec<std::ffi::OsString> {
        let mut words = vec!["--dev".into()];
        if let Some(keeper) = self.dev_sandbox {
            words.push(format!("--dev-sandbox={keeper}").into());
        }
        if let Some(folder) = &self.dev_sandbox_folder {
            words.extend(["--dev-sandbox-folder".into(), folder.into()]);
        }
        if self.dev_token_file {
            words.push("--dev-token-file".into());
        }
        words
    }

    /// Changes nothing outside `apolo dev`. `token` is the simulator's.
    pub(in crate::app::cli) fn apply(
        &self,
        command: BotCommand,
        token: &Token,
    ) -> Result<(BotCommand, Option<BypassGuard>), CommandFailure> {
        if !self.dev {
            return Ok((command, None));
        }
        let mut command = command.with_false_token(token, self.dev_token_file)?;
        let (Some(keeper), Some(folder)) = (self.dev_sandbox, &self.dev_sandbox_folder) else {
            let guard = BypassGuard::of(&command)?;
            return Ok((command, Some(guard)));
        };
        command.sandbox = Some(SandboxEntry::new(keeper, folder.clone()));
        Ok((command, None))
    }
}
