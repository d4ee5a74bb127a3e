//! What the owner's webhook and an outside monitor learn.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU16, Ordering},
    },
    thread,
};

use apolo::simulator::world::EventKind;
use harness::{
    discord::{happen, quiet_discord},
    nodes::{Nodes, TOKEN},
};
use serde_json::Value;

use super::*;

/// It prints secrets and a mention, and crashes.
const CRASHES: &str = r#"echo "sends to $APOLO_NOTIFY_URL"
    echo "Error: @everyone $DISCORD_TOKEN \`\`\` postgres://me:s3cret@db/x"; exit 1"#;

/// A stand-in for a webhook, which answers each request with its `status`.
#[derive(Default)]
struct Webhook {
    status: AtomicU16,
    /// The type and the body of its answers.
    content: Mutex<(&'static str, &'static str)>,
    bodies: Mutex<Vec<Value>>,
}

impl Webhook {
    /// Listens at this address of the test, and returns its URL.
    fn start(host: &str) -> (Arc<Self>, String) {
        let listener = TcpListener::bind((host, 0)).expect("a port");
        let url = format!("http://{}/hook/s3cret", listener.local_addr().expect("an address"));
        let webhook = Arc::new(Self { status: 200.into(), ..Self::default() });
        let served = Arc::clone(&webhook);
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| served.answer(BufReader::new(stream)))
        });
        (webhook, url)
    }

    fn answer(&self, mut stream: BufReader<std::net::TcpStream>) {
        let lines = stream.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        assert_eq!(head[0], "POST /hook/s3cret?wait=true HTTP/1.1");
        assert!(!head.concat().contains("authorization"));
        let length =
            head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let body = serde_json::from_reader(stream.by_ref().take(length.expect("a length")));
        let status = self.status.load(Ordering::SeqCst);
        self.bodies.lock().expect("no panic").push(body.expect("JSON"));
        let (kind, content) = *self.content.lock().expect("no panic");
        let head = format!("content-type: {kind}\r\ncontent-length: {}", content.len());
        let rest = "retry-after: 1\r\nconnection: close";
        let _ =
            write!(stream.get_mut(), "HTTP/1.1 {status} X\r\n{head}\r\n{rest}\r\n\r\n{content}");
    }

    fn bodies(&self) -> Vec<Value> {
        self.bodies.lock().expect("no panic").clone()
    }

    /// Waits for the request with this index, and returns its text.
    async fn text(&self, nth: usize) -> String {
        until("a message", async || self.bodies().len() > nth).await;
        self.bodies()[nth]["content"].as_str().expect("a text").to_owned()
    }
}

