//! `apolo doctor --live` against each behaviour that the simulator can have.

use std::time::Duration;

use apolo::{
    ShardTotal,
    simulator::{Distortion, Fault, Options, Simulator, When},
};
use futures_util::future::join_all;
use harness::{discord::small_bot, nodes::TOKEN, said, until};

use super::{Report, trusting, tunnel::proxy_to, with_tls};

const LIVE: &[&str] = &["--live", "--yes", "--watch=2s"];

/// With one guild and one bucket, as a test bot has. The trials' times follow the heartbeats.
fn test_bot() -> Options {
    let heartbeat_interval = Duration::from_secs(4);
    Options {
        guilds: 1,
        tiny_guilds: true,
        max_concurrency: 1,
        heartbeat_interval,
        ..small_bot(1, 0.0)
    }
}

/// The same with so many events that the trials need few requests, of which a minute allows only 120.
async fn busy_discord(options: Options) -> Simulator {
    Simulator::start(Options { event_rate: EVENT_RATE, ..options }).await.unwrap()
}

/// The smallest buffer lasts twice as long as the trial `away`.
const EVENT_RATE: f64 = 7.0;

#[tokio::test]
async fn a_trial_spends_what_it_says_breaks_no_rule_and_prints_no_secret() {
    let (discord, certificate) =
        with_tls(None, Options { event_rate: EVENT_RATE, ..test_bot() }).await;
    let proxy = format!("--resume-proxy={}", proxy_to(discord.addr()).await);

    let output =
        Report::plain(&discord, &[LIVE, &[&proxy]].concat(), &[trusting(&certificate)]).await;

    let text = said(&output);
    let truth = discord.truth();
    assert!(
        output.status.success() && text.contains("spends 3 to 8 of the 1000 identifies"),
        "{text}"
    );
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(report.lines().filter(|line| line.starts_with("holds ")).count(), 6, "{text}");
    assert!(report.contains("not tested  the same for larger bots"), "{text}");
    assert_eq!(text.matches("RESUME behind").count(), 2, "{text}");
    assert_eq!((truth.identifies.len(), truth.broken.len()), (3, 0), "{truth:?}");
    let guild = discord.guild_ids(apolo::ShardId(0), ShardTotal::ONE)[0].to_string();
    assert!(
        !report.contains(&guild) && !text.contains(TOKEN) && !text.contains("hunter2"),
        "{text}"
    );
    assert!(truth.sessions.iter().all(|session| !text.contains(&session.id)));
    until("all sessions have ended", async || {
        discord.truth().sessions.iter().all(|session| session.end.is_some())
    })
    .await;
}

#[tokio::test]
async fn each_behaviour_changes_only_its_own_finding() {
    type Behaviour = (fn(&mut Options), fn(&Simulator));
    let distorts = |discord: &Simulator| {
        let mut distortion = Distortion::default();
        distortion.alters = true;
        discord.distort(ShardTotal::new(2).unwrap(), distortion);
    };
    let cases: [(Behaviour, _); 8] = [
        ((|options| options.trim_at_heartbeat = false, |_| ()), ("trim", "ok", "was complete")),
        ((|_| (), Simulator::shorten_replays), ("buffer", "ok", "was shortened")),
        (
            (|options| options.buffer = Some(95), Simulator::shorten_replays),
            ("buffer", "failure", "was shortened"),
        ),
        (
            (|options| options.resume_takes_over = false, |_| ()),
            ("takeover", "failure", "was refused"),
        ),
        (
            (|options| options.session_timeout = Duration::from_secs(3), |_| ()),
            ("away", "failure", "was refused"),
        ),
        ((|_| (), distorts), ("events", "warning", "only one got")),
        ((|options| options.replay_ready = true, |_| ()), ("trim", "ok", "was refused")),
        (
            (|options| (options.ready_at_zero, options.omit_unavailable) = (true, true), |_| ()),
            ("replay", "ok", "was complete"),
        ),
    ];

    // A trial mostly waits, so they run at once.
    join_all(cases.map(async |((set, behave), (check, verdict, detail))| {
        let mut options = test_bot();
        set(&mut options);
        let discord = busy_discord(options).await;
        behave(&discord);

        let report = Report::of(&discord, LIVE, &[]).await;

        report.finds(check, verdict, detail);
        let others = ["replay", "trim", "buffer", "away", "takeover", "events"];
        others
            .into_iter()
            .filter(|other| *other != check)
            .for_each(|other| report.finds(other, "ok", ""));
        assert!(discord.truth().broken.is_empty(), "{:?}", discord.truth().broken);
    }))
    .await;
}

