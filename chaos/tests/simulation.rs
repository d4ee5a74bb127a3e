//! Runs the deterministic simulation.
