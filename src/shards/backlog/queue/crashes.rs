//! What a queue remembers about the crashes of its processes.
//!
//! An unhandled event comes again, so one event could crash every process in turn. So `send` counts each crash against
//! the unhandled events, and `opening` drops the events on which three processes have crashed.

use super::send::Careful;
use crate::bot::Suspects;
use apolo_base::model::Epoch;

/// The events that may have caused a crash, and how they are sent.
#[derive(Debug, Default)]
pub(super) struct CrashHistory {
    pub(super) suspects: Suspects,
    /// The last claim whose crash is counted. An entry node reports a crash again if the confirmation is lost.
    pub(super) last_counted: Option<Epoch>,
    /// Set while the last claim's process gets suspected events. It outlasts a subscription, because a process subscribes
    /// again whenever the connection between two nodes is replaced.
    pub(super) careful: Option<Careful>,
}
