//! Runs the binary that cargo has built for the tests.

use std::{
    env,
    process::{Child, Command, ExitStatus, Output},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::until;

/// The command `apolo`, with an empty environment.
pub fn apolo() -> Command {
    let binary = env::var_os("CARGO_BIN_EXE_apolo").expect("cargo runs this test");
    let mut command = Command::new(binary);
    command.env_clear();
    command
}

/// All output of a command, on one line.
pub fn said(output: &Output) -> String {
    let both = [&output.stdout[..], &output.stderr[..]].concat();
    let text = String::from_utf8(both).expect("it is text");
    let words = text.split_whitespace().filter(|word| *word != "│");
    words.collect::<Vec<_>>().join(" ")
}

/// Sends a signal, such as `STOP`. Returns whether the process exists.
pub fn send_signal(process: u32, signal: &str) -> bool {
    let signal: Signal = format!("SIG{signal}").parse().expect("the name of a signal");
    kill(Pid::from_raw(process.cast_signed()), signal).is_ok()
}

/// The process of a node, or of a bot. It gets SIGKILL when this is dropped.
pub struct NodeProcess(pub Child);

impl NodeProcess {
    pub fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("the binary was built for this test"))
    }

    /// Sends a signal, such as `STOP`.
    pub fn signal(&self, signal: &str) {
        assert!(send_signal(self.0.id(), signal), "the process is gone");
    }

    pub async fn ended(mut self) -> ExitStatus {
        until("the node ends", async || self.0.try_wait().expect("it is a child").is_some()).await;
        self.0.wait().expect("it has ended")
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
