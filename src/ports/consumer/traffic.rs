//! Metrics of consumers.

use metrics::counter;

/// An event was sent.
pub(super) fn sent(again: bool) {
    counter!("apolo_consumer_events_sent_total").increment(1);
    if again {
        counter!("apolo_consumer_events_resent_total").increment(1);
    }
}

/// A consumer's handler failed on a copy. For other events, the deliverer counts the failure.
pub(super) fn copy_failed() {
    counter!("apolo_handler_failures_total", "kind" => "error").increment(1);
}

/// A consumer sent an answer or acknowledgement for something that it did not have, for example too late or twice.
pub(super) fn unexpected(what: &'static str) {
    counter!("apolo_consumer_unexpected_total", "what" => what).increment(1);
}

/// A connection was refused, or closed because of what it sent.
pub(super) fn refused(reason: &'static str) {
    counter!("apolo_consumer_refused_total", "reason" => reason).increment(1);
}
