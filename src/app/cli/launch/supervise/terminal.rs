//! Gives apolo's terminal the modes that the bot has set, such as those for single keys, and restores them afterwards.

use std::{
    fs::File,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::{Arc, Mutex, Weak},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{Mode, OFlags, open},
    io::{FdFlags, fcntl_setfd},
    process::getpgrp,
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{
        OptionalActions, OutputModes, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr,
    },
};

use apolo_base::model::Unpoisoned as _;

/// How often the modes of a silent pseudo-terminal are read. Nothing announces a change.
const MODES_EVERY: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };

/// A process's use of the terminal from which it reads.
///
/// A process saves the modes at its start, and restores them at its end. In a deploy two overlap, so the new one would
/// save the old one's modes, and the old one would undo the new one's.
#[derive(Debug)]
pub(in crate::app::cli) struct TerminalUse {
    /// The modes without the bot. All its processes share them.
    original: Arc<Termios>,
    /// Those that the other process of a deploy needs after this one's end.
    of_other: Option<Termios>,
}

impl TerminalUse {
    /// Prepares the terminal for a new process. `None` if it will not read from one.
    pub(in crate::app::cli) fn begin() -> Option<Self> {
        static ORIGINAL: Mutex<Weak<Termios>> = Mutex::new(Weak::new());
        let present = tcgetattr(io::stdin()).ok()?;
        if is_in_background(io::stdin()) {
            return None;
        }
        let mut shared = ORIGINAL.lock().unpoisoned();
        if let Some(original) = shared.upgrade() {
            set_modes(io::stdin(), &original);
            return Some(Self { original, of_other: Some(present) });
        }
        let original = Arc::new(present);
        *shared = Arc::downgrade(&original);
        Some(Self { original, of_other: None })
    }

    /// Call this before the process is asked to end because a newer one has taken over.
    pub(super) fn keep_present_modes(&mut self) {
        self.of_other = tcgetattr(io::stdin()).ok();
    }
}

impl Drop for TerminalUse {
    fn drop(&mut self) {
        if Arc::strong_count(&self.original) == 1 {
            set_modes(io::stdin(), &self.original);
        } else if let Some(modes) = &self.of_other {
            set_modes(io::stdin(), modes);
        }
    }
}

/// Waits until a pseudo-terminal can be read, and copies each change of its modes to apolo's terminal. curses sets the
/// modes of its input through its output.
pub(super) fn mirror_modes(pseudo: &File, known: &mut Termios, real: &File) {
    let essence = |modes: &Termios| {
        let waits =
            [SpecialCodeIndex::VMIN, SpecialCodeIndex::VTIME].map(|at| modes.special_codes[at]);
        (modes.input_modes, modes.output_modes, modes.local_modes, waits)
    };
    loop {
        let ready = poll(&mut [PollFd::new(pseudo, PollFlags::IN)], Some(&MODES_EVERY));
        if let Some(mut modes) =
            tcgetattr(pseudo).ok().filter(|modes| essence(modes) != essence(known))
        {
            known.clone_from(&modes);
            modes.output_modes.insert(OutputModes::OPOST);
            set_modes(real, &modes);
        }
        if !matches!(ready, Ok(0) | Err(rustix::io::Errno::INTR)) {
            return;
        }
    }
}

/// apolo's end and the bot's end of a terminal that changes no byte.
pub(super) fn pseudo_terminal(like: &File) -> io::Result<(OwnedFd, OwnedFd)> {
    let own = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    fcntl_setfd(&own, FdFlags::CLOEXEC)?;
    grantpt(&own)?;
    unlockpt(&own)?;
    let name = ptsname(&own, Vec::<u8>::new())?;
    let end =
        open(name.as_c_str(), OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?;
    let mut modes = if is_in_background(like) { tcgetattr(&end) } else { tcgetattr(like) }?;
    modes.output_modes.remove(OutputModes::OPOST);
    tcsetattr(&end, OptionalActions::Now, &modes)?;
    Ok((own, end))
}

pub(in crate::app::cli) fn is_in_background(terminal: impl AsFd) -> bool {
    tcgetpgrp(terminal).is_ok_and(|front| front != getpgrp())
}

/// A job in the background would be stopped for this.
fn set_modes(terminal: impl AsFd, modes: &Termios) {
    if !is_in_background(&terminal) {
        let _ = tcsetattr(terminal, OptionalActions::Now, modes);
    }
}
