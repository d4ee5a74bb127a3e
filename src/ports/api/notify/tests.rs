use std::time::Duration;

use tokio::time::Instant;

use super::*;
use crate::api::{
    CrashLoop, Diagnosis, NodeDiagnosis, PathProblem, PathProblemKind, StatusView, Trouble, causes,
    sample_view,
};
use apolo_base::model::{GuildId, HealthStatus, Mention, Sequence, ShardId, SkippedEvent};

const WAIT: u64 = 120;

/// A node that looks at its status once a second.
struct Watch {
    notifier: Notifier,
    now: Instant,
    speaks: bool,
    /// The crashes before the next look.
    crashes: u32,
    /// The bot's last error.
    error: Option<&'static str>,
}

impl Watch {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            notifier: Notifier::new(Duration::from_secs(WAIT), now),
            now,
            speaks: true,
            crashes: 0,
            error: None,
        }
    }

    /// The texts that are sent while the status has these troubles.
    fn during(&mut self, seconds: u64, troubles: &[Trouble]) -> Vec<String> {
        self.showing(seconds, &view(troubles))
    }

    fn showing(&mut self, seconds: u64, view: &StatusView) -> Vec<String> {
        let look = |_| {
            self.now += Duration::from_secs(1);
            let crashes = std::mem::take(&mut self.crashes);
            let due = self.notifier.observe(view, crashes, self.speaks, self.now)?;
            Some(due.message(view, self.error, &[]).content)
        };
        (0..seconds).filter_map(look).collect()
    }

    fn crash(&mut self) -> &mut Self {
        self.crashes += 1;
        self
    }
}

const NOTHING: [&str; 0] = [];

fn view(troubles: &[Trouble]) -> StatusView {
    StatusView { troubles: troubles.to_vec(), bot_name: Some("Pingu".to_owned()), ..sample_view(1) }
}

fn lost(node: &str) -> Trouble {
    NodeDiagnosis::Lost { silent_for: None }.trouble(node)
}

fn no_bot() -> Trouble {
    Diagnosis::NoBot { starts_bot: true }.trouble()
}

fn crash_loop() -> [Trouble; 2] {
    let crashes = CrashLoop { nodes: vec!["a".to_owned()], ..CrashLoop::default() };
    [no_bot(), Diagnosis::BotCrashes(&crashes).trouble()]
}

fn skipped(guild: u64) -> SkippedEvent {
    SkippedEvent {
        shard: ShardId(0),
        sequence: Sequence(guild),
        name: "MESSAGE_CREATE".to_owned(),
        guild: Some(GuildId(guild)),
    }
}

#[test]
fn a_lasting_trouble_is_one_message_and_its_end_a_silent_one() {
    let mut watch = Watch::new();
    let silent = NodeDiagnosis::Silent { silent_for: Duration::ZERO }.trouble("b");
    assert_eq!(watch.during(WAIT, &[silent]), NOTHING);

    let told = "Pingu: warning: b is lost. Start it, or repair its network. If it is gone for good, run \
                `apolo remove b`.\nSeen from apolo-0.";
    assert_eq!(watch.during(1, &[lost("b")]), [told]);
    assert_eq!(watch.during(600, &[lost("b")]), NOTHING);

    assert_eq!(watch.during(WAIT - 1, &[]), NOTHING);
    let end = "Pingu: the trouble is over. It lasted 12 minutes.\nSeen from apolo-0.";
    assert_eq!(watch.during(600, &[]), [end]);
    let body =
        Notification::End { lasted: Duration::ZERO }.message(&view(&[]), None, &[]).body(None);
    assert_eq!(body["flags"], 4_096);
}

#[test]
fn a_rolling_restart_a_deploy_a_stop_and_notes_send_nothing() {
    let mut watch = Watch::new();
    let slow = NodeDiagnosis::DiskSlow { write_ms: 900 }.trouble("a");

    for trouble in [lost("a"), lost("b"), lost("c"), no_bot()] {
        assert_eq!(watch.during(WAIT - 10, &[trouble]), NOTHING);
    }
    assert_eq!(watch.during(600, &[Diagnosis::BotStopped.trouble(), slow]), NOTHING);
}

#[test]
fn a_first_start_sends_nothing_until_it_makes_no_progress() {
    let mut watch = Watch::new();
    let mut view = sample_view(8);

    for ready in 0..7 {
        view.health.iter_mut().for_each(|health| {
            health.status = HealthStatus::Critical;
            health.ready_shards = ready;
        });
        assert_eq!(watch.showing(60, &view), NOTHING);
    }
    assert_eq!(watch.showing(600, &view).len(), 1);
}

#[test]
fn a_trouble_that_comes_and_goes_adds_up_only_within_an_incident() {
    let told_with_pauses_of = |pause| {
        let mut watch = Watch::new();
        let round = |_| [watch.during(30, &[lost("b")]), watch.during(pause, &[])].concat();
        (0..10).flat_map(round).count()
    };

    assert_eq!([WAIT - 1, WAIT].map(told_with_pauses_of), [1, 0]);
}

