//! The program behind `chaos/simulation`.

mod simulation;

fn main() -> impl std::process::Termination {
    simulation::main()
}
