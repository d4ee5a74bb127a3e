//! Does the work of an init process where apolo has the process id 1, as in a container.
//!
//! The bot's orphans become children of that process, and stay as zombies until it waits for them. Waiting for any
//! child would take exit statuses from the supervisor, so the command itself runs in a second process.

use std::{
    env, io,
    os::unix::process::ExitStatusExt as _,
    process::{Command, ExitStatus},
};

use futures_util::StreamExt as _;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};

use super::{caught, not_started};
use crate::app::cli::CommandFailure;
use crate::app::supervisor::shell_status;

/// Runs this process's command line again, passes signals on to it, and ends with its status.
pub(in crate::app::cli) async fn run() -> Result<(), CommandFailure> {
    match reap().await.map_err(|error| not_started(&error))? {
        0 => Ok(()),
        status => Err(CommandFailure::silent(status)),
    }
}

async fn reap() -> io::Result<u8> {
    use Signal as S;

    let mut signals = caught(&[S::CHILD, S::TERM, S::INT, S::HUP, S::QUIT, S::USR1, S::USR2])?;
    let apolo = Command::new(env::current_exe()?).args(env::args_os().skip(1)).spawn()?;
    let apolo = Pid::from_child(&apolo);
    while let Some(kind) = signals.next().await {
        if kind != Signal::CHILD {
            kill_process(apolo, kind)?;
        }
        while let Some((pid, status)) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED)? {
            if pid == apolo && status.stopped() {
                // After Ctrl-Z, there is no shell that could continue it.
                kill_process(apolo, Signal::CONT)?;
            } else if pid == apolo {
                return Ok(shell_status(ExitStatus::from_raw(status.as_raw())));
            }
        }
    }
    Err(io::Error::other("signals can't be caught"))
}