#[test]
fn a_message_has_the_three_worst_causes_and_tells_all_present_ones() {
    let mut watch = Watch::new();
    watch.during(WAIT, &[lost("b")]);
    let all = [lost("b"), lost("c"), lost("d"), no_bot()];

    let [told] = &watch.during(600, &all)[..] else { panic!("one message") };

    assert!(told.starts_with("Pingu: critical: the bot is not connected"), "{told}");
    assert_eq!(told.matches(" is lost").count(), 2);
    assert_eq!(watch.during(600, &[lost("e")]).len(), 1);
}

#[test]
fn a_crash_is_told_after_20_seconds_and_further_ones_once_an_hour() {
    let mut watch = Watch::new();
    assert_eq!(watch.crash().during(20, &[]), NOTHING);
    assert!(watch.during(1, &[])[0].starts_with("Pingu: the bot has crashed, and was started"));

    for _ in 0..3 {
        assert_eq!(watch.crash().during(1_000, &[]), NOTHING);
    }

    let [told] = &watch.during(7_200, &[])[..] else { panic!("one message, and no end") };
    assert!(told.contains("has crashed 3 times"), "{told}");
}

#[test]
fn a_crash_loop_is_one_message_whether_or_not_the_bot_runs_when_it_is_due() {
    for (at_first, word) in
        [(&crash_loop()[..], "critical: the bot crashes"), (&[], "crashed 3 times")]
    {
        let mut watch = Watch::new();

        let mut told: Vec<_> = (0..3).flat_map(|_| watch.crash().during(8, at_first)).collect();
        told.extend((0..500).flat_map(|_| watch.crash().during(8, &crash_loop())));

        assert!(matches!(&told[..], [only] if only.contains(word)), "{told:?}");
        assert!(matches!(&watch.during(7_200, &[])[..], [end] if end.contains("is over")));
    }
}

#[test]
fn a_second_crash_loop_is_told_while_a_machine_stays_off_if_one_wait_lies_between() {
    let told_with_a_pause_of = |pause| {
        let mut watch = Watch::new();
        let [no_bot, crashes] = crash_loop();
        let looping = [lost("b"), no_bot, crashes];
        assert_eq!(watch.during(600, &[lost("b")]).len(), 1);
        let mut told = Vec::new();
        for _ in 0..2 {
            told.extend((0..40).flat_map(|_| watch.crash().during(8, &looping)));
            told.extend(watch.during(pause, &[lost("b")]));
        }
        assert!(told.iter().all(|text| text.contains("critical: the bot crashes")), "{told:?}");
        told.len()
    };

    assert_eq!([WAIT - 1, WAIT].map(told_with_a_pause_of), [1, 2]);
}

#[test]
fn each_topic_is_forgotten_after_one_wait_without_it_while_another_lasts() {
    let mut watch = Watch::new();
    let both = [lost("b"), lost("c")];
    assert_eq!(watch.during(600, &both).len(), 1);

    for _ in 0..10 {
        assert_eq!(watch.during(WAIT, &both[..1]), NOTHING);
        assert_eq!(watch.during(30, &both), NOTHING, "short absences do not add up");
    }

    assert_eq!(watch.during(600, &both).len(), 1);
}

#[test]
fn a_crash_loop_in_which_the_bot_mostly_runs_stays_told_while_a_machine_is_off() {
    let mut watch = Watch::new();
    watch.during(600, &[lost("b")]);

    let told = (0..1_000).flat_map(|_| watch.crash().during(8, &[lost("b")]));

    assert_eq!(told.count(), 1);
}

#[test]
fn a_message_that_stands_for_crashes_has_their_error_whatever_its_cause() {
    let mut watch = Watch { error: Some("TypeError: x"), ..Watch::new() };
    let moved = NodeDiagnosis::CopyFailed { why: "it ends", stops_update: true }.trouble("a");

    let [told] = &watch.crash().during(30, &[moved])[..] else { panic!("one message") };

    assert!(told.contains("on a has failed") && told.contains("```\nTypeError: x\n```"), "{told}");
}

#[test]
fn dropped_events_are_named_beside_crashes_and_at_the_end_but_not_beside_other_troubles() {
    let view = view(&[lost("b")]);
    let text =
        |due: Notification, skipped: &[SkippedEvent]| due.message(&view, None, skipped).content;
    let many: Vec<_> = [1, 1, 2, 3, 4, 5, 6].map(skipped).into();

    let crashes = text(Notification::Crashes { count: 3 }, &many[..1]);
    let end = text(Notification::End { lasted: Duration::ZERO }, &many);
    let other = text(Notification::Troubles { causes: causes(&view), tells_crash: false }, &many);

    assert!(crashes.contains("kept crashing: MESSAGE_CREATE in guild 1.\nSeen from"), "{crashes}");
    assert!(end.contains("guild 4, MESSAGE_CREATE in guild 5 and others."), "{end}");
    assert!(!other.contains("dropped"), "{other}");
}

