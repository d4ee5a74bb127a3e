//! Decides how a session goes on, and how it ends. Pure.
//!
//! ```text
//!  Listing ─▶ Ready ─▶ Loading ─▶ Loaded ─▶ Live
//!     └─────────┴─────────┴──────────┴───────┴── takeover ──▶ Assisting
//! ```
//!
//! An [`Interruption`] can come in any phase. [`SessionLife::interrupt`] returns the first [`EndStep`], which `release`
//! carries out. After a last ping, [`SessionLife::answer`] returns the second one.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::Instant;

use super::subscriptions::LastMessage;
use crate::proxy::connection::frames::BotDisconnect;

/// How long a node without a lease keeps its connections. After that, their processes are better off at another node.
/// With the lease before it and the close after it, a node that is cut off holds a process for about 7 s.
pub(in crate::proxy) const LEASE_MISSED_MAX: Duration = Duration::from_secs(4);

/// How long READY waits for an owner's list of guilds.
const LISTED_WITHIN: Duration = Duration::from_secs(10);

/// The longest wait for a process to report that it is ready. The wait must be short: an assisting process gets no voice,
/// members or changes of guilds, and a full backlog stops its shard.
const READY_WITHIN: Duration = Duration::from_secs(10);

/// A process with several connections is ready only when the last one has its guilds. So `READY_WITHIN` begins anew while
/// other connections at this node load guilds, up to this limit in all.
const READY_WITH_OTHERS_WITHIN: Duration = Duration::from_secs(60);

/// How long events wait for a library that may make its guilds usable in a background task. Discord.Net ignores the
/// events of a guild until then. On a busy machine, that takes a few hundred milliseconds.
const GUILDS_USABLE_AFTER: Duration = Duration::from_secs(1);

/// How a session ends while its connection goes on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum SessionEnd {
    /// The process has to identify again.
    Invalid,
    /// Another process has taken over. This one waits for its end, or becomes an extra client.
    Displaced,
}

/// Why a session stops sending events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Interruption {
    Disconnected(BotDisconnect),
    /// The process has connected again, with the payloads up to this sequence number.
    Resume(u64),
    Takeover,
    /// Another client of the same start takes over. This client must not assist, or the other would miss the lent events.
    Outranked,
    /// The process has missed something that only a new READY can mend.
    Invalid,
    /// The cluster has counted this node as lost, and the claim will not return.
    ClaimLost,
}

/// How far a session has come. A position is one of the journal, which the process must read before the next phase.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Phase {
    /// The owners list their guilds. From `late` on, one listing is enough for READY.
    Listing { late: Instant },
    /// READY is written.
    Ready { position: u64 },
    /// The process has read READY, and the guilds are being written.
    Loading,
    /// The guilds are written.
    Loaded { position: u64 },
    /// The process has read its guilds. Its events may still wait for its ready listeners.
    Live,
    /// The process has handed over.
    Assisting,
}

/// What the connection does after its session.
pub(super) type SessionResult = Result<SessionEnd, BotDisconnect>;

/// What is known of a process whose events wait until it is ready.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WaitFacts {
    /// Whether the process has not reported yet that it is ready.
    pub(super) is_starting: bool,
    /// Whether the process will never report that, and its library is unknown.
    pub(super) is_unknown: bool,
    /// When a starting process last loaded guilds at this node.
    pub(super) loading_at: Option<Instant>,
    /// Whether it answers no ping.
    pub(super) is_stalled: bool,
    /// Whether the process waits for something that comes among the events.
    pub(super) needs_events: bool,
    /// Whether it has requested members that must come before the events.
    pub(super) awaits_members: bool,
}

/// Why the events wait no longer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum WaitEnd {
    Ready,
    /// The process has not become ready in time.
    Late,
    /// The process can't become ready without something that comes among the events.
    Needed,
}

/// What is known of a process whose session is interrupted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EndFacts {
    /// The last event that the process has begun, if it hangs.
    pub(super) hangs_after: Option<u64>,
    /// Whether events were written that it has not handled.
    pub(super) has_unhandled: bool,
    /// Whether it answers no ping.
    pub(super) is_stalled: bool,
    /// Whether the process could do without another READY in its next role.
    pub(super) can_go_on: bool,
}

/// The next step towards a session's end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum EndStep {
    /// Wait until the process has read all that was written, and pass its answer to [`SessionLife::answer`].
    LastPing(PingCause),
    /// Give the claim to the new process, and then deliver again.
    HandOver(LastMessage),
    /// Acknowledge what the process has read after it handed over.
    StopAssisting(SessionResult),
    /// Release the claim to the process's next connection, which has the payloads up to this one.
    ReleaseForResume(u64),
    /// Close the connection, and let the process resume at any node.
    Release {
        is_read: bool,
    },
    /// Close the connection, and keep the claim while the process may resume.
    AwaitResume(BotDisconnect),
    /// End the claim of a process that has ended its session.
    Leave,
    EndClaim(LastMessage, SessionResult),
    /// The claim is gone, so only count the events that are lost with it.
    Abandon,
}

