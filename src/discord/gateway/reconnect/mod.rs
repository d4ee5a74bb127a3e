//! The reconnect policy: what to try after a connection has ended, and when.
//!
//! Pure: the time and the randomness are arguments. A session is resumed at its own URL. If that fails, the next
//! attempt goes to the main URL, the one after it to the session's URL again, and so on.
//!
//! A new session starts only if Discord itself says that the old one is gone: op 9 with `d: false`, the close codes
//! 4003, 4007 and 4009, 4014 for a RESUME, or a second 1000 or 1001 in a row. Failed connects alone never cost a session.
//! The connector adds one case: it identifies after Discord has refused three RESUMEs of a session from another owner.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::port::{FatalClose, LostReason};

/// How long to wait between attempts.
///
/// There are at least `fast.0` between two attempts, and at most 20 attempts in a minute. Reconnects that
/// the node itself asks for are exempt, and limited to two a second. So are the node's
/// [turns](super::ReconnectTurns) during an outage, which have a limit of their own.
///
/// - After a healthy connection, the wait is `fast`.
/// - After one that became ready but did not last, it is `fast` too for the first few in a row, because Discord may ask
///   for several reconnects. Then it grows, up to a sixth of `cap`.
/// - After one that did not become ready, it grows from `base` up to `cap`. Only the first wait is `fast`, and only if
///   the connection was opened. If it got a HELLO, only other such connections count, and not the outage before it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    /// The wait after a healthy connection: a random time between the two. It is random because Discord sends op 7 to
    /// many shards at once. It is short because the bot should be back within a second, handshake included.
    pub fast: (Duration, Duration),
    /// The span after the first failure. The wait is a random time in the upper half of the span, which doubles with
    /// each further failure.
    pub base: Duration,
    /// The longest span. Without turns, a shard may come back this late after an outage. The session can only be
    /// resumed while the missed events are in Discord's buffer: 3,500 events (discord-api-docs #24), which is about
    /// 35 s of a busy shard.
    pub cap: Duration,
    /// A connection that was ready for this long is healthy, and earlier failures are forgotten. A session that ran for
    /// six times as long has lasted, and earlier identifies are forgotten too.
    pub healthy_after: Duration,
    /// The wait after an op 9 that repeats before a connection was healthy, or that tells an IDENTIFY or a RESUME to try
    /// again: a random time between the two. Any other op 9 adds no wait.
    pub invalid_session: (Duration, Duration),
    /// The longest time between two identifies of one shard. If sessions don't last, the identifies get further and
    /// further apart, up to this. The default of ten minutes allows about 200 a day.
    pub behind_identify: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            fast: (Duration::from_millis(50), Duration::from_millis(250)),
            base: Duration::from_secs(1),
            cap: Duration::from_secs(30),
            healthy_after: Duration::from_secs(10),
            invalid_session: (Duration::from_secs(1), Duration::from_secs(5)),
            behind_identify: Duration::from_secs(600),
        }
    }
}

/// Which URL a RESUME goes to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ResumeUrl {
    /// The session's own.
    Session,
    /// The one that `/gateway/bot` returned.
    Main,
}

/// What a connection tries to do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ConnectionAttempt {
    Resume(ResumeUrl),
    Identify,
}

/// Why a connection ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Cause {
    /// It could not be opened: connection refused, no route, a TLS error, or an HTTP 5xx.
    NotConnected,
    /// It was closed with this code, or without one. 1006 stands for a broken connection.
    Closed(Option<u16>),
    /// Op 7.
    Reconnect,
    /// Op 9.
    InvalidSession { resumable: bool },
    /// HELLO, READY, RESUMED or anything at all did not arrive in time.
    Silent,
    /// It can't be used any further: HELLO or READY could not be read, or the compressed stream is broken.
    Garbage,
    /// The node ended it, to get earlier events again or because the handlers have caught up.
    Own,
}

/// A connection that has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct LostConnection {
    pub(super) cause: Cause,
    pub(super) attempt: ConnectionAttempt,
    /// Whether HELLO came.
    pub(super) was_greeted: bool,
    /// How long events flowed, from READY or RESUMED on. `None` if neither came.
    pub(super) ready_for: Option<Duration>,
    /// When IDENTIFY was sent, if it was.
    pub(super) identified: Option<Instant>,
}

/// What to do next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Next {
    /// Set if the session is lost.
    pub(super) lost: Option<LostReason>,
    pub(super) step: ReconnectStep,
}

/// The next step of the reconnect policy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ReconnectStep {
    /// Wait until `at`, then make this attempt.
    Try { at: Instant, attempt: ConnectionAttempt },
    /// Wait for longer than usual, because the shard's sessions don't last. Then identify.
    Park { until: Instant },
    /// Stop for good.
    Halt(FatalClose),
}

