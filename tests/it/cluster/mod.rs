//! Tests how nodes form a cluster, join it and find each other again. They run on a paused clock in the
//! simulated network.

mod forming;
mod joining;
mod members;
mod support;
