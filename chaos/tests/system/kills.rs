use apolo_chaos::kills::{KillOptions, LIFE, early_kills, kills};
use std::time::Duration;

/// Ten kills under 1,000 events a second, with 16 shards and 40,000 guilds. On a slow machine, a debug build can't
/// handle 2,500 events a second, and Discord forgets events before they are handled. `apolo-chaos kills` runs the full
/// test with 5,000, in a release build.
fn ten_kills() -> KillOptions {
    KillOptions {
        program: env!("CARGO_BIN_EXE_apolo-chaos").into(),
        rounds: 10,
        shards: 16,
        guilds: 40_000,
        event_rate: 1_000.0,
        seed: 1,
        replay_ready: false,
        life: LIFE,
        heartbeat: Duration::from_millis(41_250),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_resumes_every_shard_and_loses_nothing() {
    let light = KillOptions { rounds: 3, guilds: 1_600, event_rate: 200.0, ..ten_kills() };

    let report = kills(&light, |_| ()).await.unwrap();

    assert!(report.holds() && report.audit.sent > 600, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_node_that_is_killed_ten_times_under_load_loses_nothing() {
    let report = kills(&ten_kills(), |_| ()).await.unwrap();

    assert!(report.holds() && report.audit.sent > 20_000, "{report}");
}

/// `apolo-chaos early-kills` runs the full test, with a hundred kills.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_node_that_is_killed_soon_after_its_start_resumes_as_fast_as_any() {
    for replay_ready in [false, true] {
        let few = KillOptions {
            rounds: 6,
            shards: 4,
            guilds: 40,
            event_rate: 200.0,
            replay_ready,
            ..ten_kills()
        };

        let report = early_kills(&few, 1, |_| ()).await.unwrap();

        assert!(report.holds(), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_node_that_is_killed_just_after_a_heartbeat_loses_nothing() {
    let options = KillOptions {
        rounds: 8,
        shards: 16,
        guilds: 160,
        event_rate: 800.0,
        // So short that each kill comes between some shard's heartbeat and its next checkpoint.
        heartbeat: Duration::from_secs(2),
        ..ten_kills()
    };

    let report = kills(&options, |_| ()).await.unwrap();

    assert!(report.holds(), "{report}");
}