/// The reconnect policy, with the history that its decisions depend on.
#[derive(Clone, Debug)]
pub(super) struct ReconnectPolicy {
    backoff: Backoff,
    /// Consecutive connections that did not become ready.
    failures: u32,
    /// Those of them that got a HELLO.
    greeted_failures: u32,
    /// Connections that became ready but did not last, since the last healthy one.
    short: u32,
    /// When the latest attempts started, except for those that the node asked for.
    attempts: VecDeque<Instant>,
    /// When the next attempt would start, if [`ATTEMPTS_MAX`] did not delay it.
    delayed_from: Option<Instant>,
    closed_normally: bool,
    /// Whether op 9 has come since the last healthy connection.
    was_invalidated: bool,
    /// Consecutive identifies whose sessions did not last.
    identifies: u32,
    identified: Option<Instant>,
}

/// How many short connections are allowed before the wait grows.
const SHORT_FORGIVEN: u32 = 5;

/// After a connection that became ready, the wait is at most [`Backoff::cap`] divided by this: Discord can be reached,
/// so there is no outage to wait for.
const SHORT_CAP_DIVISOR: u32 = 6;

/// The most attempts within [`ATTEMPTS_WITHIN`].
const ATTEMPTS_MAX: usize = 20;

const ATTEMPTS_WITHIN: Duration = Duration::from_secs(60);

/// A session has lasted after this many times [`Backoff::healthy_after`]: a minute by default. On a busy shard,
/// handlers that are permanently too slow fill the queue sooner than that.
const LASTING: u32 = 6;

/// After this many doublings every limit is reached. It keeps the shift in range.
const DOUBLINGS_MAX: u32 = 16;

impl ReconnectPolicy {
    pub(super) const fn new(backoff: Backoff) -> Self {
        Self {
            backoff,
            failures: 0,
            greeted_failures: 0,
            short: 0,
            attempts: VecDeque::new(),
            delayed_from: None,
            closed_normally: false,
            was_invalidated: false,
            identifies: 0,
            identified: None,
        }
    }

    /// The first attempt, which starts at once.
    pub(super) fn first(&mut self, has_session: bool, now: Instant) -> ConnectionAttempt {
        self.attempts.push_back(now);
        if has_session {
            ConnectionAttempt::Resume(ResumeUrl::Session)
        } else {
            ConnectionAttempt::Identify
        }
    }

    /// Consecutive identifies whose sessions did not last.
    pub(super) const fn failed_identifies(&self) -> u32 {
        self.identifies
    }

    /// Whether this attempt may start before its time. The wait after identifies whose sessions did not last is kept.
    pub(super) fn may_hurry(&self, attempt: ConnectionAttempt) -> bool {
        attempt != ConnectionAttempt::Identify || self.next_identify(0.0).is_none()
    }

    /// When the back-off ends, if the planned attempt comes later only because of the limit for a minute.
    pub(super) const fn delayed_from(&self) -> Option<Instant> {
        self.delayed_from
    }

    /// The planned attempt starts early. It counts towards the limit of the node's turns, and not towards the shard's.
    pub(super) fn hurry(&mut self) {
        self.attempts.pop_back();
    }

    /// Decides what to do after a connection has ended. `random` is between 0 and 1.
    pub(super) fn after(
        &mut self,
        ended: &LostConnection,
        has_session: bool,
        now: Instant,
        random: f64,
    ) -> Next {
        if let Cause::Closed(Some(code)) = ended.cause
            && let Some(fatal) = FatalClose::from_code(code)
        {
            // A session keeps its intents. If its RESUME is refused for them, only a new one can have fewer.
            let is_lost = code == 4014 && has_session && ended.ready_for.is_none();
            let lost = is_lost.then_some(LostReason::Closed(code));
            return Next { lost, step: ReconnectStep::Halt(fatal) };
        }
        self.count_identify(ended);
        let lost = if has_session { self.loss(ended) } else { None };
        self.note_normal_close(ended, lost.is_some());
        let resumes = has_session && lost.is_none();
        let soonest = now + self.wait(ended, random);
        let identify = if resumes { None } else { self.next_identify(random) };
        let wanted = identify.map_or(soonest, |at| at.max(soonest));
        let at = if ended.cause == Cause::Own { wanted } else { self.space(wanted) };
        self.delayed_from = (at > wanted).then_some(wanted);
        let step = if resumes {
            ReconnectStep::Try { at, attempt: ConnectionAttempt::Resume(url_after(ended)) }
        } else if wanted > now + self.backoff.cap {
            ReconnectStep::Park { until: at }
        } else {
            ReconnectStep::Try { at, attempt: ConnectionAttempt::Identify }
        };
        Next { lost, step }
    }

