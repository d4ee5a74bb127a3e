use apolo_chaos::clusters::{LinearOptions, linear};

/// More than twice the number of faults.
const HISTORIES: usize = 20;

const OPERATIONS: usize = 2_000;

fn options() -> LinearOptions {
    LinearOptions {
        program: env!("CARGO_BIN_EXE_apolo-chaos").into(),
        nodes: 3,
        histories: HISTORIES,
        operations: OPERATIONS,
        seed: 4,
        stale: false,
        save_in: env!("CARGO_TARGET_TMPDIR").into(),
    }
}

/// Kills, freezes and, where packets can be dropped, partitions. `apolo-chaos cluster linear` runs more of them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn key_value_operations_are_linearizable_under_faults() {
    let report = linear(&options(), |_| ()).await.unwrap();

    if let Some(reason) = &report.without_cuts {
        skips::skip(format_args!("partitions, because {reason}"));
    }
    assert!(report.holds(), "{report}");
    assert!(report.is_hard(), "{report}");
}

/// Shows that the checker notices violations: outdated reads must be rejected.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn reads_of_a_copy_that_may_be_old_are_found_out() {
    let stale = LinearOptions { histories: 3, stale: true, ..options() };

    let report = linear(&stale, |_| ()).await.unwrap();

    let failed = report.failed().expect("some read was old");
    let verdict = failed.verdict.to_string();
    assert!(!report.holds() && verdict.contains("NOT linearizable"), "{report}");
}
