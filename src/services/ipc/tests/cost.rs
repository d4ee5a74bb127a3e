//! How many allocations a request may take.

use tokio::runtime::Builder;

use super::*;
use allocations::assert_budget;

#[test]
fn a_request_to_another_node_stays_within_its_budget() {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let world = runtime.block_on(async { World::of(2) });
    world.ipc(2).register_handler("echo", |_: Call, data: u64| async move { Ok(data) });

    assert_budget(26, |times| {
        runtime.block_on(async {
            for n in 0..times {
                let answer: u64 = world.ipc(1).request(shard(3), "echo", &n).await.unwrap();
                assert_eq!(answer, n);
            }
        });
    });
}
