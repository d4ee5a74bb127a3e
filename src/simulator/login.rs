//! IDENTIFY and RESUME: decides whether a client gets a session.

use std::sync::{Arc, atomic::Ordering};

use tokio::{sync::Notify, time::Instant};
use twilight_model::gateway::Intents;
use uuid::Uuid;

use super::{
    connection::ConnectionLine,
    core::{SimulatorCore, lock},
    fault::{Fault, Step},
    identify::IdentifyVerdict,
    payload,
    protocol::{Identify, Resume},
    rules::{Rule, Violation},
    session::{Body, ResumeError, SimulatedSession},
    shard::{SessionWriter, SimulatedShard},
    truth::{IdentifyTruth, ResumeTruth, SessionEnd},
    world::{GuildView, bot_id},
    writer::Attached,
};
use apolo_base::model::{DISCORD_GUILDS_PER_SHARD_MAX, ShardId, ShardTotal};

/// The answer to an IDENTIFY or a RESUME. Faults also use it in place of HELLO, or on open connections.
#[derive(Debug)]
pub(super) enum LoginAnswer {
    /// The client gets the session, and READY or RESUMED arrives with the session's events.
    Attach(Attached),
    /// Op 9, with this `d`.
    InvalidSession(bool),
    /// Op 7.
    Reconnect,
    /// A close frame.
    Close(Option<u16>),
    /// The end of the TCP connection, with RST or FIN.
    Cut { reset: bool },
    /// No answer.
    Silence,
}

impl LoginAnswer {
    /// The answer that a fault gives instead.
    #[expect(clippy::wildcard_enum_match_arm, reason = "every other fault is one of silence")]
    pub(super) const fn of(fault: &Fault) -> Self {
        match fault {
            Fault::Reconnect { .. } => Self::Reconnect,
            Fault::InvalidSession { resumable, .. } => Self::InvalidSession(*resumable),
            Fault::Close { code, .. } => Self::Close(*code),
            Fault::Reset { .. } => Self::Cut { reset: true },
            Fault::Eof { .. } => Self::Cut { reset: false },
            _ => Self::Silence,
        }
    }
}

/// A refusal: the answer for the client, and the reason for the record.
type LoginRefusal = (LoginAnswer, String);

/// Answers an IDENTIFY.
pub(super) fn identify(line: &ConnectionLine, identify: &Identify) -> LoginAnswer {
    let core = &line.core;
    let at_ms = core.now_ms();
    let outcome = admit(line, identify);
    let shard = u32::try_from(identify.shard.0).unwrap_or(u32::MAX);
    let total = u32::try_from(identify.shard.1).unwrap_or(u32::MAX);
    core.note(line.id, |truth| {
        truth.shard = Some((shard, total));
        if let Ok(attached) = &outcome {
            truth.session = Some(attached.session.clone());
            truth.established_ms = Some(at_ms);
        }
    });
    let bucket = lock(&core.ledger).bucket(ShardId(shard));
    let (answer, outcome) = match outcome {
        Ok(attached) => (LoginAnswer::Attach(attached.clone()), Ok(attached.session)),
        Err((answer, reason)) => (answer, Err(reason)),
    };
    let record = IdentifyTruth { at_ms, connection: line.id, shard, total, bucket, outcome };
    lock(&core.log).identified(record);
    answer
}

fn admit(line: &ConnectionLine, identify: &Identify) -> Result<Attached, LoginRefusal> {
    let core = &line.core;
    if !core.knows(&identify.token) {
        return Err(refuse(
            core,
            &Violation::new(Rule::Token, 4004, "IDENTIFY with a wrong token"),
        ));
    }
    let claimed = ShardId(u32::try_from(identify.shard.0).unwrap_or(u32::MAX));
    let verdict = lock(&core.ledger).identify(claimed, Instant::now());
    match verdict {
        IdentifyVerdict::Accepted => {}
        IdentifyVerdict::RateLimited(since) => {
            let detail =
                format!("shard {claimed} identified {since:?} after another one of its bucket");
            core.broke(Rule::IdentifyRate, &detail);
            return Err((LoginAnswer::InvalidSession(false), "rate limited".to_owned()));
        }
        IdentifyVerdict::Exhausted => {
            core.broke(Rule::IdentifyBudget, "IDENTIFY above the daily limit");
            reset_token(core);
            return Err((
                LoginAnswer::Close(Some(4004)),
                "daily limit exceeded: token reset".to_owned(),
            ));
        }
    }
    let (id, total, intents) = identify
        .check(
            core.shard_multiple.load(Ordering::Relaxed),
            core.disallowed_intents.load(Ordering::Relaxed),
        )
        .map_err(|violation| refuse(core, &violation))?;
    if let Some(fault) = core.strike(Step::Identify, Some(id.0), Some(line.url)) {
        return Err((LoginAnswer::of(&fault), format!("fault {}", fault.name())));
    }
    let Some(shard) = core.shard(id, total) else {
        let detail = format!("shard [{id}, {total}], with too many other shards in use");
        return Err(refuse(core, &Violation::new(Rule::Shard, 4010, detail)));
    };
    lock(&core.log).is_mobile = identify.is_mobile;
    let view = GuildView {
        presences: intents & Intents::GUILD_PRESENCES.bits() != 0,
        large_threshold: identify.large_threshold,
        omits_unavailable: core.options.omit_unavailable,
    };
    begin(line, &shard, (id, total), (intents, view)).map_err(|violation| refuse(core, &violation))
}

