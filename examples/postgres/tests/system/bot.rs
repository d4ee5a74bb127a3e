//! The bot's process.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use harness::NodeProcess;

/// Dropping it has the effect of `kill -9`.
pub(crate) fn start(api: &str, database: &str, directory: &Path) -> NodeProcess {
    let mut command = command();
    command.env("DISCORD_API", api).env("DISCORD_TOKEN", "any").env("DATABASE_URL", database);
    NodeProcess::start(command.env("APOLO_DATA_DIR", directory).stderr(Stdio::null()))
}

/// The bot without any setting but its addresses.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coins"));
    command.env_clear().env("APOLO_HTTP_ADDR", "127.0.0.1:0").env("APOLO_QUIC_ADDR", "127.0.0.1:0");
    command
}
