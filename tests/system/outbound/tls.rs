//! Nodes and the doctor over `wss` and `https`.

use std::net::TcpListener;

use apolo::simulator::{Fault, GatewayBot, Options, Simulator, When, world::EventKind};
use harness::{
    discord::{happen, quiet_discord},
    free_address,
    nodes::{Nodes, PATIENT, TOKEN},
    process::Process,
    said, until,
};

use super::{Report, trusting, tunnel::proxy_to, with_tls};

/// Causes a message in each guild, waits until the process has them all, and sends a REST request.
async fn serves(nodes: &Nodes, process: &Process) {
    let write = |guild| happen(&nodes.discord, guild, EventKind::MessageCreate);
    let messages: Vec<_> = nodes.guilds().into_iter().map(write).collect();
    process.until("all messages", |got| messages.iter().all(|id| got.messages.contains(id))).await;

    let request =
        reqwest::Client::new().get(format!("http://{}/api/v10/users/@me", nodes.gateway(0)));
    let answer = request.header("authorization", format!("Bot {TOKEN}")).send().await.unwrap();
    assert_eq!(answer.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_has_events_and_rest_through_a_failover_over_tls_and_ipv6() {
    // Many containers have no IPv6.
    let addr = if TcpListener::bind("[::1]:0").is_ok() { "[::1]:0" } else { "127.0.0.1:0" };
    let options = Options { addr: addr.parse().unwrap(), ..quiet_discord() };
    let shards = options.recommended_shards;
    let (discord, certificate) = with_tls(None, options).await;
    let mut nodes = Nodes::launch_on(discord, shards, 3, &[], &[trusting(&certificate)]);
    nodes.are_whole().await;
    until("the last node has shards", async || nodes.has_shards(2).await).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    serves(&nodes, &process).await;

    nodes.kill(2);

    serves(&nodes, &process).await;
    assert!(nodes.discord.truth().resumes_accepted > 0);
    assert_eq!(nodes.identifies_spent(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_and_rest_reach_a_name_that_only_the_proxy_knows() {
    let (discord, certificate) = with_tls(Some("discord.invalid"), quiet_discord()).await;
    let proxy = proxy_to(discord.addr()).await;
    let variables = [trusting(&certificate), ("HTTPS_PROXY", &proxy)];
    let nodes =
        Nodes::launch_on(discord, quiet_discord().recommended_shards, 1, &[PATIENT], &variables);
    nodes.are_whole().await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;

    nodes.discord.inject(Fault::Reset { when: When::Now }).unwrap();

    until("all have resumed", async || nodes.discord.truth().resumes_accepted >= 6).await;
    serves(&nodes, &process).await;
    assert_eq!(nodes.identifies_spent(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_the_shards_and_the_doctor_say_why_there_is_no_connection() {
    let (untrusted, _) = with_tls(None, quiet_discord()).await;
    for (url, cause) in [
        (untrusted.gateway_url(), "its certificate has an unknown issuer"),
        (format!("ws://{}", free_address()), "the connection was refused"),
    ] {
        let discord = Simulator::start(quiet_discord()).await.unwrap();
        discord.inject(Fault::GatewayBot { answer: GatewayBot::Url(url) }).unwrap();

        let nodes =
            Nodes::launch_on(discord, quiet_discord().recommended_shards, 1, &[PATIENT], &[]);

        until("the log has it", async || nodes.log(0).contains(cause)).await;
        until("a row has it", async || said(&nodes.apolo(0, &["shards"])).contains(cause)).await;
        Report::of(&nodes.discord, &[], &[]).await.finds("gateway", "failure", cause);
    }
    assert_eq!(untrusted.truth().connections_opened, 0);
}

#[tokio::test]
async fn the_doctor_names_the_proxy_and_its_refusals_but_not_its_password() {
    let (discord, certificate) = with_tls(Some("localhost"), quiet_discord()).await;
    let proxy = proxy_to(discord.addr()).await;
    let wrong = proxy.replace("bot", "other");
    let dead = format!("http://{}", free_address());

    for (proxy, except, [check, verdict, detail]) in [
        (&proxy, "", ["gateway", "ok", "through the proxy 127.0.0.1"]),
        (&wrong, "", ["token", "failure", "proxy 127.0.0.1: tunnel error: proxy authorization"]),
        (&dead, "", ["token", "failure", "proxy 127.0.0.1: the connection was refused"]),
        (&dead, "localhost", ["gateway", "ok", "HELLO from localhost"]),
    ] {
        let variables = [trusting(&certificate), ("HTTPS_PROXY", proxy), ("NO_PROXY", except)];
        let report = Report::of(&discord, &[], &variables).await;

        report.finds(check, verdict, detail);
        assert!(!said(&report.0).contains("hunter2"));
    }
    assert!(discord.truth().identifies.is_empty());
}

#[tokio::test]
async fn the_doctor_names_the_host_of_the_proxy_that_was_taken() {
    let (discord, certificate) = with_tls(Some("localhost"), quiet_discord()).await;
    let port = free_address().port();
    let socks = format!("socks5://localhost:{port}");
    let dead = format!("http://127.0.0.1:{port}");

    for (https, all, detail) in [
        ("", &*socks, "proxy localhost: unsupported scheme socks5"),
        (&*socks, "", "proxy localhost: unsupported scheme socks5"),
        ("", &*dead, "proxy 127.0.0.1: the connection was refused"),
        (&*dead, &*socks, "proxy 127.0.0.1: the connection was refused"),
    ] {
        let variables =
            [trusting(&certificate), ("HTTPS_PROXY", https), ("ALL_PROXY", all), ("NO_PROXY", "")];

        Report::of(&discord, &[], &variables).await.finds("token", "failure", detail);
    }
}

#[tokio::test]
async fn the_doctor_names_a_file_of_roots_that_is_missing() {
    let (discord, certificate) = with_tls(None, quiet_discord()).await;
    std::fs::remove_file(&certificate).unwrap();

    let report = Report::of(&discord, &[], &[trusting(&certificate)]).await;

    report.finds("roots", "warning", certificate.to_str().unwrap());
    report.finds("token", "failure", "unknown issuer");
}

#[tokio::test]
async fn the_doctor_fails_unless_hello_comes() {
    for (fault, detail) in [
        (Fault::Handshake { status: 503 }, "503"),
        (Fault::Close { code: Some(4000), when: When::Hello }, "closed with 4000"),
        (Fault::MalformedHello, "no HELLO"),
    ] {
        let discord = Simulator::start(quiet_discord()).await.unwrap();
        discord.inject(fault).unwrap();

        Report::of(&discord, &[], &[]).await.finds("gateway", "failure", detail);
    }
}