/// Begins a session with READY and a GUILD_CREATE for each guild.
fn begin(
    line: &ConnectionLine,
    shard: &Arc<SimulatedShard>,
    place: (ShardId, ShardTotal),
    (intents, view): (u64, GuildView),
) -> Result<Attached, Violation> {
    let core = &line.core;
    let wake = Arc::new(Notify::new());
    let id = Uuid::new_v4().simple().to_string();
    let resume_url = match core.strike(Step::Ready, Some(place.0.0), Some(line.url)) {
        Some(Fault::ResumeUrl { url }) => url,
        _ => core.resume_url(),
    };
    {
        // No event happens between the guilds and the session's first event.
        let parts: Vec<_> = shard.parts.iter().map(|part| part.lock()).collect();
        let all = parts.iter().flat_map(|part| part.world.guilds().map(move |guild| (part, guild)));
        let mut own: Vec<_> = all.filter(|(_, guild)| shard.has(guild.id)).collect();
        own.sort_by_key(|(_, guild)| guild.id);
        let guilds = own.len();
        if guilds as u64 > DISCORD_GUILDS_PER_SHARD_MAX {
            let detail = format!("shard {} of {} sees {guilds} guilds", place.0, place.1);
            return Err(Violation::new(Rule::ShardingRequired, 4011, detail));
        }
        let how = (intents, line.transport);
        let keep = core.options.buffer_for(guilds);
        let mut session =
            SimulatedSession::new(id.clone(), place, how, (line.id, core.now_ms()), keep);
        session.view = view;
        session.address = line.address;
        let bot = bot_id(core.options.seed);
        let ready =
            payload::ready(&session, bot, own.iter().map(|(_, guild)| guild.id), &resume_url);
        session.push(Body::Text { name: "READY", data: ready.into() });
        let withheld = core.withheld(shard, Instant::now());
        if intents & Intents::GUILDS.bits() != 0 && !withheld.contains("GUILD_CREATE") {
            for (part, guild) in own {
                let data = || part.world.guild_after_ready(&guild, view).data;
                if guild.unavailable {
                    session.push(Body::Text { name: "GUILD_DELETE", data: data().into() });
                    continue;
                }
                session.push(match part.with_call(guild.id, data) {
                    Some(data) => Body::Text { name: "GUILD_CREATE", data: data.into() },
                    None => Body::Guild(guild),
                });
            }
        }
        session.opened();
        let sessions = &mut shard.lock().sessions;
        sessions.iter_mut().for_each(|member| member.session.succeeded());
        sessions.push(SessionWriter { session, wake: wake.clone() });
    }
    core.session_began(&id, shard);
    Ok(Attached { shard: shard.clone(), session: id, wake, swap_until: 0 })
}

/// Answers a RESUME.
pub(super) fn resume(line: &ConnectionLine, resume: &Resume) -> LoginAnswer {
    let core = &line.core;
    core.note_ended(&resume.session_id);
    let at_ms = core.now_ms();
    let shard = core.session_shard(&resume.session_id);
    let place = shard.as_ref().map(|shard| (shard.id.0, shard.total.get()));
    let outcome = match &shard {
        _ if !core.knows(&resume.token) => {
            Err(refuse(core, &Violation::new(Rule::Token, 4004, "RESUME with a wrong token")))
        }
        None => Err((LoginAnswer::InvalidSession(false), "unknown session".to_owned())),
        Some(shard) => take_up(line, shard, resume),
    };
    core.note(line.id, |truth| {
        truth.shard = place;
        truth.session = shard.as_ref().map(|_| resume.session_id.clone());
        truth.established_ms = outcome.is_ok().then_some(at_ms);
    });
    let (answer, outcome) = match outcome {
        Ok((attached, count)) => (LoginAnswer::Attach(attached), Ok(count)),
        Err((answer, reason)) => (answer, Err(reason)),
    };
    lock(&core.log).resumed(ResumeTruth {
        at_ms,
        connection: line.id,
        session: resume.session_id.clone(),
        shard: place.map(|(id, _)| id),
        from: resume.seq,
        outcome,
    });
    answer
}

