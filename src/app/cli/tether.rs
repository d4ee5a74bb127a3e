//! Ends this process when its parent ends.

use rustix::process::{Pid, getppid};

use super::CommandFailure;
use crate::system;

/// Lets this process be killed once the process `parent` has ended, even if that was killed.
pub(super) fn end_with(parent: i32) -> Result<(), CommandFailure> {
    let failed = |why: String| {
        CommandFailure::failed(format!("can't be tied to the process {parent}: {why}"))
    };
    system::end_with_parent().map_err(|error| failed(error.to_string()))?;
    // The parent may have ended before the call.
    if getppid() == Pid::from_raw(parent) { Ok(()) } else { Err(failed("it has ended".to_owned())) }
}
