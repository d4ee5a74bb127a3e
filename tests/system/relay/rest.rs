//! The REST rate limit, from the bot's side of real nodes.

use std::{cell::Cell, net::SocketAddr, time::Duration};

use apolo::simulator::{HiddenLimit, LimitSign, RestLimits, world::EventKind};
use harness::{
    apolo,
    nodes::{Nodes, PATIENT, TOKEN},
    until,
};
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::task::AbortOnDropHandle;

/// Buckets of this size that are not reset during a test. The webhook 9 is deleted.
fn limit(nodes: &Nodes, bucket_size: u32) {
    let mut limits = RestLimits::default();
    (limits.bucket_size, limits.bucket_ms) = (bucket_size, 3_600_000);
    limits.deleted_webhooks = vec![9];
    nodes.discord.set_rest_limits(Some(limits));
}

async fn post(port: SocketAddr, path: &str) -> reqwest::Response {
    let request = reqwest::Client::new().post(format!("http://{port}/api/v10/{path}"));
    let request = request.header("authorization", format!("Bot {TOKEN}")).body("{}");
    request.send().await.expect("the node answers")
}

/// The statuses with which Discord has answered requests for this path.
fn statuses(nodes: &Nodes, path: &str) -> Vec<u16> {
    let records = nodes.discord.rest_records().into_iter();
    records.filter(|record| record.request.ends_with(path)).map(|record| record.status).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_share_a_bucket_and_any_of_them_shows_all_requests() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    limit(&nodes, 1);
    let rounds = Cell::new(0_u64);

    // A node that has not reached the leader yet sends a request of its own, so each try has a new channel.
    until("one request for three", async || {
        let path = format!("channels/{}/typing", rounds.replace(rounds.get() + 1));
        for nth in 0..3 {
            post(nodes.gateway(nth), &path).await;
        }
        statuses(&nodes, &path) == [204]
    })
    .await;

    until("`apolo rest` counts them", async || {
        let mut command = apolo();
        let endpoint = format!("--endpoint=http://{}", nodes.addresses[0].http);
        let output = command.args(["rest", "--json", &endpoint]).output();
        let rest: Value =
            serde_json::from_slice(&output.expect("it runs").stdout).unwrap_or_default();
        let row = &rest["routes"][0];
        let statuses = row["statuses"].as_array().into_iter().flatten();
        let counts = statuses.map(|status| &status["count"]).chain([&row["refused"]]);
        row["route"] == "POST /channels/:id/typing"
            && counts.filter_map(Value::as_u64).sum::<u64>() == 3 * rounds.get()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_looks_like_discords_and_is_reported() {
    let nodes = Nodes::start(1, &[]).await;
    limit(&nodes, 1);
    post(nodes.gateway(0), "channels/1/typing").await;

    let refused = post(nodes.gateway(0), "channels/1/typing").await;

    let headers = refused.headers().clone();
    assert_eq!(refused.status(), 429);
    let body: Value = refused.json().await.expect("JSON");
    let seconds = body["retry_after"].as_f64().expect("a number");
    assert!(seconds > 3_000.0 && body["global"] == false, "{body}");
    assert_eq!(headers["retry-after"], seconds.ceil().to_string());
    assert!(headers.contains_key("via") && !headers.contains_key("x-ratelimit-global"));
    assert_eq!(statuses(&nodes, "channels/1/typing"), [204]);
    until("the status, the metrics and the log say so", async || {
        nodes.view(0).await.is_some_and(|view| {
            let notes = apolo::api::readiness(&view).notes;
            notes.iter().any(|note| note.contains("refused 1 REST"))
        }) && nodes.metric(r#"apolo_rest_refused_total{reason="bucket""#).await == 1.0
            && nodes.log(0).contains("REST requests are refused")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_setting_says_whether_requests_need_permits() {
    for (setting, arrived) in [("auto", 1), ("50", 1), ("off", 2)] {
        let nodes = Nodes::start(1, &["--rest-limit", setting]).await;
        limit(&nodes, 1);

        for _ in 0..2 {
            post(nodes.gateway(0), "channels/1/typing").await;
        }

        assert_eq!(statuses(&nodes, "channels/1/typing").len(), arrived, "{setting}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_webhook_stays_a_404_without_reaching_discord_again() {
    let nodes = Nodes::start(1, &[]).await;
    limit(&nodes, 1_000);

    until("the node answers itself", async || {
        let answer = post(nodes.gateway(0), "webhooks/9/s3cret").await;
        let is_own = answer.headers().contains_key("x-apolo-refused");
        assert_eq!(answer.json::<Value>().await.expect("JSON")["code"], 10_015);
        is_own
    })
    .await;

    let shown = async || nodes.get(0, "metrics").await.unwrap_or_default();
    until("the route has a label", async || shown().await.contains("/webhooks/:id/:token")).await;
    assert!(!shown().await.contains("s3cret") && !nodes.log(0).contains("s3cret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_limits_refuse_the_same_requests_through_a_node_as_without() {
    let nodes = Nodes::start(1, &[]).await;
    let mut limits = RestLimits::default();
    limits.hidden = vec![
        HiddenLimit::new("GET /invites/*", 0, 3_600_000).shown_as(LimitSign::Cloudflare),
        HiddenLimit::new("PATCH /channels/:each name", 2, 600_000),
        HiddenLimit::new("POST /webhooks/1/*", 0, 1_500),
        HiddenLimit::new("POST /webhooks/2/*", 0, 600_000),
    ];
    let guild = nodes.discord.guild(nodes.guilds()[0]).unwrap();
    let channel = format!("v10/channels/{}", guild["channels"][0]["id"].as_str().unwrap());
    let client = reqwest::Client::new();
    let message = json!({ "content": "hello" });

    for (port, repeats_sent) in [(nodes.discord.addr(), 2), (nodes.gateway(0), 1)] {
        nodes.discord.set_rest_limits(Some(limits.clone()));
        let send = async |method: &str, path: &str, body: &Value| {
            let request =
                client.request(method.parse().unwrap(), format!("http://{port}/api/{path}"));
            request.header("authorization", format!("Bot {TOKEN}")).json(body).send().await.unwrap()
        };

        assert_eq!(send("GET", "v10/invites/code", &Value::Null).await.status(), 429);
        assert_eq!(send("POST", &format!("{channel}/messages"), &message).await.status(), 200);

        for (name, status) in [("a", 200), ("b", 200), ("c", 429), ("c", 429)] {
            assert_eq!(send("PATCH", &channel, &json!({ "name": name })).await.status(), status);
        }
        assert_eq!(statuses(&nodes, &channel["v10".len()..]).len(), 2 + repeats_sent);
        assert_eq!(
            send("PATCH", &channel, &json!({ "rate_limit_per_user": 5 })).await.status(),
            200
        );

        for (path, wait_ms) in
            [("webhooks/1/token", 1..=1_500), ("webhooks/2/token", 500_000..=600_000)]
        {
            for _ in 0..2 {
                let answer: Value = send("POST", path, &message).await.json().await.unwrap();
                assert!(
                    answer["retry_after"].as_u64().is_some_and(|wait| wait_ms.contains(&wait)),
                    "{answer}"
                );
            }
        }
        assert_eq!(statuses(&nodes, "webhooks/1/token"), [429; 2], "a short wait is waited out");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_version_a_refusal_has_the_unit_that_discord_has_used_or_seconds() {
    let nodes = Nodes::start(1, &[]).await;
    let mut limits = RestLimits::default();
    limits.hidden = ["POST /webhooks/1/*", "POST /webhooks/2/*"]
        .map(|route| HiddenLimit::new(route, 0, 600_000))
        .into();
    (limits.bucket_size, limits.bucket_ms) = (1, 600_000);
    let refusal = async |path: &str| loop {
        let url = format!("http://{}/api/{path}", nodes.gateway(0));
        let request =
            reqwest::Client::new().post(url).header("authorization", format!("Bot {TOKEN}"));
        let answer = request.json(&json!({})).send().await.unwrap();
        if answer.headers().contains_key("x-apolo-refused") {
            return answer.json::<Value>().await.unwrap()["retry_after"].as_f64().unwrap();
        }
    };

    // The first path gets no 429 from Discord, because the node knows that its bucket is empty.
    for (path, is_always_in_seconds, in_a_second) in [
        ("channels/1/typing", false, 1.0),
        ("webhooks/1/token", false, 1_000.0),
        ("webhooks/2/token", true, 1.0),
    ] {
        limits.is_always_in_seconds = is_always_in_seconds;
        nodes.discord.set_rest_limits(Some(limits.clone()));

        let wait = tokio::time::timeout(harness::DEADLINE, refusal(path)).await.unwrap();

        assert!((500.0..=601.0).contains(&(wait / in_a_second)), "{path}: {wait}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures time"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn interactions_are_answered_while_a_queue_is_full_and_while_there_is_no_leader() {
    let mut nodes = Nodes::start(3, &[]).await;
    let mut limits = RestLimits::default();
    (limits.bucket_size, limits.bucket_ms) = (1, 1_000);
    nodes.discord.set_rest_limits(Some(limits));
    let client = reqwest::Client::new();
    let port = nodes.gateway(0);
    let guild = nodes.guilds()[0];
    let flood = move || async move {
        let mut ticks = interval(Duration::from_millis(200));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            post(port, "channels/1/typing").await;
        }
    };
    let _floods: Vec<_> = (0..20).map(|_| AbortOnDropHandle::new(tokio::spawn(flood()))).collect();

    for (case, killed) in [("a full queue", 0..0), ("no leader", 1..3)] {
        killed.for_each(|nth| nodes.kill(nth));
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..2_000 {
            for (address, times) in [nodes.discord.addr(), port].into_iter().zip(&mut times) {
                let event = nodes.discord.happen(guild, EventKind::InteractionCreate).unwrap();
                let data: Value = serde_json::from_str(&event.data).unwrap();
                let [id, token] = ["id", "token"].map(|key| data[key].as_str().unwrap());
                let url = format!("http://{address}/api/v10/interactions/{id}/{token}/callback");
                let began = Instant::now();
                let answer = client.post(url).json(&json!({ "type": 5 })).send().await.unwrap();
                times.push(began.elapsed());
                assert!(answer.status().is_success(), "{answer:?}");
            }
        }
        for (way, mut times) in ["direct", "through a node"].into_iter().zip(times) {
            times.sort_unstable();
            let [p50, p99, max] = [50, 99, 100].map(|part| times[(times.len() - 1) * part / 100]);
            eprintln!("{case}, {way}: {p50:.2?} / {p99:.2?} / {max:.2?} (p50 / p99 / max)");
        }
    }
}