/// Why a session sends its last ping.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum PingCause {
    Takeover,
    Outranked,
    Invalid,
    Stop,
    /// The new process has ended. The old one takes over again, and must not get its last events twice.
    Fallback,
}

/// Where a session is between its start and its end.
#[derive(Debug)]
pub(super) struct SessionLife {
    phase: Phase,
    /// Set while the events wait for the process to be ready.
    waits_since: Option<Instant>,
    /// Whether the cluster counts this node as lost. The claim returns with the node, unless a process takes it first.
    awaits_return: bool,
    /// When the session noticed that it may not write. Time in which the node was frozen does not count.
    paused_at: Option<Instant>,
    /// Whether the process is about to get a signal to end.
    is_ending: bool,
    /// The last event that the process had begun, if it hung when the session was interrupted.
    hung_after: Option<u64>,
    /// Whether the process itself has broken the connection, so that it reads no more of it.
    is_gone: bool,
    /// The phase in which the session was interrupted, if the process can go on from there in another role.
    left_claim_in: Option<Phase>,
    /// Whether the session was interrupted before its start was over.
    left_unstarted: bool,
}

/// The start.
impl SessionLife {
    /// A process that has had its READY gets none.
    pub(super) fn new(has_ready: bool, now: Instant) -> Self {
        Self {
            phase: if has_ready {
                Phase::Live
            } else {
                Phase::Listing { late: now + LISTED_WITHIN }
            },
            waits_since: None,
            awaits_return: false,
            paused_at: None,
            is_ending: false,
            hung_after: None,
            is_gone: false,
            left_claim_in: None,
            left_unstarted: false,
        }
    }

    pub(super) const fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) fn is_live(&self) -> bool {
        self.phase == Phase::Live
    }

    pub(super) fn is_assisting(&self) -> bool {
        self.phase == Phase::Assisting
    }

    /// Whether the start is over, or was cut short by a takeover.
    pub(super) fn gets_events(&self) -> bool {
        self.is_live() || self.is_assisting()
    }

    /// Whether the events wait for the process to be ready.
    pub(super) const fn awaits_ready(&self) -> bool {
        self.waits_since.is_some()
    }

    /// Whether the session is live, and its events wait no longer.
    pub(super) fn has_started(&self) -> bool {
        self.is_live() && !self.awaits_ready()
    }

    /// READY was written, and ends at this position.
    pub(super) const fn wrote_ready(&mut self, position: u64) {
        self.phase = Phase::Ready { position };
    }

    pub(super) const fn read_ready(&mut self) {
        self.phase = Phase::Loading;
    }

    /// All guilds were written, and end at this position.
    pub(super) const fn wrote_guilds(&mut self, position: u64) {
        self.phase = Phase::Loaded { position };
    }

    /// If the process is starting, its events wait until it is ready.
    pub(super) fn read_guilds(&mut self, is_starting: bool, now: Instant) {
        self.phase = Phase::Live;
        self.waits_since = is_starting.then_some(now);
    }

    /// Ends the wait for the process, if that is due.
    pub(super) fn follow_wait(&mut self, facts: WaitFacts, now: Instant) -> Option<WaitEnd> {
        let since = self.waits_since?;
        let last_guilds = facts.loading_at.map_or(since, |loading_at| loading_at.max(since));
        let late = (last_guilds + READY_WITHIN).min(since + READY_WITH_OTHERS_WITHIN);
        let is_ready =
            if facts.is_unknown { now >= since + GUILDS_USABLE_AFTER } else { !facts.is_starting };
        let end = if is_ready && !facts.awaits_members {
            WaitEnd::Ready
        } else if now >= late && !facts.is_stalled {
            // The time limit does not apply to a stalled process. That process could not handle the events, and starting
            // them would end the lending to an old process that still answers.
            WaitEnd::Late
        } else if facts.needs_events {
            WaitEnd::Needed
        } else {
            return None;
        };
        self.waits_since = None;
        Some(end)
    }
}

/// Pauses.
impl SessionLife {
    pub(super) const fn awaits_return(&self) -> bool {
        self.awaits_return
    }

    /// Takes whether the cluster counts this node as lost. Returns whether the node has just returned.
    pub(super) const fn follow_loss(&mut self, is_lost: bool) -> bool {
        std::mem::replace(&mut self.awaits_return, is_lost) && !is_lost
    }

