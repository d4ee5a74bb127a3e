//! Tests the alert rules with Prometheus' own tool.

use std::{path::Path, process::Command};

#[test]
fn alerts_come_when_they_should_and_not_otherwise() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/prometheus");
    let tested = Command::new("promtool")
        .args(["test", "rules", "rules_test.yml"])
        // Collecting garbage less often saves over a third of the processor time.
        .env("GOGC", "800")
        .current_dir(directory)
        .output();
    let Ok(output) = tested else {
        return skips::skip("there is no promtool (Debian's `prometheus`)");
    };

    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
}
