//! Tests volumes with mode 0777, as kind, k3s and minikube create them.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Stdio},
};

use harness::{NodeProcess, until};
use tempfile::TempDir;

use super::discord;

fn apolo(command: &str, volume: &Path) -> Command {
    let mut apolo = harness::apolo();
    apolo.arg(command).env("APOLO_DATA_DIR", volume);
    apolo.stdout(Stdio::null()).stderr(Stdio::null());
    apolo
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_on_a_volume_of_mode_0777_and_commands_find_it_there() {
    let discord = discord(1).await;
    let volume = TempDir::new().expect("a directory");
    fs::set_permissions(volume.path(), Permissions::from_mode(0o777)).expect("a mode");

    let mut node = apolo("run", volume.path());
    node.args(["--http-addr=127.0.0.1:0", "--quic-addr=[::]:0", "--bot-addr=none"])
        .env("DISCORD_API", discord.api_url())
        .env("DISCORD_TOKEN", "any");
    let _node = NodeProcess::start(&mut node);
    let status = || apolo("status", volume.path()).status().expect("it runs");
    until("an answer to `apolo status`", async || status().success()).await;

    let place = fs::metadata(volume.path().join("data")).expect("a directory below the volume");
    assert_eq!(place.permissions().mode() & 0o7777, 0o700);
    assert_eq!(fs::read_dir(volume.path()).expect("the volume").count(), 1);
}
