//! Metrics of the endpoint.

use metrics::counter;

/// A bot has begun or resumed a session.
pub(super) fn began(how: &'static str) {
    counter!("apolo_discord_endpoint_sessions_total", "how" => how).increment(1);
}

/// A connection was refused, or closed because of what it sent.
pub(super) fn refused(reason: &'static str) {
    counter!("apolo_discord_endpoint_refused_total", "reason" => reason).increment(1);
}
