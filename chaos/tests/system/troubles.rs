use std::path::Path;

use apolo_chaos::clusters::troubles::available;
use tokio::process::Command;

/// The lower rate only, because the nodes are debug builds. The upgrade is a rolling restart of the same binary.
#[tokio::test]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn three_nodes_meet_their_goal_in_every_trouble() {
    let _alone = crate::MACHINE.lock().await;
    if let Err(reason) = available() {
        return skips::skip(reason);
    }
    let program = Path::new(env!("CARGO_BIN_EXE_apolo-chaos"));
    let mut command = Command::new(program);
    command.args(["troubles", "--rates", "50", "--at-once", "3", "--from"]);

    let status = command.arg(program.with_file_name("apolo")).status().await.unwrap();

    assert!(status.success(), "see the table above");
}
