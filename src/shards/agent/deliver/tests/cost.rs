//! How many allocations an event may take.

use std::cell::Cell;

use tokio::runtime::Builder;

use super::*;
use allocations::assert_budget;

#[test]
fn an_event_stays_within_its_budget() {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let rig = runtime.block_on(async { Rig::new(|bot| bot.on_event(|_, _| async {})) });
    let last = Cell::new(10);

    assert_budget(7, |times| {
        runtime.block_on(async {
            for sequence in last.get() + 1..=last.get() + times {
                rig.event(sequence, sequence % 50);
                timeout(REAL_DEADLINE, rig.handled_reaches(sequence)).await.unwrap();
            }
        });
        last.set(last.get() + times);
        runtime.block_on(async { rig.commit(last.get()) });
    });
}
