//! Tests of each interruption in each phase.

use super::{
    BotDisconnect::{Done, Gone, Stopping},
    EndStep::*,
    Interruption::Disconnected,
    *,
};

const REFUSED: BotDisconnect = BotDisconnect::Refused(4000, "a reason");
const INVALID: EndStep = EndClaim(LastMessage::Release, Ok(SessionEnd::Invalid));
const DISPLACED: EndStep = StopAssisting(Ok(SessionEnd::Displaced));
const IDLE: EndFacts =
    EndFacts { hangs_after: None, has_unhandled: false, is_stalled: false, can_go_on: true };
const READING: EndFacts = EndFacts { has_unhandled: true, ..IDLE };
const STALLED: EndFacts = EndFacts { is_stalled: true, ..READING };

/// A new session after this many steps of its start. After four, its events wait for the process.
fn after_steps(steps: usize, now: Instant) -> SessionLife {
    let mut life = SessionLife::new(false, now);
    for step in 0..steps {
        match step {
            0 => life.wrote_ready(1),
            1 => life.read_ready(),
            2 => life.wrote_guilds(9),
            3 => life.read_guilds(true, now),
            _ => assert_eq!(life.follow_wait(WaitFacts::default(), now), Some(WaitEnd::Ready)),
        }
    }
    life
}

/// A session in each phase in which it has the claim. The last two have started.
fn with_claim() -> impl Iterator<Item = SessionLife> {
    let now = Instant::now();
    (0..=5).map(move |steps| after_steps(steps, now)).chain([SessionLife::new(true, now)])
}

/// A session that has handed over, from each of these phases.
fn assisting() -> impl Iterator<Item = SessionLife> {
    with_claim().map(|mut life| {
        life.answer(PingCause::Takeover, Ok(()));
        life
    })
}

#[test]
fn each_interruption_has_one_first_step_in_all_phases_with_the_claim() {
    for (interruption, facts, step) in [
        (Interruption::Takeover, IDLE, LastPing(PingCause::Takeover)),
        (Interruption::Outranked, IDLE, LastPing(PingCause::Outranked)),
        (Interruption::Resume(7), READING, ReleaseForResume(7)),
        (Interruption::Invalid, IDLE, INVALID),
        (Interruption::Invalid, READING, LastPing(PingCause::Invalid)),
        (Interruption::Invalid, STALLED, INVALID),
        (Interruption::ClaimLost, READING, Abandon),
        (Disconnected(Done), READING, Leave),
        (Disconnected(Gone), READING, AwaitResume(Gone)),
        (Disconnected(REFUSED), READING, AwaitResume(REFUSED)),
        (Disconnected(Stopping), IDLE, LastPing(PingCause::Stop)),
    ] {
        for mut life in with_claim() {
            assert_eq!(life.interrupt(interruption, facts), step, "{interruption:?} in {life:?}");
        }
    }
}

#[test]
fn a_session_that_has_handed_over_never_touches_the_claim_again() {
    for (interruption, facts, step) in [
        (Interruption::Takeover, READING, DISPLACED),
        (Interruption::Resume(7), READING, DISPLACED),
        (Interruption::Invalid, READING, DISPLACED),
        (Interruption::ClaimLost, IDLE, DISPLACED),
        (Interruption::ClaimLost, STALLED, LastPing(PingCause::Fallback)),
        (Disconnected(Done), READING, StopAssisting(Err(Done))),
        (Disconnected(Gone), READING, StopAssisting(Err(Gone))),
        (Disconnected(REFUSED), READING, StopAssisting(Err(REFUSED))),
        (Disconnected(Stopping), READING, StopAssisting(Err(Stopping))),
    ] {
        for mut life in assisting() {
            assert_eq!(life.interrupt(interruption, facts), step, "{interruption:?} in {life:?}");
        }
    }
}

#[test]
fn the_answer_to_the_last_ping_decides_the_second_step() {
    for (cause, answer, step) in [
        (PingCause::Takeover, Err(Done), EndClaim(LastMessage::Release, Err(Done))),
        (PingCause::Takeover, Err(Gone), EndClaim(LastMessage::Crashed, Err(Gone))),
        (PingCause::Takeover, Err(Stopping), HandOver(LastMessage::Release)),
        (PingCause::Takeover, Err(REFUSED), HandOver(LastMessage::Release)),
        (PingCause::Invalid, Ok(()), INVALID),
        (PingCause::Invalid, Err(Stopping), INVALID),
        (PingCause::Invalid, Err(Gone), EndClaim(LastMessage::Release, Err(Gone))),
        (PingCause::Stop, Ok(()), Release { is_read: true }),
        (PingCause::Stop, Err(Gone), Release { is_read: false }),
        (PingCause::Fallback, Ok(()), DISPLACED),
        (PingCause::Fallback, Err(Stopping), DISPLACED),
        (PingCause::Fallback, Err(Done), StopAssisting(Err(Done))),
        (PingCause::Fallback, Err(Gone), StopAssisting(Err(Gone))),
    ] {
        for mut life in with_claim() {
            assert_eq!(life.answer(cause, answer), step, "{cause:?} and {answer:?} in {life:?}");
        }
    }
}

#[test]
fn only_a_process_that_has_started_gets_events_after_a_takeover() {
    let steps = with_claim().map(|mut life| life.answer(PingCause::Takeover, Ok(())));

    let assists: Vec<_> = steps.map(|step| step == HandOver(LastMessage::Assist)).collect();
    assert_eq!(assists, [false, false, false, false, false, true, true]);
    assert!(assisting().all(|life| life.is_assisting() && !life.awaits_ready()));
}

