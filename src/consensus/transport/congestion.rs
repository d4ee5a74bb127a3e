//! Congestion control that keeps events flowing over a lossy link.
//!
//! CUBIC takes every loss for congestion. At 10 % loss it sends about four packets in a round trip, while Discord's
//! events arrive as fast as before. So its window gets a floor.

use std::{any::Any, sync::Arc, time::Instant};

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

use super::limits::CONGESTION_WINDOW_MIN;

pub(super) struct FlooredCubicFactory;

impl ControllerFactory for FlooredCubicFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(FlooredCubic(Arc::new(CubicConfig::default()).build(now, mtu)))
    }
}

struct FlooredCubic(Box<dyn Controller>);

impl Controller for FlooredCubic {
    fn window(&self) -> u64 {
        self.0.window().max(CONGESTION_WINDOW_MIN)
    }

    fn initial_window(&self) -> u64 {
        self.0.initial_window()
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        is_idle: bool,
        round_trip: &RttEstimator,
    ) {
        self.0.on_ack(now, sent, bytes, is_idle, round_trip);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        bytes: u64,
    ) {
        self.0.on_congestion_event(now, sent, is_persistent, bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.0.on_mtu_update(mtu);
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self(self.0.clone_box()))
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lasting_loss_does_not_close_the_window() {
        let start = tokio::time::Instant::now().into_std();
        let mut controller = Arc::new(FlooredCubicFactory).build(start, 1200);

        for second in 1..100 {
            let now = start + Duration::from_secs(second);
            controller.on_congestion_event(now, now, false, 1200);
        }

        assert_eq!(controller.window(), CONGESTION_WINDOW_MIN);
    }
}