#[tokio::test]
async fn a_discord_that_keeps_30_events_breaks_the_promise_of_the_buffer() {
    let discord = busy_discord(Options { buffer: Some(30), ..test_bot() }).await;

    Report::of(&discord, LIVE, &[]).await.finds("buffer", "failure", "was refused");
}

#[tokio::test]
async fn a_discord_that_ends_sessions_with_old_heartbeats_breaks_the_promise_of_the_replay() {
    let discord = busy_discord(test_bot()).await;
    discord.end_old_heartbeats();

    let text = said(&Report::plain(&discord, LIVE, &[]).await);

    assert!(text.contains("BROKEN a failover, a drain or a restart"), "{text}");
    assert!(text.contains("`--heartbeats last`") && !text.contains("holds a shard"), "{text}");
}

#[tokio::test]
async fn a_discord_that_refuses_other_addresses_breaks_only_that_promise() {
    let (discord, certificate) =
        with_tls(None, Options { event_rate: EVENT_RATE, ..test_bot() }).await;
    discord.refuse_other_addresses();
    let proxy = format!("--resume-proxy={}", proxy_to(discord.addr()).await);

    let output =
        Report::plain(&discord, &[LIVE, &[&proxy]].concat(), &[trusting(&certificate)]).await;

    let text = said(&output);
    assert!(text.contains("BROKEN another machine can take a session over"), "{text}");
    assert_eq!(text.matches(" holds a ").count(), 5, "{text}");
}

#[tokio::test]
async fn a_full_buffer_that_asks_and_then_ends_its_session_is_described() {
    let discord = busy_discord(Options { buffer: Some(150), ..test_bot() }).await;
    discord.end_full_sessions(Some(105));

    let report = Report::of(&discord, LIVE, &[]).await;

    report.finds("buffer", "ok", "op 1 came after 1");
    report.finds("buffer", "ok", "ended the live session");
}

#[tokio::test]
async fn the_user_is_asked_for_reactions_if_answers_are_not_replayed() {
    let discord = busy_discord(test_bot()).await;
    discord.skip_members_in_replays();

    let report = Report::of(&discord, LIVE, &[]).await;

    report.finds("replay", "ok", "was complete");
    assert!(said(&report.0).contains("add or remove a reaction"));
}

#[tokio::test]
#[ignore = "long: it takes four minutes, as at Discord"]
async fn in_a_silent_guild_the_trials_make_their_own_events() {
    let heartbeat_interval = Options::default().heartbeat_interval;
    let discord = Simulator::start(Options { heartbeat_interval, ..test_bot() }).await.unwrap();

    let report = Report::of(&discord, LIVE, &[]).await;

    report.finds("replay", "ok", "for 90 s");
    report.finds("away", "ok", "after 60 s");
    report.finds("buffer", "ok", "with 200 unacknowledged events");
    report.finds("events", "skipped", "none came");
    assert!(discord.truth().broken.is_empty(), "{:?}", discord.truth().broken);
}

#[tokio::test]
async fn nothing_is_spent_without_consent_or_near_the_daily_limit() {
    for (session_start_remaining, words, text) in [
        (1_000, &LIVE[..1], "Add --yes"),
        (15, LIVE, "only 15 left"),
        (1_000, &["--live", "--resume-proxy=a:b@c"], "no URL of an HTTP proxy"),
    ] {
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