async fn fails_check(nodes: &Nodes, nth: usize) -> bool {
    http::get(nodes.addresses[nth].http, "/ready?for=bot").await.is_some_and(|(is_ok, _)| !is_ok)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_is_told_without_secrets_until_the_webhook_is_deleted() {
    let (webhook, url) = Webhook::start("127.0.0.1");
    let settings =
        [PATIENT, "--intents=GUILDS", "--notify-after=5s", "--", "/bin/sh", "-c", CRASHES];
    let mut nodes = Nodes::launch(quiet_discord(), 1, &settings).await;
    nodes.kill(0);
    let send_test = |nodes: &Nodes| nodes.command(0).args(["doctor", "--notify"]).output().unwrap();
    assert!(said(&send_test(&nodes)).contains("APOLO_NOTIFY_URL is not set"));
    nodes.set("APOLO_NOTIFY_URL", &url);
    assert!(send_test(&nodes).status.success());
    assert!(webhook.text(0).await.contains("this is a test"));
    webhook.status.store(429, Ordering::SeqCst);

    nodes.run(0);

    let told = webhook.text(1).await;
    assert!(
        told.contains("\n```\nError: @everyone <redacted> ''' postgres://db\n```\nSeen from"),
        "{told}"
    );
    assert_eq!(webhook.bodies()[1]["allowed_mentions"]["parse"], serde_json::json!([]));
    assert_eq!(webhook.text(2).await, told, "it is repeated");
    webhook.status.store(404, Ordering::SeqCst);
    let status = || said(&nodes.apolo(0, &["status"]));
    until("the note", async || status().contains("fails: it answers 404 Not Found")).await;
    let test = send_test(&nodes);
    assert_eq!(test.status.code(), Some(1));
    let show = |command| said(&nodes.command(0).arg(command).output().unwrap());
    let shown = ["logs", "config", "events"].map(show).concat();
    let log = nodes.log(0);
    let own_lines: String = log.lines().filter(|line| !line.contains("sends to ")).collect();
    for output in [shown, status(), said(&test), own_lines, told.clone()] {
        assert!(!output.contains("/hook/"), "{output}");
    }
    assert!(!told.contains(TOKEN));
    until("the check fails", async || fails_check(&nodes, 0).await).await;
    let check = nodes.apolo(0, &["status", "--check", "--json"]);
    assert_eq!(check.status.code(), Some(1));
    assert_eq!(serde_json::from_slice::<Value>(&check.stdout).unwrap()["verdict"], "critical");
}

#[test]
fn the_doctor_explains_a_refusal_and_warns_of_a_web_page_and_of_a_wrong_mention() {
    let (webhook, url) = Webhook::start("127.0.0.1");
    let folder = tempfile::tempdir().unwrap();
    let doctor = |status, content, mention| {
        webhook.status.store(status, Ordering::SeqCst);
        *webhook.content.lock().unwrap() = content;
        let mut doctor = harness::apolo();
        doctor.args(["doctor", "--notify"]).current_dir(folder.path());
        doctor.envs([("APOLO_NOTIFY_URL", &*url), ("APOLO_NOTIFY_MENTION", mention)]);
        let output = doctor.output().unwrap();
        (output.status.success(), said(&output))
    };
    let forum =
        r#"{"message":"Webhooks posted to forum channels must have a thread_name or thread_id"}"#;

    let (is_ok, text) = doctor(400, ("application/json", forum), "");
    assert!(
        !is_ok && text.contains("posted to forum channels") && !text.contains("network"),
        "{text}"
    );
    let (is_ok, text) = doctor(200, ("text/html", "<html>"), "");
    assert!(is_ok && text.contains("warn notify a web page has answered"), "{text}");
    let (is_ok, text) = doctor(200, ("application/json", "{}"), "@me");
    assert!(is_ok && text.contains("warn mention") && text.contains("ok notify"), "{text}");

    assert_eq!(webhook.bodies().len(), 3);
    assert_eq!(webhook.bodies()[2]["allowed_mentions"], serde_json::json!({ "parse": [] }));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the message about a crash"]
async fn one_fatal_message_is_told_with_its_error_and_guild_and_the_bot_stays_on_its_machine() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    let (webhook, url) = Webhook::start("10.0.0.254");
    for folder in (0..3).map(|nth| machines.folder(nth)) {
        let text = fs::read_to_string(folder.join(".env")).unwrap();
        let settings = format!("APOLO_NOTIFY_URL={url}\nAPOLO_NOTIFY_MENTION=role:34");
        fs::write(folder.join(".env"), format!("{text}\n{settings}\n")).unwrap();
        fs::write(folder.join("trips"), "").unwrap();
    }
    machines.form(PATIENT).await;
    let places = machines.places(0).await;
    let guild = machines.nodes.guilds()[0];

    happen(&machines.nodes.discord, guild, EventKind::MessageCreate);

    let told = webhook.text(0).await;
    let expected = format!(
        "the bot has crashed 3 times, and was started again. See `apolo logs`.\n```\nTypeError: this message is \
         fatal\n```\napolo has dropped the event on which the bot kept crashing: MESSAGE_CREATE in guild {guild}.\n\
         Seen from node-1."
    );
    assert!(told.starts_with("<@&34> ") && told.ends_with(&expected), "{told}");
    assert_eq!(webhook.bodies()[0]["allowed_mentions"]["roles"], serde_json::json!(["34"]));
    assert_eq!(machines.places(0).await, places);
    assert!(!machines.succeed(0, "apolo status").contains("has failed"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the ends of two incidents"]
async fn routine_work_sends_nothing_and_a_crash_loop_or_a_lost_machine_one_message() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    let (webhook, url) = Webhook::start("10.0.0.254");
    for path in (0..3).map(|nth| machines.folder(nth).join(".env")) {
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, format!("{text}\nAPOLO_NOTIFY_URL={url}\n")).unwrap();
    }
    machines.form(&format!("{PATIENT} --notify-after 30s")).await;
    let monitored = machines.nodes.addresses[2].http;
    let monitor = tokio::spawn(async move {
        loop {
            match http::get(monitored, "/ready?for=bot").await {
                Some((false, why)) => return why,
                _ => tokio::time::sleep(WRITE_EVERY).await,
            }
        }
    });

    machines.succeed(1, "apolo deploy");
    for nth in 0..2 {
        machines.stop(nth, "TERM").await;
        machines.nodes.run(nth);
        machines.are_whole().await;
    }
    machines.succeed(0, "apolo stop");
    machines.succeed(0, "apolo status --check");
    machines.succeed(0, "apolo start");
    machines.are_whole().await;
    assert!(!monitor.is_finished(), "{:?}", monitor.await);

    let broken = |nth| machines.folder(nth).join("broken");
    let broken = [0, 1, 2].map(broken);
    broken.iter().for_each(|path| fs::write(path, "0").unwrap());
    machines.suffer(&[(0, Trouble::BotCrashes)]).await;
    let told = webhook.text(0).await;
    assert!(told.contains(": critical: the bot crashes at each start, on node-"), "{told}");
    assert!(told.ends_with("```\nError: this version is broken\n```\nSeen from node-1."), "{told}");
    for nth in 0..3 {
        assert!(fails_check(&machines.nodes, nth).await);
    }
    broken.iter().for_each(|path| fs::remove_file(path).unwrap());
    machines.succeed(0, "apolo deploy");
    assert!(webhook.text(1).await.contains("the trouble is over"), "{:?}", webhook.bodies());
    assert_eq!(webhook.bodies()[1]["flags"], 4_096);

    machines.suffer(&[(0, Trouble::PowerOff(0))]).await;
    let told = webhook.text(2).await;
    assert!(
        told.contains("warning: node-1 is lost") && told.ends_with("Seen from node-2."),
        "{told}"
    );
    let check = http::get(monitored, "/ready?for=bot").await;
    assert!(matches!(check, Some((true, _))), "{check:?} after {told}");
    assert_eq!(webhook.bodies().len(), 3);
}
