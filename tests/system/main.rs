//! The system tests: real leases, killed processes, client libraries and a browser.

mod alerts;
mod api;
mod cluster;
mod consumer;
mod copies;
mod dashboard;
mod dev;
mod docs;
mod examples;
mod gateway;
mod held;
mod invite;
mod launch;
mod libraries;
mod node;
mod operate;
mod outbound;
mod proxy;
mod relay;
mod secrets;
mod ship;
mod simulator;
mod store;
mod supervised;
mod transport;
mod tutorial;
