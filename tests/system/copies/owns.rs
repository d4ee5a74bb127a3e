//! Bots that serve a port, differ between machines, start slowly or have a launcher.

use std::net::SocketAddr;

use tokio::time::Instant;

use super::*;

const PORT: u16 = 8080;

/// Serves its process id. It only logs that its port is in use. The process with the
/// port answers slowly, so that it is always in the middle of a handler.
const JS_WEBSITE: &str = r#"
const website = (await import("node:http")).createServer((_, answer) => answer.end(String(process.pid)));
const post = client.rest.post.bind(client.rest);
website.on("listening", () => (client.rest.post = (...request) => sleep(800).then(() => post(...request))));
website.on("error", (error) => console.log(`website: ${error.code}`)).listen(8080);
"#;

/// Serves its process id, and crashes if its port is in use.
const PY_WEBSITE: &str = r"
import http.server, os, threading
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(os.getpid()).encode())
threading.Thread(target=http.server.HTTPServer(('', 8080), Page).serve_forever, daemon=True).start()
";

/// Changes a file in the bot's folder.
fn edit(machines: &Machines, nth: usize, file: &str, change: impl Fn(String) -> String) {
    let path = machines.folder(nth).join(file);
    fs::write(&path, change(fs::read_to_string(&path).unwrap_or_default())).expect("a file");
}

/// A cluster whose bot also runs this code.
async fn cluster_with(library: Library, code: &str, flags: &str) -> Option<Machines> {
    let mut machines = Machines::allowing_all(library).await?;
    for nth in 0..3 {
        match library {
            Library::DiscordPy => {
                edit(&machines, nth, "answers.py", |source| format!("{code}{source}"))
            }
            _ => edit(&machines, nth, "answers.mjs", |source| source + code),
        }
    }
    machines.form(&format!("{PATIENT} {flags}")).await;
    machines.keep_writing(WRITE_EVERY);
    Some(machines)
}

/// Waits until the status at a machine has this text, and returns all of it.
async fn warns(machines: &Machines, nth: usize, text: &str) -> String {
    let has = |copies: apolo::api::CopiesView| {
        copies.warnings.iter().any(|warning| warning.contains(text))
    };
    until(text, async || machines.copies(nth).await.is_some_and(has)).await;
    machines.succeed(nth, "apolo status")
}

/// Waits until the website on a machine is served by its only bot, which is not the first one.
async fn new_process_has_the_website(machines: &Machines, nth: usize) {
    let address = SocketAddr::new(machines.nodes.gateway(nth).ip(), PORT);
    until("the new website", async || {
        let Some((_, process)) = http::get(address, "/").await else { return false };
        machines.reported(nth, "ready ").first() != Some(&process)
            && machines.bots(nth) == [process]
    })
    .await;
}

async fn is_ready(machines: &Machines, nth: usize, path: &str) -> bool {
    http::get(machines.nodes.addresses[nth].http, path).await.expect("it answers").0
}

