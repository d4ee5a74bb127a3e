use std::{
    env,
    path::{Path, PathBuf},
};

use apolo_chaos::clusters::troubles::{Trial, Trouble, available};
use tokio::process::Command;

#[tokio::test]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn every_trouble_stays_within_its_limits_at_50_events_a_second() {
    if let Err(reason) = available() {
        return skips::skip(reason);
    }
    all_rows(Path::new(env!("CARGO_BIN_EXE_apolo-chaos")), ["--rates=50", "--at-once=3"]).await;
}

/// At this rate, debug builds fill two slow cores, so a trial would measure the machine.
#[tokio::test]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn every_trouble_stays_within_its_limits_at_2000_events_a_second() {
    if let Err(reason) = available() {
        return skips::skip(reason);
    }
    all_rows(&release_build().await, ["--rates=2000", "--at-once=2"]).await;
}

/// Expects a harm that `docs/guarantees.md` lists under "Not promised". Once it is mended, remove its known limit too.
#[tokio::test]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_failover_on_slow_disks_loses_the_session_and_messages_of_a_busy_shard() {
    if let Err(reason) = available() {
        return skips::skip(reason);
    }
    let program = Path::new(env!("CARGO_BIN_EXE_apolo-chaos"));
    let trouble = Trouble::SlowSyncsKill;
    let apolo = program.with_file_name("apolo");
    // At this rate, Discord keeps a shard's events for 3.5 s. That is enough for a failover on fast disks.
    let rate = 3_000;
    let lasts = trouble.lasts(None);
    let trial = Trial { trouble, rate, lasts, apolo, older: None, logs: None };

    let outcome = trial.run_isolated(program).await.unwrap();

    let count = |name| serde_json::json!(outcome)["bot"][name].as_u64().unwrap();
    assert!(count("identifies") > 0 && count("lost_messages") > 0, "{outcome}");
}

/// The upgrade is a rolling restart of the same binary.
async fn all_rows(program: &Path, flags: [&str; 2]) {
    let mut command = Command::new(program);
    command.arg("troubles").args(flags).arg("--from");

    let status = command.arg(program.with_file_name("apolo")).status().await.expect("it starts");

    assert!(status.success(), "see the table above");
}

/// Builds `apolo` and `apolo-chaos` with the release profile, and returns the path of `apolo-chaos`.
async fn release_build() -> PathBuf {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("it lies in the target");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--release", "--locked", "--workspace"]);
    cargo.args(["--bin=apolo", "--bin=apolo-chaos", "--target-dir"]).arg(target);
    // Build scripts watch what cargo tells a test about its package, so their crates would be built again.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    assert!(cargo.status().await.expect("cargo starts").success(), "see cargo's output above");
    target.join("release/apolo-chaos")
}
