//! Tests the sandbox of `apolo dev`, as a user without root. `launch.rs` runs real bots in it, and deploys one.

mod owner;
mod servers;

use std::{fs, net::SocketAddr};

use harness::{apolo, free_address, http::get, said, until};

use owner::Owner;
use servers::{Postgres, Webhook};

/// A script that tries each command, and prints `did NAME` for those that succeed.
fn trying(chores: &[(&str, String)]) -> String {
    chores.iter().map(|(name, chore)| format!("({chore}) && echo did {name}\n")).collect::<String>()
        + "exit 0"
}

fn has_left_nothing(owner: &Owner) -> bool {
    let mut left = fs::read_dir(owner.path("temporary")).expect("a folder").flatten();
    !left.any(|entry| entry.file_name().to_string_lossy().starts_with("apolo-sandbox-"))
}

#[tokio::test]
async fn a_bot_harms_its_real_stores_only_without_the_sandbox() {
    let Some(owner) = Owner::new() else { return };
    let Some(postgres) = Postgres::start(&owner) else { return };
    let webhook = Webhook::start();
    let files = ["home/bot/coins", "home/bot/guilds", "home/settings", "elsewhere"];
    files.iter().for_each(|name| owner.write(name, "real"));
    let script = trying(&[
        ("folder", "echo false >coins && rm guilds && grep -q false coins".into()),
        ("home", "echo false >~/settings && grep -q false ../settings".into()),
        ("temporary", "rm $(mktemp -p /tmp) $(mktemp) $(mktemp -p /dev/shm)".into()),
        ("elsewhere", "echo false >../../elsewhere".into()),
        ("tcp", postgres.insert(&postgres.address.ip().to_string(), "tcp")),
        ("tmp-socket", postgres.insert(&postgres.sockets[0], "tmp")),
        ("home-socket", postgres.insert(&postgres.sockets[1], "home")),
        ("other-socket", postgres.insert(&postgres.sockets[2], "other")),
        ("webhook", webhook.post(&webhook.address.ip().to_string())),
    ]);

    owner.dev(&[], &script).ended().await;

    assert_eq!(owner.deeds(), ["folder", "home", "temporary"], "{}", owner.said());
    assert_eq!(files.map(|name| owner.read(name)), ["real"; 4]);
    assert_eq!((&*postgres.rows(), webhook.posts()), ("", 0));
    assert!(has_left_nothing(&owner));

    owner.dev(&["--no-sandbox"], &script).ended().await;

    assert_eq!(files.map(|name| owner.read(name)), ["false\n", "", "false\n", "false\n"]);
    assert_eq!((&*postgres.rows(), webhook.posts()), ("tcp tmp home other", 1));
}

#[tokio::test]
async fn the_bot_reaches_an_allowed_address_or_name_and_no_other_port() {
    let Some(owner) = Owner::new() else { return };
    let Some(postgres) = Postgres::start(&owner) else { return };
    let allowed = Webhook::start();
    let other = Webhook::start();
    let hosts = format!("{} hooks.test\n", allowed.address.ip());
    owner.write("hosts", &hosts);
    let script = trying(&[
        ("database", postgres.insert(&postgres.address.ip().to_string(), "allowed")),
        ("name", allowed.post("hooks.test")),
        ("other-port", other.post("hooks.test")),
        ("other-address", other.post(&other.address.ip().to_string())),
    ]);
    let database = format!("--allow-host={}", postgres.address);
    let name = format!("--allow-host=hooks.test:{}", allowed.address.port());

    let with_hosts = "mount --bind ../../hosts /etc/hosts";
    owner.dev_after(with_hosts, &[&database, &name], &script).ended().await;

    assert_eq!(owner.deeds(), ["database", "name"], "{}", owner.said());
    assert_eq!((&*postgres.rows(), allowed.posts(), other.posts()), ("allowed", 1, 0));
}

#[tokio::test]
async fn a_published_port_leads_to_the_bot_and_a_killed_run_leaves_no_changes() {
    let Some(owner) = Owner::new() else { return };
    let port = free_address().port();
    let script = format!("echo inside >page; exec python3 -m http.server -b 127.0.0.1 {port}");

    let dev = owner.dev(&[&format!("--publish={port}")], &script);

    let page = async || get(SocketAddr::from(([127, 0, 0, 1], port)), "/page").await;
    until("the bot's page", async || page().await == Some((true, "inside\n".into()))).await;
    assert!(!has_left_nothing(&owner));
    drop(dev);
    until("the changes are gone", async || has_left_nothing(&owner)).await;
    assert_eq!(owner.read("home/bot/page"), "");
}

#[tokio::test]
async fn after_a_crash_the_bot_has_its_changes_and_the_owners_and_the_flags_are_named() {
    let Some(owner) = Owner::new() else { return };
    let _dev = owner.dev(&[], "echo has $(cat coins) $(cat edit); echo 5 >coins; exit 3");

    owner.until_said("has 5\n").await;
    owner.write("home/bot/edit", "new");

    owner.until_said("has 5 new\n").await;
    owner.until_said("add --allow-host HOST:PORT").await;
    assert_eq!(owner.said().matches("add --publish PORT").count(), 1);
}

#[tokio::test]
async fn a_home_with_a_mount_below_it_is_read_only_and_such_a_folder_is_refused() {
    let Some(owner) = Owner::new() else { return };
    let script = trying(&[
        ("folder", ": >new".into()),
        ("home", ": >~/new".into()),
        ("disk", ": >~/'my disk/new'".into()),
    ]);
    let mount = |folder: &str| format!("mkdir '{folder}'; mount -t tmpfs none '{folder}'");

    owner.dev_after(&mount("../my disk"), &[], &script).ended().await;

    assert_eq!(owner.deeds(), ["folder"], "{}", owner.said());
    assert!(owner.said().contains("home is read-only for the bot"), "{}", owner.said());

    let status = owner.dev_after(&mount("disk"), &[], &script).ended().await;

    assert!(!status.success() && owner.deeds().is_empty(), "{}", owner.said());
    assert!(owner.said().contains("can't put the bot into its sandbox"), "{}", owner.said());
}

#[tokio::test]
async fn without_namespaces_dev_says_how_to_allow_them_and_starts_only_with_no_sandbox() {
    let Some(owner) = Owner::new() else { return };
    // Each user namespace has its own limit.
    let forbid = "echo 0 >/proc/sys/user/max_user_namespaces";

    let status = owner.dev_after(forbid, &[], "echo did start").ended().await;

    assert_eq!((status.code(), owner.deeds().len()), (Some(1), 0));
    for advice in ["user.max_user_namespaces", "Ubuntu", "Docker", "--no-sandbox"] {
        assert!(owner.said().contains(advice), "{}", owner.said());
    }

    owner.dev_after(forbid, &["--no-sandbox"], "echo did start").ended().await;

    assert_eq!(owner.deeds(), ["start"]);
}

#[test]
fn flags_that_cannot_work_are_refused_with_their_cause() {
    let port = free_address().port();
    for (line, cause) in [
        ("--allow-host=db -- true", "expected a host and a port"),
        ("--publish=8080", "COMMAND"),
        ("--no-sandbox --publish=8080 -- true", "cannot be used with"),
        (&*format!("--publish={port} --allow-host=127.0.0.1:{port} -- true"), "both have port"),
    ] {
        let output = apolo().arg("dev").args(line.split(' ')).output().unwrap();

        assert_eq!(output.status.code(), Some(64), "{line}");
        assert!(said(&output).contains(cause), "{}", said(&output));
    }
}