    /// Why the session is lost, if it is, by Discord's table of close codes (Gateway docs). The docs say nothing about
    /// a second 1000 or 1001 in a row. apolo gives the session up, because it might otherwise try to resume it for
    /// ever.
    const fn loss(&self, ended: &LostConnection) -> Option<LostReason> {
        match ended.cause {
            Cause::InvalidSession { resumable: false } => Some(LostReason::InvalidSession),
            Cause::Closed(Some(code @ (4003 | 4007 | 4009))) => Some(LostReason::Closed(code)),
            Cause::Closed(Some(code @ (1000 | 1001)))
                if self.closed_normally && ended.ready_for.is_none() =>
            {
                Some(LostReason::Closed(code))
            }
            Cause::NotConnected
            | Cause::Closed(_)
            | Cause::Reconnect
            | Cause::InvalidSession { resumable: true }
            | Cause::Silent
            | Cause::Garbage
            | Cause::Own => None,
        }
    }

    const fn note_normal_close(&mut self, ended: &LostConnection, lost: bool) {
        let closed_normally = matches!(ended.cause, Cause::Closed(Some(1000 | 1001)));
        let still = self.closed_normally && ended.ready_for.is_none();
        self.closed_normally = !lost && (closed_normally || still);
    }

    fn wait(&mut self, ended: &LostConnection, random: f64) -> Duration {
        let Backoff { fast, base, cap, healthy_after, invalid_session, .. } = self.backoff;
        if ended.ready_for.is_some_and(|span| span >= healthy_after) {
            self.short = 0;
            self.was_invalidated = false;
        }
        let (failures, cap) = if ended.ready_for.is_some() {
            self.failures = 0;
            self.greeted_failures = 0;
            if ended.cause == Cause::Own {
                return between((base / 2, base), random);
            }
            self.short = self.short.saturating_add(1);
            (self.short.saturating_sub(SHORT_FORGIVEN), cap / SHORT_CAP_DIVISOR)
        } else {
            self.failures = self.failures.saturating_add(1);
            self.greeted_failures = self.greeted_failures.saturating_add(ended.was_greeted.into());
            // Turns do not shorten the wait after a HELLO, so it must not have grown during an outage.
            (if ended.was_greeted { self.greeted_failures } else { self.failures } - 1, cap)
        };
        let wait = if failures == 0 && ended.cause != Cause::NotConnected {
            between(fast, random)
        } else {
            let span = doubled(base, failures.saturating_sub(1)).min(cap);
            between((span / 2, span), random)
        };
        match ended.cause {
            Cause::InvalidSession { resumable } => {
                let repeats = std::mem::replace(&mut self.was_invalidated, true);
                let is_refusal = ended.ready_for.is_none()
                    && (resumable || ended.attempt == ConnectionAttempt::Identify);
                if repeats || is_refusal {
                    wait.max(between(invalid_session, random))
                } else {
                    wait
                }
            }
            Cause::NotConnected
            | Cause::Closed(_)
            | Cause::Reconnect
            | Cause::Silent
            | Cause::Garbage
            | Cause::Own => wait,
        }
    }

    /// Delays an attempt, if necessary, so that there are at most [`ATTEMPTS_MAX`] within [`ATTEMPTS_WITHIN`].
    fn space(&mut self, wanted: Instant) -> Instant {
        let mut at = wanted;
        if self.attempts.len() >= ATTEMPTS_MAX
            && let Some(first) = self.attempts.pop_front()
        {
            at = at.max(first + ATTEMPTS_WITHIN);
        }
        self.attempts.push_back(at);
        at
    }

    fn count_identify(&mut self, ended: &LostConnection) {
        if let Some(at) = ended.identified {
            self.identified = Some(at);
            self.identifies = self.identifies.saturating_add(1);
        }
        if ended.ready_for.is_some_and(|span| span >= self.backoff.healthy_after * LASTING) {
            self.identifies = 0;
        }
    }

    /// When the shard may identify again. The wait starts at the last IDENTIFY, so a bot that was away for a while does
    /// not have to wait when it returns.
    fn next_identify(&self, random: f64) -> Option<Instant> {
        let Backoff { base, behind_identify, .. } = self.backoff;
        let doublings = self.identifies.checked_sub(2)?;
        let span = doubled(2 * base, doublings).min(behind_identify);
        Some(self.identified? + between((span / 2, span), random))
    }
}

/// Where to resume the session. A failed attempt at the session's own URL is followed by one at the main URL.
const fn url_after(ended: &LostConnection) -> ResumeUrl {
    match (ended.attempt, ended.ready_for, ended.cause) {
        (_, _, Cause::Own) => ResumeUrl::Session,
        (ConnectionAttempt::Resume(ResumeUrl::Session), None, _) => ResumeUrl::Main,
        _ => ResumeUrl::Session,
    }
}

fn doubled(span: Duration, times: u32) -> Duration {
    span.saturating_mul(1 << times.min(DOUBLINGS_MAX))
}

fn between((low, high): (Duration, Duration), random: f64) -> Duration {
    low + high.saturating_sub(low).mul_f64(random.clamp(0.0, 1.0))
}
