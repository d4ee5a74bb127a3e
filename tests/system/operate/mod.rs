//! Tests what operators do to a cluster of whole nodes, with the commands of the binary.

mod backup;
mod handoff;
mod ipc;
mod jobs;
mod kv;
mod leave;
mod recover;
mod remove;
mod reshard;
mod rotate;
mod scale_in;
mod stop;
mod story;
mod transfer;
mod watch;
