//! Runs the simulation's program.

use std::process::Command;

/// Returns the exit status and the output. It needs no real time, so it gives way to the tests that do.
pub(crate) fn simulate(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new("nice");
    command.args(["-n", "10", env!("CARGO_BIN_EXE_apolo-simulation")]);
    let output = command.args(arguments).output().expect("the simulation starts");
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&said).into_owned())
}