#[tokio::test(flavor = "multi_thread")]
async fn other_code_is_named_and_the_website_follows_a_deploy_that_stops_first() {
    let flags = "--web-forward 7480:8080 --deploy stop-first";
    let Some(machines) = cluster_with(Library::DiscordJs, JS_WEBSITE, flags).await else { return };
    let at = machines.places(0).await[0];
    let edited = (at + 1) % 3;
    let other = (at + 2) % 3;

    let status = machines.succeed(other, "apolo status");
    assert!(!status.contains("code differs"), "{status}");
    edit(&machines, edited, "answers.mjs", |source| source + "// new\n");
    let deploy = machines.succeed(other, "apolo deploy");

    let version = format!("{} (files: ", name(edited));
    assert!(deploy.contains("code differs") && deploy.contains(&version), "{deploy}");
    assert!(deploy.contains("stop-first"), "{deploy}");
    assert_eq!(machines.reported(at, "website: "), [""; 0]);
    new_process_has_the_website(&machines, at).await;
    for nth in 0..3 {
        assert!(is_ready(&machines, nth, "/ready").await);
        assert_eq!(is_ready(&machines, nth, "/ready?for=copy").await, nth == at);
        let forwarded = SocketAddr::new(machines.nodes.gateway(nth).ip(), 7480);
        until("every node leads to the website", async || {
            http::get(forwarded, "/").await.is_some_and(|(_, body)| machines.bots(at) == [body])
        })
        .await;
    }
    machines.assert_nothing_lost().await;

    machines.succeed(other, "apolo stop");
    let forwarded = SocketAddr::new(machines.nodes.gateway(other).ip(), 7480);
    assert_eq!(http::get(forwarded, "/").await, None);
    until("the visitor is counted and logged", async || {
        machines.nodes.metric("apolo_web_forward_failures_total").await > 0.0
            && machines.nodes.log(other).contains("could not pass a visitor on")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_taken_port_fails_a_deploy_that_starts_first_and_the_old_process_stays() {
    let flags = "--deploy start-first";
    let Some(machines) = cluster_with(Library::DiscordPy, PY_WEBSITE, flags).await else { return };
    let at = machines.places(0).await[0];
    until("the bot is ready", async || machines.bots(at).len() == 1).await;
    let old = machines.bots(at);

    let deploy = machines.run(0, "apolo deploy");

    assert_eq!((deploy.status.code(), machines.bots(at)), (Some(1), old), "{}", said(&deploy));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_port_of_another_program_fails_a_deploy_and_the_old_process_stays() {
    let Some(machines) = cluster_with(Library::DiscordJs, JS_WEBSITE, "").await else { return };
    let at = machines.places(0).await[0];
    until("the bot is ready", async || machines.bots(at).len() == 1).await;
    let old = machines.bots(at);
    let listen = format!(
        "(await import('node:net')).createServer().listen({});",
        machines.nodes.gateway(at).port()
    );
    edit(&machines, at, "answers.mjs", |source| {
        source.replace("listen(8080);", &format!("ref(); {listen}"))
    });

    let deploy = machines.run(0, "apolo deploy");

    assert!(machines.nodes.log(at).contains("EADDRINUSE"));
    assert_eq!((deploy.status.code(), machines.bots(at)), (Some(1), old), "{}", said(&deploy));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_stopping_node_serves_until_a_slow_successor_is_ready_or_a_second_signal_comes() {
    let Some(mut machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let first = machines.places(0).await[0];
    (0..3).for_each(|nth| edit(&machines, nth, "slow", |_| "24".to_owned()));

    machines.nodes.signal(first, "TERM");

    until("the handoff", async || !machines.nodes.has_shards(first).await).await;
    machines.answers().await;
    assert_eq!(machines.bots(first).len(), 1);
    assert!(machines.nodes.ended(first).await.success());
    let second = machines.places((first + 1) % 3).await[0];
    assert!(!machines.nodes.log(first).contains("not moved to another node in time"));
    assert_eq!(machines.bots(second).len(), 1);

    machines.nodes.run(first);
    machines.are_whole().await;
    machines.nodes.signal(second, "TERM");
    until("the wait", async || machines.nodes.log(second).contains("a second signal ends")).await;
    // Signals in quick succession count as one.
    let began = Instant::now();
    until("a second has passed", async || began.elapsed().as_secs() >= 1).await;
    machines.stop(second, "TERM").await;

    assert!((0..3).all(|nth| machines.bots(nth).is_empty()), "the successor was waited for");
    machines.assert_nothing_lost().await;
}

/// Runs the bot behind a launcher with this code, and expects the warning. Plain `npm start` must cause none.
async fn a_launcher_is_named(library: Library, file: &str, launcher: &str) {
    const NODE: &str = "apolo run --bot-shards 2 -- npm start";
    let Some(mut machines) = Machines::allowing_all(library).await else { return };
    machines.start(0, NODE);
    machines.places(0).await;
    // The scan at a deploy's start sees processes that have connected.
    assert!(!machines.succeed(0, "apolo deploy").contains("launcher"));
    edit(&machines, 0, file, |_| launcher.to_owned());
    let program = match file.rsplit_once('.') {
        Some((_, "py")) => ".venv/bin/python",
        Some((_, "sh")) => "sh",
        _ => "node",
    };
    edit(&machines, 0, "package.json", |manifest| {
        manifest.replace(library.command(), &format!("{program} {file}"))
    });

    if program == "sh" {
        // Its two processes displace each other, which can fail a deploy.
        machines.stop(0, "TERM").await;
        machines.start(0, NODE);
    } else {
        machines.nodes.signal(0, "HUP");
    }

    let status = warns(&machines, 0, "launcher").await;
    assert!(status.contains("--bot-shards") && status.contains("broadcastEval"), "{status}");
    assert!(machines.nodes.log(0).contains("broadcastEval"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_sharding_manager_under_bot_shards_is_named() {
    a_launcher_is_named(Library::DiscordJs, "start.mjs", "import './manager.mjs';").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_launcher_in_javascript_under_bot_shards_is_named() {
    let launcher =
        "require('node:child_process').spawn('node', ['answers.mjs'], { stdio: 'inherit' });";
    a_launcher_is_named(Library::DiscordJs, "start.cjs", launcher).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_launcher_in_python_under_bot_shards_is_named() {
    let launcher = "import multiprocessing\nmultiprocessing.Process(target=__import__, args=['answers']).start()";
    a_launcher_is_named(Library::DiscordPy, "start.py", launcher).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_launcher_in_a_shell_under_bot_shards_is_named() {
    a_launcher_is_named(Library::DiscordJs, "start.sh", "node answers.mjs & node answers.mjs")
        .await;
}
