//! Tests the gateway's connector against the simulator, with every fault of the catalogue (G1–G16).

mod account;
mod fatal;
mod fleet;
mod garbage;
mod lost;
mod network;
mod slow;
