//! What the owner sees of the bot's copies: `apolo logs` and `apolo events`.

use std::{
    fs::{self, File},
    os::unix::fs::PermissionsExt as _,
};

use harness::{
    NodeProcess,
    discord::quiet_discord,
    machines::{Library, Machines, Trouble},
    nodes::{Nodes, PATIENT, TOKEN},
    said, until,
};

/// Its first process prints the token in one write and in two, and crashes. The second one floods.
const BOT: &str = r#"PATH=/usr/bin:/bin; cd "$APOLO_DATA_DIR"
    if [ -e crashed ]; then seq 5000; until [ -e go ]; do sleep 0.1; done; echo later; exec sleep 90; fi
    echo "whole $DISCORD_TOKEN"
    printf 'token %s' "${DISCORD_TOKEN%.*}"; sleep 0.1; echo ".${DISCORD_TOKEN##*.}"
    touch crashed; printf 'last words' >&2; exit 3"#;

#[tokio::test(flavor = "multi_thread")]
async fn any_node_shows_the_output_before_a_crash_and_follows_the_next_process() {
    let settings = [PATIENT, "--bot-moves=always", "--intents=GUILDS", "--", "/bin/sh", "-c", BOT];
    let nodes = Nodes::launch(quiet_discord(), 3, &settings).await;
    let prints = |nth, words: &[&str]| said(&nodes.apolo(nth, words));
    let have_all =
        || (0..3).all(|nth| nodes.apolo(nth, &["logs", "-n1"]).stdout.ends_with(b"] 5000\n"));
    until("the flood", async || have_all()).await;
    let host = (0..3).find(|nth| nodes.log(*nth).contains("last words")).unwrap();
    let other = (host + 1) % 3;
    let followed = nodes.file(0, "followed");
    let tail = prints(other, &["logs", "--tail", "50"]);
    let advised: Vec<_> = tail.split('`').nth(1).expect("a command").split(' ').skip(1).collect();
    assert!(!tail.contains("last words") && prints(other, &advised).ends_with("] last words"));

    let mut follow = nodes.command(other);
    let _follow =
        NodeProcess::start(follow.args(["logs", "-f"]).stdout(File::create(&followed).unwrap()));
    let shown = || fs::read_to_string(&followed).unwrap();
    until("the past lines", async || shown().ends_with("] 5000\n")).await;
    fs::write(nodes.data_dirs[host].join("go"), "").unwrap();
    until("a new line", async || shown().ends_with("] later\n")).await;

    let shown = shown();
    let texts: Vec<_> = shown.lines().map(|line| line.split_once("] ").unwrap().1).collect();
    assert_eq!(
        (&texts[..4], texts.len()),
        (&["whole <redacted>", "token <redacted>", "last words", "4001"][..], 1_004)
    );
    // The node's own lines may come between two writes.
    assert!(nodes.log(host).contains(&format!("whole {TOKEN}\n")));
    let mut remote = nodes.command(other);
    remote.args(["logs", "--endpoint", &format!("http://{}", nodes.addresses[other].http)]);
    assert!(said(&remote.output().unwrap()).contains("last words"));
    assert!(
        said(&remote.env_remove("APOLO_API_TOKEN").output().unwrap()).contains("APOLO_API_TOKEN")
    );
    until("the crash", async || prints(host, &["events"]).contains("has ended (exit status: 3)"))
        .await;
    assert!(nodes.get(host, "api/v1/events").await.unwrap().contains("copyCrashed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_exit_with_status_0_nor_a_start_after_a_stop_is_a_crash() {
    let bot = r#"PATH=/usr/bin:/bin; cd "$APOLO_DATA_DIR"; echo >>starts
        case $(wc -l <starts) in 1) until [ -e go ]; do sleep 0.1; done; exit 1;; 2) sleep 1; exit 0;; *) exec sleep 90;; esac"#;
    let settings = [PATIENT, "--intents=GUILDS", "--restart=always", "--", "/bin/sh", "-c", bot];
    let nodes = Nodes::launch(quiet_discord(), 1, &settings).await;
    let starts = || fs::read(nodes.data_dirs[0].join("starts")).map_or(0, |lines| lines.len());
    let events = || said(&nodes.apolo(0, &["events"]));
    until("the copy", async || events().contains("copyStarted")).await;
    fs::write(nodes.data_dirs[0].join("go"), "").unwrap();
    let exit = "copyStopped the bot on node-1 has ended by itself (exit status: 0)";
    until("the exit", async || starts() == 3 && events().contains(exit)).await;

    for command in ["stop", "start", "stop"] {
        assert!(nodes.apolo(0, &[command]).status.success());
    }

    assert_eq!(events().matches("copyCrashed").count(), 1, "{}", events());
    assert_eq!(events().matches("(exit status: 0)").count(), 1, "{}", events());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_error_and_the_events_outlast_failing_starts_a_kill_and_a_stop() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    let run = "apolo run -- node answers.mjs";
    let folder = machines.folder(0);
    let saved = |name| folder.join("apolo-data/history").join(name);
    let has = |name, text| fs::read_to_string(saved(name)).is_ok_and(|log| log.contains(text));
    machines.start(0, run);
    machines.places(0).await;
    fs::write(folder.join("broken"), "0").unwrap();
    machines.suffer(&[(0, Trouble::BotCrashes)]).await;
    until("five more crashes", async || machines.copies(0).await.unwrap().rows[0].restarts > 5)
        .await;
    assert!(has("output.json", "is broken") && has("events.json", "SIGKILL"));

    machines.nodes.kill(0);
    machines.start(0, run);
    until("the node", async || machines.copies(0).await.is_some()).await;
    machines.stop(0, "TERM").await;
    machines.start(0, run);

    until("the node", async || machines.copies(0).await.is_some()).await;
    assert!(machines.succeed(0, "apolo logs").contains("] ready "));
    assert_eq!(machines.succeed(0, "apolo events").matches("SIGKILL").count(), 1);
    assert_eq!(fs::metadata(saved("output.json")).unwrap().permissions().mode() & 0o777, 0o600);

    machines.stop(0, "TERM").await;
    fs::write(saved("output.json"), "{").unwrap();
    fs::create_dir(saved("output.json.new")).unwrap();
    machines.start(0, run);

    until("the note", async || said(&machines.run(0, "apolo status")).contains("can't save its"))
        .await;
    assert!(machines.nodes.log(0).contains("history/output.json is lost"));
    assert!(machines.succeed(0, "apolo events").contains("SIGKILL"));
}
