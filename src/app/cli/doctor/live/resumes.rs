//! The kinds of RESUME that a failover needs, and that an ordinary bot never sends.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    Finding, LAG_MAX,
    replay::Replay,
    session::{EventSource, Interruption, TrialSession},
};

/// How many events are asked for again. It is far less than the smallest buffer that Discord is known to keep, 100.
const REPLAYED_EVENTS: usize = 10;

/// How far heartbeats stay behind at most, if a busy guild adds its own events: half of that buffer.
const BEHIND_MAX: u64 = 50;

/// For how many heartbeat intervals an older event is named, and a session is left alone: 90 s and 60 s at Discord.
const NAMED_FOR_INTERVALS: f64 = 2.2;
const AWAY_FOR_INTERVALS: f64 = 1.46;

pub(super) const NO_EVENTS: &str = "no event came that could be asked for again";

pub(super) const NAME_LAST_EVENT: &str =
    "run all nodes with `--heartbeats last`, and report this to apolo's maintainers";

const LOSES_EVENTS: &str = "report this to apolo's maintainers: a failover can lose events";

/// Finds out whether requests for members make events that Discord replays. Otherwise the user has to make some.
pub(super) async fn replays_answers(session: &mut TrialSession<'_>) -> Result<bool, String> {
    let after = session.freeze_named(BEHIND_MAX);
    session.make_events(REPLAYED_EVENTS / 2, EventSource::Requests).await?;
    let is_refused = matches!(session.replay(after, None).await?, Replay::Refused(_));
    // A refusal says nothing about the kind of events, and the next trial reports it.
    Ok(is_refused || session.numbered.values().any(|event| event.is_answer))
}

/// Heartbeats name the checkpoint, and a new owner resumes there.
pub(super) async fn at_named_event(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    let span = session.heartbeat_interval().mul_f64(NAMED_FOR_INTERVALS);
    match name_older_event(session, span).await {
        Ok(0) => return Ok(Finding::skipped("replay", NO_EVENTS)),
        Ok(_) => {}
        Err(Interruption::Other(cause)) => return Err(cause),
        Err(end) => {
            session.is_lost = true;
            let detail =
                format!("Discord ended the session while heartbeats named an older event: {end}");
            return Ok(Finding::failure("replay", detail, NAME_LAST_EVENT));
        }
    }
    let replay = session.replay(session.named(), None).await?;
    let detail = format!(
        "after heartbeats had named an older event for {} s, a RESUME there {replay}",
        span.as_secs()
    );
    Ok(judge("replay", &replay, detail, LOSES_EVENTS))
}

/// Makes some events, and leaves them unacknowledged for this time. Returns their number.
async fn name_older_event(
    session: &mut TrialSession<'_>,
    span: Duration,
) -> Result<usize, Interruption> {
    session.freeze_named(BEHIND_MAX);
    let events = session.make_events(REPLAYED_EVENTS, session.source).await?;
    if events > 0 {
        session.listen_until(Instant::now() + span).await?;
        session.confirm_events().await?;
    }
    Ok(events)
}

/// apolo assumes the worst answer, so none is a failure.
pub(super) async fn behind_heartbeat(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    let after = session.last();
    if session.make_events(REPLAYED_EVENTS, session.source).await? == 0 {
        return Ok(Finding::skipped("trim", NO_EVENTS));
    }
    session.confirm_events().await?;
    let replay = session.replay(after, None).await?;
    Ok(Finding::ok("trim", format!("a RESUME behind the last heartbeat {replay}")))
}

/// The same for the number in an earlier RESUME.
pub(super) async fn behind_resume(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    let after = session.freeze_named(u64::MAX);
    if session.make_events(REPLAYED_EVENTS, session.source).await? == 0 {
        return Ok(Finding::skipped("trim", NO_EVENTS));
    }
    let earlier = session.numbered.clone();
    if let Replay::Refused(reason) = session.replay(session.last(), None).await? {
        return Err(format!("an ordinary RESUME was refused: {reason}"));
    }
    session.numbered.extend(earlier);
    let replay = session.replay(after, None).await?;
    Ok(Finding::ok("trim", format!("a RESUME behind an earlier RESUME {replay}")))
}

/// A node restarts, or its machine boots.
pub(super) async fn after_absence(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    let after = session.freeze_named(u64::MAX);
    session.make_events(REPLAYED_EVENTS, session.source.without_waiting()).await?;
    let span: Duration = session.heartbeat_interval().mul_f64(AWAY_FOR_INTERVALS);
    session.leave().await;
    sleep(span).await;
    let replay = session.replay(after, None).await?;
    let detail = format!("a RESUME after {} s without a socket {replay}", span.as_secs());
    let fix = "if the guild was quiet meanwhile, report this to apolo's maintainers: a slow restart costs its sessions";
    Ok(judge("away", &replay, detail, fix))
}

/// A new owner is another machine.
pub(super) async fn from_other_address(
    session: &mut TrialSession<'_>,
    proxy: Option<&str>,
) -> Result<Finding, String> {
    if proxy.is_none() {
        return Ok(Finding::skipped(
            "address",
            "add --resume-proxy to try a RESUME from another address",
        ));
    }
    let after = session.freeze_named(u64::MAX);
    session.make_events(REPLAYED_EVENTS, session.source.without_waiting()).await?;
    let replay = session.replay(after, proxy).await?;
    let fix =
        "let all nodes reach Discord from one address, and report this to apolo's maintainers";
    Ok(judge("address", &replay, format!("a RESUME through the proxy {replay}"), fix))
}

/// A new owner resumes while the socket of a frozen or isolated node is still open.
pub(super) async fn beside_open_socket(session: &mut TrialSession<'_>) -> Result<Finding, String> {
    // This proves that the old socket is open.
    session.confirm_events().await?;
    match session.resume(session.last(), None).await {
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
            session.is_lost = true;
            let detail = format!("a RESUME beside an open socket was refused: {refusal}");
            let fix =
                "report this to apolo's maintainers: a frozen or isolated node costs its sessions";
            Ok(Finding::failure("takeover", detail, fix))
        }
    }
}

fn judge(check: &'static str, replay: &Replay, detail: String, fix: &str) -> Finding {
    if replay.is_complete() {
        Finding::ok(check, detail)
    } else {
        Finding::failure(check, detail, fix)
    }
}
