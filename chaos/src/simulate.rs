//! The program behind `chaos/simulation`. It needs a build of apolo that has the hooks.

#[cfg(any(debug_assertions, feature = "simulation"))]
mod simulation;

#[cfg(any(debug_assertions, feature = "simulation"))]
fn main() -> impl std::process::Termination {
    simulation::main()
}

#[cfg(not(any(debug_assertions, feature = "simulation")))]
fn main() -> Result<(), &'static str> {
    Err("an optimised build needs the feature `simulation`; run chaos/simulation")
}
