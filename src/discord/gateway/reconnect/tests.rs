//! The policy's promises, with the clock as an argument.

use proptest::prelude::*;

use super::*;

const RESUME: ConnectionAttempt = ConnectionAttempt::Resume(ResumeUrl::Session);
const MAIN: ConnectionAttempt = ConnectionAttempt::Resume(ResumeUrl::Main);

fn ended(cause: Cause, attempt: ConnectionAttempt, ready_for: Option<u64>) -> LostConnection {
    let ready_for = ready_for.map(Duration::from_secs);
    LostConnection { cause, attempt, was_greeted: ready_for.is_some(), ready_for, identified: None }
}

/// The attempt that follows the first connection if it ended for this reason, and whether the session is lost.
fn first(cause: Cause) -> (Option<ConnectionAttempt>, Option<LostReason>) {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let next = policy.after(&ended(cause, RESUME, Some(60)), true, Instant::now(), 0.5);
    match next.step {
        ReconnectStep::Try { attempt, .. } => (Some(attempt), next.lost),
        ReconnectStep::Park { .. } | ReconnectStep::Halt(_) => (None, next.lost),
    }
}

#[test]
fn every_close_code_leads_where_discords_table_says() {
    let resumed = (Some(RESUME), None);
    for code in [4000, 4001, 4002, 4005, 4006, 4008, 1000, 1001, 1006, 1011, 4999] {
        assert_eq!(first(Cause::Closed(Some(code))), resumed, "{code}");
    }
    for code in [4003, 4007, 4009] {
        let lost = Some(LostReason::Closed(code));
        assert_eq!(first(Cause::Closed(Some(code))), (Some(ConnectionAttempt::Identify), lost));
    }
    for code in [4004, 4010, 4011, 4012, 4013, 4014] {
        assert_eq!(first(Cause::Closed(Some(code))), (None, None), "{code}");
    }
    assert_eq!(first(Cause::Closed(None)), resumed);
}

#[test]
fn a_session_whose_resume_is_refused_for_its_intents_is_lost() {
    let refused = ended(Cause::Closed(Some(4014)), RESUME, None);

    let next = ReconnectPolicy::new(Backoff::default()).after(&refused, true, Instant::now(), 0.5);

    assert_eq!(next.lost, Some(LostReason::Closed(4014)));
    assert!(matches!(next.step, ReconnectStep::Halt(_)));
}

#[test]
fn every_other_end_keeps_the_session_but_op_9_false() {
    let kept = [
        Cause::NotConnected,
        Cause::Reconnect,
        Cause::InvalidSession { resumable: true },
        Cause::Silent,
        Cause::Garbage,
        Cause::Own,
    ];
    for cause in kept {
        assert_eq!(first(cause), (Some(RESUME), None), "{cause:?}");
    }
    let lost = Some(LostReason::InvalidSession);
    let invalid = Cause::InvalidSession { resumable: false };
    assert_eq!(first(invalid), (Some(ConnectionAttempt::Identify), lost));
}

#[test]
fn a_session_url_that_fails_is_left_for_one_attempt() {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let mut attempt = RESUME;
    let mut tried = Vec::new();
    for ready_for in [None, None, None, Some(1), Some(60)] {
        let end = ended(Cause::NotConnected, attempt, ready_for);
        let ReconnectStep::Try { attempt: next, .. } =
            policy.after(&end, true, Instant::now(), 0.5).step
        else {
            panic!("{end:?}")
        };
        attempt = next;
        tried.push(next);
    }

    assert_eq!(tried, [MAIN, RESUME, MAIN, RESUME, RESUME]);
}

#[test]
fn failed_connects_alone_never_lead_to_an_identify() {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let mut attempt = RESUME;
    for _ in 0..10_000 {
        for cause in [Cause::NotConnected, Cause::Silent, Cause::Closed(None)] {
            let next = policy.after(&ended(cause, attempt, None), true, Instant::now(), 0.9);
            let ReconnectStep::Try { attempt: next, .. } = next.step else { panic!("{next:?}") };
            assert!(matches!(next, ConnectionAttempt::Resume(_)));
            attempt = next;
        }
    }
}

/// The wait after each of these connections, none of which becomes ready.
fn waits(ends: &[(Cause, bool)]) -> Vec<Duration> {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let mut now = Instant::now();
    let wait = |&(cause, was_greeted): &(Cause, bool)| {
        let end = LostConnection { was_greeted, ..ended(cause, RESUME, None) };
        let ReconnectStep::Try { at, .. } = policy.after(&end, true, now, 1.0).step else {
            panic!("{end:?}")
        };
        at - std::mem::replace(&mut now, at)
    };
    ends.iter().map(wait).collect()
}