#[test]
fn a_broken_connection_is_no_crash_while_the_process_is_being_ended() {
    for mut life in with_claim() {
        life.follow_ending(true);
        life.follow_ending(false);

        assert_eq!(life.interrupt(Disconnected(Gone), IDLE), Leave);
        assert_eq!(life.interrupt(Disconnected(REFUSED), IDLE), AwaitResume(REFUSED));
    }
}

#[test]
fn an_interruption_remembers_where_the_process_has_hung() {
    for mut life in with_claim() {
        life.interrupt(Disconnected(Gone), EndFacts { hangs_after: Some(12), ..STALLED });

        assert_eq!(life.hung_after(), Some(12));
    }
}

#[test]
fn a_session_ends_after_four_seconds_in_a_row_in_which_it_may_not_write() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    for mut life in with_claim().chain(assisting()) {
        for (has_lease, second) in [(false, 0), (false, 3), (true, 4), (false, 5)] {
            assert_eq!(life.follow_lease(has_lease, at(second)), Ok(()));
        }

        life.follow_loss(true);

        assert_eq!(life.follow_lease(true, at(8)), Ok(()));
        assert_eq!(life.follow_lease(true, at(9)), Err(Disconnected(Stopping)));
    }
}

#[test]
fn the_return_of_a_lost_node_is_noticed_once() {
    let mut life = SessionLife::new(true, Instant::now());

    let returns = [false, true, true, false, false].map(|is_lost| life.follow_loss(is_lost));

    assert_eq!(returns, [false, false, false, true, false]);
}

#[test]
fn the_wait_ends_ten_seconds_after_the_last_guilds_and_within_a_minute() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);

    let ends = [None, Some(0), Some(130), Some(155)].map(|loading_at| {
        let mut life = after_steps(4, at(100));
        let facts =
            WaitFacts { is_starting: true, loading_at: loading_at.map(at), ..WaitFacts::default() };
        (100..200).find(|second| life.follow_wait(facts, at(*second)) == Some(WaitEnd::Late))
    });

    assert_eq!(ends, [110, 110, 140, 160].map(Some));
}

#[test]
fn the_events_of_an_unknown_library_wait_for_a_second_unless_it_needs_them_or_resumes() {
    let start = Instant::now();
    let unknown = WaitFacts { is_unknown: true, ..WaitFacts::default() };
    let end =
        |facts, ms| after_steps(4, start).follow_wait(facts, start + Duration::from_millis(ms));

    assert_eq!([end(unknown, 999), end(unknown, 1_000)], [None, Some(WaitEnd::Ready)]);
    assert_eq!(end(WaitFacts { needs_events: true, ..unknown }, 0), Some(WaitEnd::Needed));
    assert!(SessionLife::new(true, start).has_started());
}

#[test]
fn the_events_of_a_ready_process_wait_for_its_members_but_not_beyond_the_limit() {
    let start = Instant::now();
    let mut life = after_steps(4, start);
    let facts = WaitFacts { awaits_members: true, ..WaitFacts::default() };

    let ends = [start, start + READY_WITHIN].map(|now| life.follow_wait(facts, now));

    assert_eq!(ends, [None, Some(WaitEnd::Late)]);
}

#[test]
fn a_blocked_process_gets_its_events_early_only_if_it_needs_them() {
    let start = Instant::now();
    let mut life = after_steps(4, start);
    let late = start + READY_WITH_OTHERS_WITHIN;
    let blocked = WaitFacts { is_starting: true, is_stalled: true, ..WaitFacts::default() };

    assert_eq!(life.follow_wait(blocked, late), None);
    assert_eq!(
        life.follow_wait(WaitFacts { needs_events: true, ..blocked }, late),
        Some(WaitEnd::Needed)
    );
    assert!(life.has_started());
}

#[test]
fn an_outranked_client_ends_its_claim_and_does_not_assist() {
    for (answer, result) in [
        (Ok(()), Ok(SessionEnd::Displaced)),
        (Err(Stopping), Ok(SessionEnd::Displaced)),
        (Err(Gone), Err(Gone)),
    ] {
        for mut life in with_claim() {
            let step = life.answer(PingCause::Outranked, answer);

            assert_eq!(step, EndClaim(LastMessage::Release, result));
            assert!(!life.is_assisting());
        }
    }
}

#[test]
fn a_displaced_process_goes_on_without_ready_only_if_it_can_and_has_read_its_events() {
    for (can_go_on, answer, goes_on) in
        [(true, Ok(()), true), (false, Ok(()), false), (true, Err(Stopping), false)]
    {
        for mut life in with_claim() {
            let phase = life.phase();
            life.interrupt(Interruption::Takeover, EndFacts { can_go_on, ..READING });
            life.answer(PingCause::Takeover, answer);

            life.interrupt(Interruption::ClaimLost, IDLE);

            assert_eq!(life.left_claim_in(), goes_on.then_some(phase));
        }
    }
}

#[test]
fn a_displaced_process_waits_for_its_ready_listeners_again_only_if_it_had_not_started() {
    let unstarted = with_claim().map(|mut life| {
        life.interrupt(Interruption::Takeover, IDLE);
        life.answer(PingCause::Takeover, Ok(()));
        life.interrupt(Interruption::ClaimLost, IDLE);
        life.left_unstarted()
    });

    assert_eq!(unstarted.collect::<Vec<_>>(), [true, true, true, true, true, false, false]);
}
