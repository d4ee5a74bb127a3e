//! The bot's process.

use std::{
    path::Path,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

/// Ends with the test.
pub(crate) struct Bot(Child);

impl Bot {
    pub(crate) fn start(api: &str, database: &str, directory: &Path) -> Self {
        let mut command = command();
        command.env("DISCORD_API", api).env("DISCORD_TOKEN", "any").env("DATABASE_URL", database);
        command.env("APOLO_DATA_DIR", directory).stderr(Stdio::null());
        Self(command.spawn().expect("it was built for this test"))
    }

    /// Lets it finish what it has begun.
    pub(crate) fn stop(mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).expect("it runs");
        let status = self.0.wait().expect("it ends");
        assert!(status.success(), "{status}");
    }
}

impl Drop for Bot {
    /// `kill -9`.
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The bot without any setting but its addresses.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coins"));
    command.env_clear().env("APOLO_HTTP_ADDR", "127.0.0.1:0").env("APOLO_QUIC_ADDR", "127.0.0.1:0");
    command
}