#[test]
fn a_loud_message_pings_only_the_one_user_or_role_and_a_silent_one_no_one() {
    let message = |is_silent| WebhookMessage { content: "a <@9>".to_owned(), is_silent };

    let user = message(false).body(Some(Mention::User(12)));
    let role = message(false).body(Some(Mention::Role(34)));

    let expected =
        |content, allowed| serde_json::json!({ "content": content, "allowed_mentions": allowed });
    assert_eq!(user, expected("<@12> a <@9>", serde_json::json!({ "parse": [], "users": ["12"] })));
    assert_eq!(
        role,
        expected("<@&34> a <@9>", serde_json::json!({ "parse": [], "roles": ["34"] }))
    );
    assert_eq!(message(true).body(Some(Mention::User(12))), message(true).body(None));
}

#[test]
fn a_node_that_becomes_the_speaker_repeats_nothing_and_tells_no_end() {
    let mut watch = Watch { speaks: false, ..Watch::new() };
    assert_eq!(watch.crash().during(600, &[lost("b")]), NOTHING);

    watch.speaks = true;

    assert_eq!([watch.during(600, &[lost("b")]), watch.during(600, &[])].concat(), NOTHING);
}

#[test]
fn warnings_leave_two_of_an_hours_ten_messages_to_critical_troubles() {
    let mut watch = Watch::new();

    let told = (0..11).flat_map(|nth| watch.during(WAIT + 1, &[lost(&nth.to_string())]));
    assert_eq!(told.count(), 8);
    let told = ["a", "b", "c"].map(|node| watch.during(WAIT + 1, &[no_bot(), lost(node)]).len());

    assert_eq!(told, [1, 1, 0]);
    assert_eq!(watch.during(3_600, &[lost("10")]).len(), 1);
}

#[test]
fn the_first_present_node_speaks_and_if_possible_one_that_reaches_discord() {
    let cut_off = |node: &str| {
        let kind = PathProblemKind::NoApi;
        let node = node.to_owned();
        PathProblem { kind, node, peer: None, round_trip_ms: None, others_reach: true }.trouble()
    };
    let speaks = |others: &[&str], troubles: &[Trouble]| {
        is_speaker(&view(troubles), &Vec::from_iter(others.iter().map(|name| (*name).to_owned())))
    };

    assert!(!speaks(&["a", "z"], &[]) && speaks(&["z"], &[]));
    assert!(speaks(&["a", "z"], &[lost("a")]) && speaks(&["a", "z"], &[cut_off("a")]));
    assert!(!speaks(&["z"], &[cut_off("apolo-0")]));
    assert!(speaks(&["z"], &[cut_off("apolo-0"), cut_off("z")]));
}

#[test]
fn a_node_without_a_quorum_speaks_and_says_what_it_cannot_know() {
    let unreached = ["a".to_owned(), "b".to_owned()];
    let view = view(&[Diagnosis::NoQuorum { voters: 3, unreached: &unreached }.trouble()]);

    assert!(is_speaker(&view, &unreached));
    assert!(Watch::new().showing(600, &view)[0].ends_with("still run, so does the bot."));
}

#[test]
fn the_bots_error_shows_no_secret_and_stays_in_its_code_block() {
    let token = format!("{}.GexAmp.{}", "M".repeat(24), "t".repeat(38));
    let far = format!("{} postgres://me:s3cret@db/x", "x".repeat(170));
    let shown = |error: &str| {
        let message = Notification::Crashes { count: 1 }.message(&view(&[]), Some(error), &[]);
        assert_eq!(message.body(None)["allowed_mentions"], serde_json::json!({ "parse": [] }));
        let [_, block, _] = &message.content.split("```").collect::<Vec<_>>()[..] else { panic!() };
        block.trim().to_owned()
    };

    assert_eq!(shown("Error: ``` @everyone"), "Error: ''' @everyone");
    assert_eq!(shown(&format!("bad 'Bot {token}'")), "bad 'Bot <redacted>'");
    assert_eq!(shown("at https://a.test/hook/s3cret?key=1 failed"), "at https://a.test failed");
    assert_eq!(shown("redis://me:12/s3cret@db redis://me:s3#cret@db"), "redis://… redis://…");
    assert!(shown(&far).ends_with(" postgres://db"));
}

#[test]
fn the_longest_message_fits_into_discords_limit() {
    let long = |node: &str| Trouble { text: "é".repeat(5_000), ..lost(&node.repeat(63)) };
    let mut view = view(&[long("a"), long("b"), long("c"), no_bot()]);
    view.bot_name = Some("n".repeat(32));
    view.node.name = "n".repeat(63);
    let mut causes = causes(&view);
    causes.rotate_left(1);

    let due = Notification::Troubles { causes, tells_crash: true };
    let many = [SkippedEvent { name: "N".repeat(5_000), ..skipped(1) }, skipped(2)];

    for skipped in [&many[..], &[]] {
        let message = due.message(&view, Some(&"\u{1}".repeat(5_000)), skipped);

        let body = message.body(Some(Mention::Role(u64::MAX)));
        let length = body["content"].as_str().unwrap().chars().count();
        assert!(length < 1_950, "{length}");
    }
}
