//! apolo's integration tests.

mod aliases;
mod api;
mod cli;
mod cluster;
mod consumer;
mod dashboard;
mod dev;
mod docs;
mod examples;
mod gateway;
mod intents;
mod invite;
mod launch;
mod libraries;
mod metrics;
mod model;
mod node;
mod operate;
mod proxy;
mod relay;
mod secrets;
mod sharding;
mod simulator;
mod tidy;
mod transport;
