//! Limits on the number of allocations of frequent operations. Unlike times, they are the same on every machine.

use allocation_counter::measure;

/// Fails if one run of `work` makes over a tenth more allocations than `budget`. The argument of `work` is the number
/// of runs.
pub fn assert_budget(budget: u64, work: impl Fn(u64)) {
    const RUNS: u64 = 1_000;
    // Otherwise the count depends on whether another test has installed the process's recorder.
    let _recorder = metrics::set_default_local_recorder(&metrics::NoopRecorder);
    // Warm up first, so that one-time allocations do not count.
    work(RUNS / 10);

    let each = measure(|| counted_work(&work, RUNS)).count_total.div_ceil(RUNS);

    assert!(each <= budget + budget / 10, "{each} allocations each, and the budget is {budget}");
}

/// `.ci/instructions` counts the instructions within this function, which it finds by its name.
#[inline(never)]
fn counted_work(work: &dyn Fn(u64), runs: u64) {
    work(runs);
}
