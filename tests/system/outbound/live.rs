//! `apolo doctor --live` against each behaviour that the simulator can have.

use std::time::Duration;

use apolo::{
    ShardTotal,
    simulator::{Distortion, Fault, Options, SessionEnd, Simulator, When},
};
use futures_util::future::join_all;
use harness::{discord::small_bot, nodes::TOKEN, said, until};

use super::{Report, trusting, with_tls};

const LIVE: &[&str] = &["--live", "--yes", "--watch=2s"];

/// With one bucket, as a test bot has.
fn test_bot() -> Options {
    Options { tiny_guilds: true, max_concurrency: 1, ..small_bot(1, 50.0) }
}

#[tokio::test]
async fn a_trial_spends_what_it_says_breaks_no_rule_and_prints_no_secret() {
    let options = Options { heartbeat_interval: Duration::from_secs(5), ..test_bot() };
    let (discord, certificate) = with_tls(None, options).await;

    let report = Report::of(&discord, LIVE, &[trusting(&certificate)]).await;

    report.finds("replay", "ok", "events again");
    report.finds("takeover", "ok", "closed with 4000");
    report.finds("events", "ok", "the same");
    let (text, truth) = (said(&report.0), discord.truth());
    assert!(
        report.0.status.success() && text.contains("spends 2 of the 1000 identifies"),
        "{text}"
    );
    assert_eq!((truth.identifies.len(), truth.broken.len()), (2, 0), "{truth:?}");
    assert!(!text.contains(TOKEN) && truth.sessions.iter().all(|it| !text.contains(&it.id)));
    until("both sessions have ended", async || {
        discord.truth().sessions.iter().all(|it| it.end == Some(SessionEnd::ClosedByClient))
    })
    .await;
}

#[tokio::test]
async fn each_behaviour_changes_only_its_own_finding() {
    type Behaviour = fn(&mut Options, &mut Distortion);
    let cases: [(Behaviour, _); 7] = [
        (|it, _| it.trim_at_heartbeat = true, ["failure", "ok", "ok"]),
        (|it, _| it.resume_takes_over = false, ["ok", "failure", "ok"]),
        (|_, it| it.alters = true, ["ok", "ok", "warning"]),
        (|_, it| it.delay_ms = 4_000, ["ok", "ok", "warning"]),
        (|it, _| it.event_rate = 0.0, ["ok", "ok", "skipped"]),
        (|it, _| it.replay_ready = true, ["ok"; 3]),
        (|it, _| (it.ready_at_zero, it.omit_unavailable) = (true, true), ["ok"; 3]),
    ];

    // A trial mostly waits, so they run at once.
    join_all(cases.map(async |(behave, verdicts)| {
        let (mut options, mut distortion) = (test_bot(), Distortion::default());
        behave(&mut options, &mut distortion);
        let discord = Simulator::start(options).await.unwrap();
        discord.distort(ShardTotal::new(2).unwrap(), distortion);

        let report = Report::of(&discord, LIVE, &[]).await;

        for (check, verdict) in ["replay", "takeover", "events"].into_iter().zip(verdicts) {
            report.finds(check, verdict, if verdict == "failure" { "was refused" } else { "" });
        }
        let truth = discord.truth();
        assert_eq!((truth.identifies.len(), truth.broken.len()), (2, 0), "{truth:?}");
    }))
    .await;
}

#[tokio::test]
async fn nothing_is_spent_without_consent_or_near_the_daily_limit() {
    for (session_start_remaining, words, text) in
        [(1_000, &LIVE[..1], "Add --yes"), (9, LIVE, "only 9 left")]
    {
        let options = Options { session_start_remaining, ..test_bot() };
        let discord = Simulator::start(options).await.unwrap();

        let Report(output) = Report::of(&discord, words, &[]).await;

        assert!(!output.status.success() && said(&output).contains(text), "{}", said(&output));
        assert!(discord.truth().identifies.is_empty());
    }
}

#[tokio::test]
async fn a_refused_identify_is_not_repeated() {
    let discord = Simulator::start(test_bot()).await.unwrap();
    discord.inject(Fault::InvalidSession { resumable: false, when: When::Identify }).unwrap();

    Report::of(&discord, LIVE, &[]).await.finds("sessions", "failure", "did not finish");

    assert_eq!(discord.truth().identifies.len(), 1);
}

#[tokio::test]
async fn the_token_goes_to_no_foreign_resume_url() {
    let discord = Simulator::start(test_bot()).await.unwrap();
    let url = format!("ws://localhost:{}", discord.addr().port());
    discord.inject(Fault::ResumeUrl { url }).unwrap();

    Report::of(&discord, LIVE, &[]).await.finds("replay", "failure", "URL is refused");

    assert!(discord.truth().resumes.is_empty());
}