    /// Fails once the session has not been allowed to write for too long. Call it periodically.
    pub(super) fn follow_lease(
        &mut self,
        has_lease: bool,
        now: Instant,
    ) -> Result<(), Interruption> {
        if has_lease && !self.awaits_return {
            self.paused_at = None;
        } else if now >= *self.paused_at.get_or_insert(now) + LEASE_MISSED_MAX {
            return Err(Interruption::Disconnected(BotDisconnect::Stopping));
        }
        Ok(())
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.paused_at.is_some()
    }
}

/// The end.
impl SessionLife {
    pub(super) const fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Takes whether the process is about to get a signal to end. That is final: the supervisor may see the end before the
    /// session does, and events that were written meanwhile would be in doubt.
    pub(super) const fn follow_ending(&mut self, is_ending: bool) {
        self.is_ending |= is_ending;
    }

    pub(super) const fn hung_after(&self) -> Option<u64> {
        self.hung_after
    }

    pub(super) const fn is_gone(&self) -> bool {
        self.is_gone
    }

    pub(super) const fn left_claim_in(&self) -> Option<Phase> {
        self.left_claim_in
    }

    pub(super) const fn left_unstarted(&self) -> bool {
        self.left_unstarted
    }

    pub(super) fn interrupt(&mut self, interruption: Interruption, facts: EndFacts) -> EndStep {
        if self.is_assisting() {
            return match interruption {
                Interruption::ClaimLost if facts.has_unhandled => {
                    EndStep::LastPing(PingCause::Fallback)
                }
                Interruption::Disconnected(end) => EndStep::StopAssisting(Err(end)),
                _ => EndStep::StopAssisting(Ok(SessionEnd::Displaced)),
            };
        }
        self.hung_after = facts.hangs_after;
        self.is_gone = interruption == Interruption::Disconnected(BotDisconnect::Gone);
        self.left_claim_in = facts.can_go_on.then_some(self.phase);
        self.left_unstarted = !self.has_started();
        match interruption {
            Interruption::Takeover => EndStep::LastPing(PingCause::Takeover),
            Interruption::Outranked => EndStep::LastPing(PingCause::Outranked),
            Interruption::Resume(sequence) => EndStep::ReleaseForResume(sequence),
            // The process reads the events that are on their way before the op 9, so its next session must not get them again.
            Interruption::Invalid if facts.has_unhandled && !facts.is_stalled => {
                EndStep::LastPing(PingCause::Invalid)
            }
            Interruption::Invalid => {
                EndStep::EndClaim(LastMessage::Release, Ok(SessionEnd::Invalid))
            }
            Interruption::ClaimLost => EndStep::Abandon,
            Interruption::Disconnected(BotDisconnect::Done) => EndStep::Leave,
            Interruption::Disconnected(BotDisconnect::Gone) if self.is_ending => EndStep::Leave,
            Interruption::Disconnected(BotDisconnect::Stopping) => {
                EndStep::LastPing(PingCause::Stop)
            }
            Interruption::Disconnected(end) => EndStep::AwaitResume(end),
        }
    }

    /// Takes the answer to the last ping. [`BotDisconnect::Stopping`] means that none has come in time.
    pub(super) fn answer(
        &mut self,
        cause: PingCause,
        answer: Result<(), BotDisconnect>,
    ) -> EndStep {
        use BotDisconnect::{Done, Gone, Stopping};
        match (cause, answer) {
            (PingCause::Takeover, Err(Done)) => EndStep::EndClaim(LastMessage::Release, Err(Done)),
            (PingCause::Takeover, Err(Gone)) => EndStep::EndClaim(LastMessage::Crashed, Err(Gone)),
            (PingCause::Takeover, _) => {
                let assists = self.has_started() && answer.is_ok();
                self.phase = Phase::Assisting;
                self.waits_since = None;
                // Without an answer, the process may have unread events that would come again if the claim returned. So
                // the process can't continue this session in another role.
                if answer.is_err() {
                    self.left_claim_in = None;
                }
                EndStep::HandOver(if assists { LastMessage::Assist } else { LastMessage::Release })
            }
            (PingCause::Invalid, Ok(()) | Err(Stopping)) => {
                EndStep::EndClaim(LastMessage::Release, Ok(SessionEnd::Invalid))
            }
            (PingCause::Outranked, Ok(()) | Err(Stopping)) => {
                EndStep::EndClaim(LastMessage::Release, Ok(SessionEnd::Displaced))
            }
            (PingCause::Invalid | PingCause::Outranked, Err(end)) => {
                EndStep::EndClaim(LastMessage::Release, Err(end))
            }
            (PingCause::Stop, _) => EndStep::Release { is_read: answer.is_ok() },
            (PingCause::Fallback, Err(end @ (Done | Gone))) => EndStep::StopAssisting(Err(end)),
            (PingCause::Fallback, _) => EndStep::StopAssisting(Ok(SessionEnd::Displaced)),
        }
    }
}
