//! What Discord does when more events are unacknowledged than it keeps.

use std::fmt;

use super::{
    Finding,
    replay::Replay,
    resumes::{NAME_LAST_EVENT, NO_EVENTS},
    session::{Interruption, TrialSession},
};
use apolo_discord::gateway::ReplayBuffer;

/// Twice the buffer that a bot with one guild is believed to have.
const UNACKNOWLEDGED_EVENTS: usize = 200;

const TOO_SMALL: &str = "report this to apolo's maintainers: Discord keeps fewer events than apolo assumes, so a move can cost a session";

/// What the trial has seen. The numbers count the unacknowledged events.
#[derive(Clone, Debug)]
struct Overflow {
    events: u64,
    /// When the first op 1 came.
    asked_at: Option<u64>,
    /// What a RESUME has brought, or how Discord has ended the live session.
    end: Result<Replay, String>,
    /// All events of the replay. New ones take the place of old ones until the RESUME.
    replayed: u64,
}

/// First tries as many events as apolo relies on, because a RESUME that is refused after more does not tell how many were kept.
pub(super) async fn overflow(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    let buffer = ReplayBuffer::of(u32::try_from(session.guilds.len()).unwrap_or(u32::MAX));
    let relied_on = ReplayBuffer::SMALLEST.three_quarters();
    let within = leave_unacknowledged(session, relied_on as usize).await?;
    if within.events == 0 {
        return Ok(Finding::skipped("buffer", NO_EVENTS));
    }
    if !within.end.as_ref().is_ok_and(Replay::is_complete) {
        return Ok(Finding::failure("buffer", within.to_string(), within.fix()));
    }
    if within.events < relied_on {
        return Ok(Finding::skipped("buffer", format!("{within}; that is fewer than {relied_on}")));
    }
    let beyond = leave_unacknowledged(session, UNACKNOWLEDGED_EVENTS).await?;
    Ok(judge(&beyond, buffer))
}

async fn leave_unacknowledged(
    session: &mut TrialSession<'_>,
    count: usize,
) -> Result<Overflow, String> {
    session.confirm_events().await?;
    let after = session.freeze_named(u64::MAX);
    session.asked_at = None;
    let made = session.make_events(count, session.source).await;
    let events = session.last() - after;
    let asked_at = session.asked_at.map(|sequence| sequence - after);
    let (events, end) = match made {
        Ok(0) => (0, Ok(Replay::Came { came: 0, wanted: 0 })),
        Ok(_) => (events, Ok(session.replay(after, None).await?)),
        Err(Interruption::Other(cause)) => {
            return Err(format!("after {events} unacknowledged events: {cause}"));
        }
        Err(end) => {
            session.is_lost = true;
            (events.max(1), Err(end.to_string()))
        }
    };
    Ok(Overflow { events, asked_at, end, replayed: session.replayed })
}

impl Overflow {
    /// The most events that Discord can have kept, if it has not kept all.
    fn kept_at_most(&self) -> Option<u64> {
        match &self.end {
            Ok(replay) if replay.is_complete() => None,
            Ok(Replay::Came { .. }) => Some(self.replayed),
            Ok(Replay::Refused(_)) => Some(self.events.saturating_sub(1)),
            Err(_) => Some(self.events),
        }
    }

    const fn fix(&self) -> &'static str {
        if self.end.is_err() { NAME_LAST_EVENT } else { TOO_SMALL }
    }
}

impl fmt::Display for Overflow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { events, asked_at, end, replayed } = self;
        let asked = asked_at
            .map_or_else(|| "no op 1 came".to_owned(), |count| format!("op 1 came after {count}"));
        write!(f, "with {events} unacknowledged events, {asked}, and ")?;
        match end {
            Ok(replay @ Replay::Came { .. }) if !replay.is_complete() => {
                write!(f, "a RESUME {replay}; its replay had {replayed} in all")
            }
            Ok(replay) => write!(f, "a RESUME {replay}"),
            Err(reason) => write!(f, "Discord ended the live session: {reason}"),
        }
    }
}

/// apolo relies on three quarters of the buffer while a session is connected, and on all of it for a RESUME.
fn judge(overflow: &Overflow, buffer: ReplayBuffer) -> Finding {
    if overflow.kept_at_most().is_some_and(|kept| kept < buffer.events()) {
        Finding::failure("buffer", overflow.to_string(), overflow.fix())
    } else if overflow.asked_at.is_some_and(|at| at < buffer.three_quarters()) {
        Finding::warning("buffer", overflow.to_string(), TOO_SMALL)
    } else if overflow.events < ReplayBuffer::SMALLEST.events() {
        Finding::skipped("buffer", format!("{overflow}; that is too few to fill a buffer"))
    } else {
        Finding::ok("buffer", format!("{overflow}; the figures for larger bots were not tested"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::cli::doctor::CheckVerdict::{self, Failure, Skipped, Warning};

    #[test]
    fn only_a_buffer_that_is_smaller_than_assumed_is_a_problem() {
        let came = |came, wanted| Ok(Replay::Came { came, wanted });
        let refused = Ok(Replay::Refused(String::new()));
        let ended = Err(String::new());
        let cases = [
            (200, None, came(200, 200), CheckVerdict::Ok),
            (200, Some(100), came(100, 200), CheckVerdict::Ok),
            (200, None, refused.clone(), CheckVerdict::Ok),
            (101, None, ended.clone(), CheckVerdict::Ok),
            (200, Some(40), came(200, 200), Warning),
            (200, None, came(99, 200), Failure),
            (60, None, refused, Failure),
            (60, None, ended, Failure),
            (60, None, came(60, 60), Skipped),
        ];

        for (events, asked_at, end, verdict) in cases {
            let replayed = if let Ok(Replay::Came { came, .. }) = end { came as u64 } else { 0 };

            let found =
                judge(&Overflow { events, asked_at, end, replayed }, ReplayBuffer::SMALLEST);

            assert_eq!(found.verdict, verdict, "{found:?}");
        }
    }

    #[test]
    fn events_that_happen_before_the_resume_count_as_part_of_the_buffer() {
        let end = Ok(Replay::Came { came: 97, wanted: 204 });
        let overflow = Overflow { events: 204, asked_at: None, end, replayed: 100 };

        assert_eq!(judge(&overflow, ReplayBuffer::SMALLEST).verdict, CheckVerdict::Ok);
    }
}
