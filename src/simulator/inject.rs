//! Causes faults. Some affect the open connections at once, others are armed.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    core::{ConnectionReach, SimulatorCore, lock},
    fault::{Fault, Step},
    injection::{InjectError, Injection},
    login::{LoginAnswer, ends_session},
    payload,
    truth::SessionEnd,
    wire::WireFlow,
    writer::Order,
};

/// Causes a fault now, or arms it for its step.
pub(super) fn inject(core: &Arc<SimulatorCore>, injection: &Injection) -> Result<(), InjectError> {
    injection.check()?;
    let step = injection.fault.step();
    if step.is_some() {
        lock(&core.armed).arm(injection.clone(), Instant::now())?;
    }
    match step {
        Some(Step::Generate) => {
            lock(&core.armed).count(&injection.fault);
            core.set_rate(None);
        }
        Some(Step::Down) => {
            core.reach().iter().for_each(|reach| reach.cut(true));
            core.cut.notify_waiters();
        }
        Some(_) => {}
        None => {
            let struck: Vec<ConnectionReach> = core
                .reach()
                .into_iter()
                .filter(|reach| injection.covers(reach.shard, Some(reach.url)))
                .collect();
            struck.into_iter().for_each(|reach| strike(core, injection, reach));
            if injection.fault == Fault::Expire {
                expire_the_rest(core, injection);
            }
        }
    }
    Ok(())
}

/// Disarms every fault, and lets all connections read and write freely again. It does not restore lost events or
/// sessions.
pub(super) fn clear(core: &SimulatorCore) {
    lock(&core.armed).clear();
    lock(&core.refused).clear();
    core.set_rate(None);
    core.reach().iter().for_each(free);
}

fn strike(core: &Arc<SimulatorCore>, injection: &Injection, reach: ConnectionReach) {
    let fault = &injection.fault;
    lock(&core.armed).count(fault);
    match fault {
        Fault::Stall | Fault::Trickle { .. } | Fault::HalfOpen => throttle(core, injection, reach),
        Fault::Garbage { what } => {
            let _ = reach.orders.try_send(Order::Garbage(what.clone()));
        }
        Fault::Duplicate => {
            let _ = reach.orders.try_send(Order::Duplicate);
        }
        Fault::AskHeartbeat => {
            let _ = reach.orders.try_send(Order::Text(payload::HEARTBEAT.into()));
        }
        Fault::Expire => {
            if let Some(session) = &reach.session {
                core.end_session_by_id(session, SessionEnd::Expired);
            }
            reach.cut(true);
        }
        Fault::Reconnect { .. }
        | Fault::InvalidSession { .. }
        | Fault::Close { .. }
        | Fault::Reset { .. }
        | Fault::Eof { .. } => answer(core, fault, reach),
        // These faults are armed, and never get here.
        Fault::Handshake { .. }
        | Fault::NoHello
        | Fault::MalformedHello
        | Fault::NoReady
        | Fault::NoResumed
        | Fault::NoHeartbeatAck
        | Fault::Fragment { .. }
        | Fault::Withhold { .. }
        | Fault::ResumeUrl { .. }
        | Fault::GatewayBot { .. }
        | Fault::Burst { .. }
        | Fault::ReplayOutOfOrder
        | Fault::Down => {}
    }
}

fn answer(core: &Arc<SimulatorCore>, fault: &Fault, reach: ConnectionReach) {
    let answer = LoginAnswer::of(fault);
    let session = reach.session.clone();
    let ends = ends_session(&answer);
    match answer {
        LoginAnswer::InvalidSession(resumable) => {
            let text = payload::invalid_session(resumable).into();
            let _ = reach.orders.try_send(Order::Text(text));
        }
        LoginAnswer::Reconnect => {
            let _ = reach.orders.try_send(Order::Text(payload::RECONNECT.into()));
        }
        LoginAnswer::Close(code) => reach.close(core, code),
        LoginAnswer::Cut { reset } => reach.cut(reset),
        LoginAnswer::Attach(_) | LoginAnswer::Silence => {}
    }
    if ends && let Some(session) = session {
        core.end_session_by_id(&session, SessionEnd::Invalidated);
    }
}

fn throttle(core: &Arc<SimulatorCore>, injection: &Injection, reach: ConnectionReach) {
    let flow = if let Fault::Trickle { bytes_per_second } = injection.fault {
        WireFlow::Trickle(bytes_per_second)
    } else {
        WireFlow::Stalled
    };
    reach.valve.set_flow(flow);
    reach.valve.set_deaf(injection.fault == Fault::HalfOpen);
    if let Some(span) = injection.for_ms {
        let core_stop = core.clone();
        core.tasks.spawn(async move {
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(span)) => free(&reach),
                () = core_stop.stopped() => {}
            }
        });
    }
}

fn free(reach: &ConnectionReach) {
    reach.valve.set_deaf(false);
    reach.valve.set_flow(WireFlow::Free);
}

/// Ends the sessions without a connection too.
fn expire_the_rest(core: &SimulatorCore, injection: &Injection) {
    if injection.url.is_some() {
        return;
    }
    for shard in core.all_shards() {
        if injection.covers(Some(shard.id.0), None) {
            let state = &mut *shard.lock();
            let ids: Vec<String> =
                state.sessions.iter().map(|member| member.session.id.clone()).collect();
            ids.iter().for_each(|id| core.end_session(state, id, SessionEnd::Expired));
        }
    }
}
