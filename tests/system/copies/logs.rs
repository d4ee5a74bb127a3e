//! What the owner sees of the bot's copies: `apolo logs` and `apolo events`.

use std::fs::{self, File};

use harness::{
    NodeProcess,
    discord::quiet_discord,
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
    let settings = [PATIENT, "--intents=GUILDS", "--", "/bin/sh", "-c", BOT];
    let nodes = Nodes::launch(quiet_discord(), 3, &settings).await;
    let prints = |nth, words: &[&str]| said(&nodes.apolo(nth, words));
    let have_all =
        || (0..3).all(|nth| prints(nth, &["logs", "-n1"]).trim_end().ends_with("] 5000"));
    until("the flood", async || have_all()).await;
    let host = (0..3).find(|nth| nodes.log(*nth).contains("last words")).unwrap();
    let (other, followed) = ((host + 1) % 3, nodes.file(0, "followed"));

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
    assert!(!nodes.get(host, "api/v1/events?bot=true").await.unwrap().contains("copyCrashed"));
}
