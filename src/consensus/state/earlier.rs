//! What the entries of old data formats mean.
//!
//! No node runs in these formats any more, but a stored log may begin in any of them. Its entries must give the state that
//! they gave when they were written, so each function here names one way in which that differs from today.

use apolo_base::model::Format;

/// A recovery does not make the ids of jobs leap.
pub(super) const fn lacks_jobs(format: Format) -> bool {
    format.0 < 7
}

/// A resharding or a recovery does not note which session numbers may have been used.
pub(super) const fn forgets_used_sessions(format: Format) -> bool {
    format.0 < 7
}

/// Jobs that may have killed their worker can run beside each other.
pub(super) const fn mixes_suspect_jobs(format: Format) -> bool {
    format.0 < 8
}

/// The leader has granted the leases, so a loss has no `BeginLoss`.
pub(super) const fn loses_nodes_in_one_step(format: Format) -> bool {
    format.0 < 10
}

/// A lost node that returns does not get its claims back.
pub(super) const fn keeps_claims_lost(format: Format) -> bool {
    format.0 < 10
}

/// No mailbox opens.
pub(super) const fn lacks_mailboxes(format: Format) -> bool {
    format.0 < 10
}

/// The fields of the bot's IDENTIFY are not kept.
pub(super) const fn lacks_identify_fields(format: Format) -> bool {
    format.0 < 10
}

/// What a host says about the bot is not kept.
pub(super) const fn lacks_findings(format: Format) -> bool {
    format.0 < 11
}

/// No other total replaces the shards after close code 4010.
pub(super) const fn keeps_refused_total(format: Format) -> bool {
    format.0 < 11
}

/// The bot has no releases, so none is tried or blamed, and the bot can't be stopped.
pub(super) const fn lacks_bot_control(format: Format) -> bool {
    format.0 < 12
}

/// The bot's data files and the notes of a deploy are not kept.
pub(super) const fn lacks_bot_data(format: Format) -> bool {
    format.0 < 13
}

/// `apolo start` also forgets how often a copy has ended.
pub(super) const fn forgets_ends_at_start(format: Format) -> bool {
    format.0 < 13
}