#[test]
fn an_outage_does_not_lengthen_the_wait_after_a_connection_that_got_a_hello() {
    for cause in [Cause::Closed(None), Cause::InvalidSession { resumable: false }] {
        let mut ends = vec![(Cause::NotConnected, false); 10];
        ends.push((cause, true));

        let after_outage = waits(&ends);

        assert_eq!(after_outage[9..], [Backoff::default().cap, waits(&[(cause, true)])[0]]);
    }
}

#[test]
fn the_wait_grows_if_one_url_is_down_and_the_other_closes_after_its_hello() {
    let ends = [(Cause::NotConnected, false), (Cause::Closed(None), true)].repeat(10);

    assert_eq!(waits(&ends)[18..], [Backoff::default().cap; 2]);
}

/// 448 shards lose Discord at once, and can reach it again an hour later.
#[test]
fn an_hour_without_discord_is_no_storm_and_everything_resumes_within_half_a_minute() {
    let began = Instant::now();
    let back = began + Duration::from_secs(3_600);
    let mut seconds = std::collections::BTreeMap::<u64, u32>::new();
    for shard in 0..448_u32 {
        let mut policy = ReconnectPolicy::new(Backoff::default());
        let mut now = began;
        let mut attempt = RESUME;
        let mut attempts = 0;
        let mut cause = Cause::Closed(None);
        let mut ready = Some(3_600);
        while now < back {
            // Spread evenly like a good random number, and the same in every run.
            let random = f64::from((shard * 7_919 + attempts * 104_729) % 1_000) / 1_000.0;
            let next = policy.after(&ended(cause, attempt, ready), true, now, random);
            let ReconnectStep::Try { at, attempt: next } = next.step else { panic!("{next:?}") };
            assert!(matches!(next, ConnectionAttempt::Resume(_)), "no session is given up");
            now = at;
            attempt = next;
            cause = Cause::NotConnected;
            ready = None;
            attempts += 1;
            *seconds.entry((now - began).as_secs()).or_default() += 1;
        }
        assert!(attempts <= 250, "{attempts} attempts of one shard");
        assert!(now <= back + Duration::from_secs(30), "resumed soon after its return");
    }

    // After the first doublings, a fifteenth to a thirtieth of the shards tries in any second.
    let most = seconds.range(300..3_600).map(|(_, count)| *count).max();
    assert!(most.is_some_and(|most| most <= 448 / 8), "{most:?} attempts in one second");
}

#[test]
fn after_a_healthy_connection_the_retry_leaves_most_of_a_second_to_the_handshake() {
    for random in [0.0, 0.5, 1.0] {
        let mut policy = ReconnectPolicy::new(Backoff::default());
        let now = Instant::now();
        let end = ended(Cause::Reconnect, RESUME, Some(60));

        let ReconnectStep::Try { at, .. } = policy.after(&end, true, now, random).step else {
            panic!("no retry")
        };

        assert!(at - now <= Duration::from_millis(250));
    }
}

#[test]
fn op_9_delays_the_identify_only_if_it_repeats() {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let now = Instant::now();

    let waits = [None, Some(60), Some(1), None, Some(60)].map(|ready_for| {
        let end = ended(Cause::InvalidSession { resumable: false }, RESUME, ready_for);
        (when(policy.after(&end, true, now, 1.0).step) - now).as_millis()
    });

    assert_eq!(waits, [250, 250, 5_000, 5_000, 250]);
}

#[test]
fn a_refused_identify_waits_one_to_five_seconds() {
    for random in [0.0, 0.5, 1.0] {
        let mut policy = ReconnectPolicy::new(Backoff::default());
        let now = Instant::now();
        let end = session(now, None);

        let ReconnectStep::Try { at, .. } = policy.after(&end, false, now, random).step else {
            panic!("no retry")
        };

        assert!((1.0..=5.0).contains(&(at - now).as_secs_f64()));
    }
}

#[test]
fn several_op_7_in_a_row_are_followed_at_once() {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let now = Instant::now();

    for nth in 1..=12 {
        let end = ended(Cause::Reconnect, RESUME, Some(1));
        let ReconnectStep::Try { at, .. } = policy.after(&end, true, now, 1.0).step else {
            panic!("no retry")
        };

        let most = if nth <= 5 { Duration::from_millis(250) } else { Duration::from_secs(5) };
        assert!(at - now <= most, "the {nth}th took {:?}", at - now);
    }
}

