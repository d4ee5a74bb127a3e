//! Decides whether this build has the hooks of the deterministic simulation.

use std::env;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(simulation)");
    if has_hooks() {
        println!("cargo::rustc-cfg=simulation");
    }
}

/// Every debug build of a clone has the hooks, so that `cargo run` and `cargo test` share one library. Bots and
/// optimised builds get them only through the feature.
fn has_hooks() -> bool {
    println!("cargo::rerun-if-env-changed=CLONE_OF_APOLO");
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_debug = env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some();
    is_set("CARGO_FEATURE_SIMULATION") || is_debug && is_set("CLONE_OF_APOLO")
}
