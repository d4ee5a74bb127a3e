//! How guesses are tested, and what that may cost.

use super::*;

const REFUSED: Outcome = plain(limited(LimitScope::Route, 3_600_000));

impl Bench {
    /// Sends a request if it need not wait. Returns whether it was sent.
    fn try_send(&mut self, request: &str, outcome: Outcome) -> bool {
        let granted = self.ask_for(key(request), Duration::ZERO);
        granted.first().map(|number| self.report(*number, outcome)).is_some()
    }
}

fn rename(channel: u32, name: u32) -> String {
    format!(r#"PATCH /channels/{channel} {{"name":{name}}}"#)
}

#[test]
fn a_confirmed_hold_is_probed_within_two_seconds_and_ends_when_a_probe_is_accepted() {
    let mut bench = Bench::new(None);
    let sent = (0..20).filter(|name| bench.try_send(&rename(1, *name), REFUSED)).count();
    assert_eq!(sent, usize::from(cooldowns::REFUSALS_TO_CONFIRM));

    assert!(bench.try_send(r#"PATCH /channels/1 {"nsfw":true}"#, left(4, 5_000)));
    assert_eq!(bench.ask(&rename(1, 99), 3), NONE);
    assert_eq!(bench.pass(1_500), [22]);
    assert_eq!(bench.report(22, left(3, 3_500)), [23, 24]);
    assert!(!bench.try_send(&rename(1, 0), REFUSED), "Discord has refused this very request");
}

#[test]
fn a_body_that_was_not_read_is_not_taken_for_the_refused_one() {
    let mut bench = Bench::new(None);
    let mut upload = key(MESSAGE);
    upload.detail.body = None;
    bench.ask_for(upload, WAIT_MAX);

    bench.report(1, REFUSED);

    assert_eq!(bench.ask_for(upload, WAIT_MAX), [2]);
}

#[test]
fn floods_keep_to_the_budget_and_leave_probes_for_a_new_guess() {
    let mut bench = Bench::new(None);
    let mut sent = 0;

    for nth in 0..6_000 {
        sent += u32::from(bench.try_send(&rename(nth % 100, nth), REFUSED));
        bench.pass(100);
    }

    assert!((700..=1_000).contains(&(sent - 2 * 100)), "{sent}");
    assert!((0..5).all(|name| bench.try_send(&rename(100, name), REFUSED)));
}

#[test]
fn a_real_ban_gets_few_probes_and_ends_with_an_accepted_one() {
    let mut ban = AddressBan::new();
    let mut now = Instant::now();
    let mut sent = 0;
    for nth in 0..6_000 {
        let key = key(&rename(nth, 0));
        if ban.admit(key, 0, now).is_ok() {
            ban.learn(key, limited(LimitScope::Address, 3_600_000), now, now);
            sent += 1;
        }
        now += millis(100);
    }
    assert!((300..=360).contains(&sent), "{sent}");
    let probe = key(&rename(0, 1));
    let long_ago = now - millis(600_001);
    let other = key(&rename(7_000, 0));
    let now = now + millis(2_000);
    assert!(ban.admit(other, 2_000, now).is_err() && ban.admit(other, 0, now).is_ok());

    ban.learn(probe, OutcomeKind::Success, long_ago, now);
    assert!(ban.left(now).is_some(), "this request was sent before the ban");
    ban.learn(probe, OutcomeKind::Success, now, now);

    assert_eq!(ban.left(now), None);
}

#[test]
fn a_long_global_429_pauses_other_requests_once_for_two_seconds() {
    let mut bench = Bench::new(None);
    let mut ban = AddressBan::new();
    let global = limited(LimitScope::Global, 60_000);
    let now = bench.now;
    let told = [1, 2].map(|nth| ban.learn(key(&rename(nth, 0)), global, now, now));
    assert_eq!(told, [global, limited(LimitScope::Address, 60_000)]);

    bench.try_send(&rename(1, 0), plain(global));

    assert_eq!(bench.ask(MESSAGE, 1), NONE);
    assert_eq!(bench.pass(2_000), [2]);
    assert!(ban.admit(key(&rename(1, 0)), 0, bench.now).is_err());
}

#[test]
fn global_429s_are_reported_as_a_ban_only_if_they_last() {
    let key = key(&rename(1, 0));
    let start = Instant::now();
    let is_ban_after = |answers: &[(u32, OutcomeKind)]| {
        let mut ban = AddressBan::new();
        let mut now = start;
        for (second, kind) in answers {
            now = start + millis(second * 1_000);
            ban.learn(key, *kind, now, now);
        }
        ban.left(now).is_some()
    };
    let brief = limited(LimitScope::Global, 30_000);
    let mut series: Vec<_> = (0..10).map(|nth| (nth * 31, brief)).collect();

    assert!(!is_ban_after(&series[..1]) && !is_ban_after(&series[..9]));
    assert!(!is_ban_after(&[(0, brief), (3_600, brief)]));
    assert!(is_ban_after(&series));
    assert!(is_ban_after(&[(0, limited(LimitScope::Global, 3_600_000))]));
    assert!(is_ban_after(&[(0, limited(LimitScope::Address, 30_000))]));
    series[5].1 = OutcomeKind::Success;
    assert!(!is_ban_after(&series));
}

#[test]
fn buckets_that_were_split_by_mistake_are_joined_by_one_429() {
    let mut bench = Bench::new(None);
    bench.try_send("GET /users/1", left(0, 4_000));
    assert!(bench.try_send("GET /users/2", left(4, 4_000)), "a probe");
    bench.pass(10);
    let overrun = Outcome { kind: limited(LimitScope::Route, 4_000), ..left(0, 4_000) };

    assert!(bench.try_send("GET /users/3", overrun));

    assert!(!bench.try_send("GET /users/4", overrun));
}
