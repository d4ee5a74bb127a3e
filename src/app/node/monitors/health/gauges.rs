//! Sets the gauges of the cluster's health. Their series come and go, so they must not outlast the scrape.

use metrics::gauge;

use crate::ports::api::StatusView;

pub(in crate::app::node) fn publish(view: &StatusView) {
    for trouble in &view.troubles {
        let peer = trouble.node.clone().unwrap_or_default();
        gauge!("apolo_trouble", "kind" => trouble.kind.clone(), "peer" => peer).set(1.0);
    }
    let Some(commands) = view.commands else { return };
    let outcomes = [
        ("in_time", commands.in_time),
        ("undelivered", commands.undelivered),
        ("unanswered", commands.unanswered),
        ("late", commands.late),
        ("failed", commands.failed),
    ];
    for (outcome, count) in outcomes {
        gauge!("apolo_commands", "outcome" => outcome).set(count);
    }
    if commands.received > 0 {
        let share = f64::from(commands.in_time) / f64::from(commands.received);
        gauge!("apolo_commands_in_time_ratio").set(share);
    }
    for (part, times) in commands.parts() {
        let Some(times) = times else { continue };
        for (percentile, ms) in [("50", times.median_ms), ("95", times.p95_ms)] {
            gauge!("apolo_command_seconds", "part" => part, "percentile" => percentile)
                .set(f64::from(ms) / 1_000.0);
        }
    }
}