fn take_up(
    line: &ConnectionLine,
    shard: &Arc<SimulatedShard>,
    resume: &Resume,
) -> Result<(Attached, u64), LoginRefusal> {
    let core = &line.core;
    let id = &resume.session_id;
    if let Some(fault) = core.strike(Step::Resume, Some(shard.id.0), Some(line.url)) {
        let answer = LoginAnswer::of(&fault);
        if ends_session(&answer) {
            core.end_session_by_id(id, SessionEnd::Invalidated);
        }
        return Err((answer, format!("fault {}", fault.name())));
    }
    let swap = core.strike(Step::Replay, Some(shard.id.0), Some(line.url)).is_some();
    let state = &mut *shard.lock();
    let Some(member) = state.member(id) else {
        return Err((LoginAnswer::InvalidSession(false), "unknown session".to_owned()));
    };
    if member.session.transport != line.transport {
        let detail = format!(
            "RESUME over {:?} for a session over {:?}",
            line.transport, member.session.transport
        );
        core.broke(Rule::Transport, &detail);
        return Err((
            LoginAnswer::InvalidSession(false),
            "not the version and compression of the session".to_owned(),
        ));
    }
    if lock(&core.strictness).refuses_other_addresses && member.session.address != line.address {
        return Err((LoginAnswer::InvalidSession(false), "another address".to_owned()));
    }
    let before = member.session.connection();
    if before.is_some() && !core.options.resume_takes_over {
        return Err((
            LoginAnswer::InvalidSession(true),
            "another connection uses the session".to_owned(),
        ));
    }
    let resumed = match member.session.resume(resume.seq, line.id) {
        Err(ResumeError::Outrun { trimmed }) if core.shortens_replays.load(Ordering::Relaxed) => {
            Ok(member.session.attach(trimmed, line.id))
        }
        resumed => resumed,
    };
    match resumed {
        Ok(count) => {
            thin_out(core, &mut member.session, resume.seq);
            let swap_until = if swap { member.session.last() } else { 0 };
            // The writer of the old connection waits on the old `Notify`. With a new one, it can't take the wake-ups of
            // the new connection's writer.
            member.wake = Arc::new(Notify::new());
            let wake = member.wake.clone();
            // RESUMED is an event, and has a sequence number of its own.
            let data = payload::resumed().into();
            member.session.push(Body::Text { name: "RESUMED", data });
            if let Some(old) = before.and_then(|old| core.reach_one(old)) {
                old.close(core, Some(4000));
            }
            let session = id.clone();
            Ok((Attached { shard: shard.clone(), session, wake, swap_until }, count))
        }
        Err(ResumeError::Ahead { last }) => {
            core.end_session(state, id, SessionEnd::Invalidated);
            let detail =
                format!("RESUME from sequence number {}, but the last one is {last}", resume.seq);
            Err(refuse(core, &Violation::new(Rule::Sequence, 4007, detail)))
        }
        Err(ResumeError::Outrun { trimmed }) => {
            core.end_session(state, id, SessionEnd::Outrun);
            let reason = format!("events up to {trimmed} are no longer stored");
            Err((LoginAnswer::InvalidSession(false), reason))
        }
    }
}

/// Removes the events that a RESUME after `from` acknowledges, and those that are never replayed.
fn thin_out(core: &SimulatorCore, session: &mut SimulatedSession, from: u64) {
    if core.options.trim_at_heartbeat {
        session.free_up_to(from);
    }
    if !core.replay_ready.load(Ordering::Relaxed) {
        session.forget(from, Body::is_answer);
    }
    if core.skips_replayed_members.load(Ordering::Relaxed) {
        session.forget(from, |body| matches!(body, Body::Members { .. }));
    }
}

/// Whether a client that gets this answer can no longer resume.
pub(super) const fn ends_session(answer: &LoginAnswer) -> bool {
    matches!(
        answer,
        LoginAnswer::InvalidSession(false) | LoginAnswer::Close(Some(4003 | 4007 | 4009))
    )
}

fn refuse(core: &SimulatorCore, violation: &Violation) -> LoginRefusal {
    core.violated(violation);
    (LoginAnswer::Close(Some(violation.code)), violation.detail.clone())
}

/// Ends every session. Discord does so when a bot exceeds its daily limit.
fn reset_token(core: &Arc<SimulatorCore>) {
    for shard in core.all_shards() {
        let state = &mut *shard.lock();
        let ids: Vec<String> =
            state.sessions.iter().map(|member| member.session.id.clone()).collect();
        ids.iter().for_each(|id| core.end_session(state, id, SessionEnd::TokenReset));
    }
    for reach in core.reach() {
        reach.close(core, Some(4004));
    }
}