/// A session that started with an IDENTIFY at `now`, had events for this many seconds, and was lost.
fn session(now: Instant, seconds: Option<u64>) -> LostConnection {
    let cause = Cause::InvalidSession { resumable: false };
    LostConnection { identified: Some(now), ..ended(cause, ConnectionAttempt::Identify, seconds) }
}

fn when(step: ReconnectStep) -> Instant {
    match step {
        ReconnectStep::Try { at, attempt: ConnectionAttempt::Identify } => at,
        ReconnectStep::Park { until } => until,
        ReconnectStep::Try { .. } | ReconnectStep::Halt(_) => panic!("no identify: {step:?}"),
    }
}

#[test]
fn a_shard_whose_identifies_always_fail_makes_few_in_a_day() {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let began = Instant::now();
    let mut now = began;
    let mut identifies = 0;
    let mut longest = Duration::ZERO;
    while now < began + Duration::from_secs(86_400) {
        let random = f64::from(identifies % 10) / 10.0;
        let next = when(policy.after(&session(now, None), false, now, random).step);
        longest = longest.max(next - now);
        now = next;
        identifies += 1;
    }

    assert!((100..=250).contains(&identifies), "{identifies} identifies");
    assert!(longest > Duration::from_secs(500), "{longest:?}");
}

#[test]
fn one_session_that_lasts_ends_the_long_waits() {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let now = Instant::now();
    for _ in 0..20 {
        policy.after(&session(now, None), false, now, 1.0);
    }
    assert!(matches!(
        policy.after(&session(now, None), false, now, 1.0).step,
        ReconnectStep::Park { .. }
    ));

    let later = now + Duration::from_secs(60);
    let next = when(policy.after(&session(now, Some(60)), true, later, 1.0).step);

    assert!(next - later <= Duration::from_secs(5), "{:?}", next - later);
    assert_eq!(policy.failed_identifies(), 0);
}

/// Events flow for 20 s each time, then the bot is away for two minutes.
#[test]
fn a_bot_that_is_away_again_and_again_has_its_events_within_seconds_of_each_return() {
    let mut policy = ReconnectPolicy::new(Backoff::default());
    let mut identified = Instant::now();
    for nth in 1..=6 {
        let back = identified + Duration::from_secs(140);
        let next = when(policy.after(&session(identified, Some(20)), true, back, 1.0).step);

        assert!(next - back <= Duration::from_secs(5), "return {nth}: {:?}", next - back);
        identified = next;
    }
}

fn causes() -> impl Strategy<Value = Cause> {
    prop_oneof![
        Just(Cause::NotConnected),
        prop_oneof![Just(1000_u16), Just(1001), 4000_u16..4004, 4005_u16..4010]
            .prop_map(|code| Cause::Closed(Some(code))),
        Just(Cause::Closed(None)),
        Just(Cause::Reconnect),
        any::<bool>().prop_map(|resumable| Cause::InvalidSession { resumable }),
        Just(Cause::Silent),
        Just(Cause::Garbage),
    ]
}

proptest! {
    /// Holds for every cause and every length of the connections.
    #[test]
    fn attempts_never_come_faster_than_promised(
        ends in prop::collection::vec(
            (causes(), prop::option::of(0_u64..30_000), 0.0..1.0_f64), 1..200),
    ) {
        let mut policy = ReconnectPolicy::new(Backoff::default());
        let mut now = Instant::now();
        let mut attempt = policy.first(true, now);
        let mut attempts = vec![now];
        let mut has_session = true;
        for (cause, ready_ms, random) in ends {
            let ready_for = ready_ms.map(Duration::from_millis);
            has_session |= ready_for.is_some();
            now += ready_for.unwrap_or_default();
            let identified = (attempt == ConnectionAttempt::Identify).then_some(now);
            let was_greeted = cause != Cause::NotConnected;
 let end = LostConnection { cause, attempt, was_greeted, ready_for, identified };
            let next = policy.after(&end, has_session, now, random);
            let (at, tried) = match next.step {
                ReconnectStep::Try { at, attempt } => (at, attempt),
                ReconnectStep::Park { until } => (until, ConnectionAttempt::Identify),
                ReconnectStep::Halt(_) => panic!("{next:?}"),
            };
            prop_assert_eq!(tried == ConnectionAttempt::Identify, next.lost.is_some() || !has_session);
            has_session &= next.lost.is_none();
            now = at;
attempt = tried;
            attempts.push(at);
        }

        for pair in attempts.windows(2) {
            prop_assert!(pair[1] - pair[0] >= Duration::from_millis(50));
        }
        for window in attempts.windows(21) {
            prop_assert!(window[20] - window[0] >= Duration::from_secs(60));
        }
    }
}
