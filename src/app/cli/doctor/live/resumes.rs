//! The two kinds of RESUME that a failover needs, and that an ordinary bot never sends.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    Finding, LAG_MAX,
    session::{Interruption, NotedEvent, TrialSession},
};

/// How many events are asked for again. It is far less than the smallest buffer that Discord is known to keep, 100.
const REPLAYED_MAX: usize = 10;

/// How often a RESUME is tried while Discord calls the session resumable. A shard tries as often.
const ATTEMPTS: u32 = 3;

/// The shortest wait that Discord asks for after op 9.
const ATTEMPTS_APART: Duration = Duration::from_secs(1);

const LOSES_EVENTS: &str = "report this to apolo's maintainers: a failover can lose events";

/// A new owner resumes at the checkpoint, although the old one has named later events in a heartbeat.
pub(super) async fn behind_heartbeat(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    let wanted = to_replay(&session.events).to_vec();
    let Some(oldest) = wanted.first() else {
        return Ok(Finding::skipped("replay", "no event came that could be asked for again"));
    };
    session.confirm_events().await?;
    session.leave().await;
    match resume(session, oldest.sequence.saturating_sub(1)).await {
        Ok(next) => {
            *session = next;
            Ok(judge_replay(&wanted, &session.events))
        }
        Err(Interruption::Other(cause)) => Err(cause),
        Err(refusal) => {
            let detail = format!("a RESUME behind the last heartbeat was refused: {refusal}");
            Ok(Finding::failure("replay", detail, LOSES_EVENTS))
        }
    }
}

/// A new owner resumes while the socket of a frozen or isolated node is still open.
pub(super) async fn beside_open_socket(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    // This proves that the old socket is open.
    session.confirm_events().await?;
    match resume(session, session.sequence.unwrap_or_default()).await {
        Ok(next) => {
            let mut old = std::mem::replace(session, next);
            let end = Instant::now() + LAG_MAX;
            let (old, new) = tokio::join!(old.listen_until(end), session.listen_until(end));
            new?;
            let old = old.map_or_else(String::from, |()| "still open".to_owned());
            let detail = format!("a RESUME beside an open socket was accepted; that socket: {old}");
            Ok(Finding::ok("takeover", detail))
        }
        Err(Interruption::Other(cause)) => Err(cause),
        Err(refusal) => {
            let detail = format!("a RESUME beside an open socket was refused: {refusal}");
            let fix =
                "report this to apolo's maintainers: a frozen or isolated node costs its sessions";
            Ok(Finding::failure("takeover", detail, fix))
        }
    }
}

async fn resume<'a>(
    session: &TrialSession<'a>,
    after: u64,
) -> Result<TrialSession<'a>, Interruption> {
    for _ in 1..ATTEMPTS {
        match session.resume(after).await {
            Err(Interruption::Invalid { resumable: true }) => sleep(ATTEMPTS_APART).await,
            answer => return answer,
        }
    }
    session.resume(after).await
}

/// The last events. Discord may treat the guilds after READY differently, so these are taken only if there are no others.
fn to_replay(events: &[NotedEvent]) -> &[NotedEvent] {
    let last = &events[events.len().saturating_sub(REPLAYED_MAX)..];
    &last[last.iter().position(|event| event.name != "GUILD_CREATE").unwrap_or(0)..]
}

/// Checkpoints are sequence numbers, so an event must come again with the same one.
fn judge_replay(wanted: &[NotedEvent], replayed: &[NotedEvent]) -> Finding {
    let key = |event: &NotedEvent| (event.sequence, event.fingerprint);
    let came = wanted.iter().filter(|event| replayed.iter().any(|it| key(it) == key(event)));
    let (came, all) = (came.count(), wanted.len());
    let detail = format!("a RESUME behind the last heartbeat brought {came} of {all} events again");
    if came == all {
        Finding::ok("replay", detail)
    } else {
        Finding::failure("replay", detail, LOSES_EVENTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::cli::doctor::CheckVerdict;

    #[test]
    fn an_accepted_resume_fails_if_it_leaves_out_or_renumbers_an_event() {
        let event = |(sequence, fingerprint)| NotedEvent {
            sequence,
            name: String::new(),
            guild: None,
            fingerprint,
            at: Instant::now(),
        };
        let wanted = [(2, 20), (3, 30)].map(event);
        let verdict = |replayed: [_; 2]| judge_replay(&wanted, &replayed.map(event)).verdict;

        assert_eq!(verdict([(3, 30), (2, 20)]), CheckVerdict::Ok);
        assert_eq!(verdict([(3, 30), (4, 40)]), CheckVerdict::Failure);
        assert_eq!(verdict([(4, 20), (5, 30)]), CheckVerdict::Failure);
    }
}
