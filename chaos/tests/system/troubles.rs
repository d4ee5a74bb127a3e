use std::path::Path;

use apolo_chaos::clusters::troubles::available;
use tokio::process::Command;

#[tokio::test]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn every_trouble_stays_within_its_limits_at_50_events_a_second() {
    all_rows(["--rates=50", "--at-once=3"]).await;
}

/// Fewer rows run at once, because the nodes are debug builds.
#[tokio::test]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn every_trouble_stays_within_its_limits_at_2000_events_a_second() {
    all_rows(["--rates=2000", "--at-once=2"]).await;
}

/// The upgrade is a rolling restart of the same binary.
async fn all_rows(flags: [&str; 2]) {
    let _alone = crate::MACHINE.lock().await;
    if let Err(reason) = available() {
        return skips::skip(reason);
    }
    let program = Path::new(env!("CARGO_BIN_EXE_apolo-chaos"));
    let mut command = Command::new(program);
    command.arg("troubles").args(flags).arg("--from");

    let status = command.arg(program.with_file_name("apolo")).status().await.expect("it starts");

    assert!(status.success(), "see the table above");
}
