//! Finds shards that look healthy but are not. Silent shards are restarted. For shards that keep reconnecting, a
//! warning is logged.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::agent::{Agent, RunningShard};
use apolo_base::log::{info, warn};
use apolo_discord::gateway::ConnectionPhase;

impl Agent {
    pub(in crate::agent) fn look_for_suspects(&mut self, now: Instant) {
        self.name_the_flapping(now);
        let said = |running: &RunningShard| {
            (running.status.borrow().phase == ConnectionPhase::Connected)
                .then(|| running.received.sequence())
        };
        let sequences: BTreeMap<_, _> =
            self.running.iter().map(|(shard, running)| (*shard, said(running))).collect();
        self.silence.observe(now, &sequences);
        for shard in self.silence.take_silent(now, self.options.shard_timeout) {
            warn!(
                shard = shard.0,
                "connected, but without events for SHARD_TIMEOUT, while other shards receive some; restarting the shard"
            );
            metrics::counter!("apolo_shards_silent_total").increment(1);
            if let Some(running) = self.running.get(&shard) {
                running.stop.cancel();
            }
        }
    }

    fn name_the_flapping(&mut self, now: Instant) {
        for (shard, running) in &mut self.running {
            let connected = running.status.borrow().phase == ConnectionPhase::Connected;
            let found = running.flapping.observe(now, connected);
            let was = std::mem::replace(&mut running.flapping.found, found.is_some());
            match (was, found) {
                (false, Some(count)) => {
                    let why = running.status.borrow().last_disconnect.clone();
                    let why = why.as_deref().unwrap_or("unknown");
                    warn!(shard = shard.0, count, why, "the shard keeps reconnecting");
                }
                (true, None) => info!(shard = shard.0, "the shard's connection is stable again"),
                _ => {}
            }
            if was || found.is_some() {
                self.options.registry.set_connects_of_late(*shard, found);
            }
        }
    }
}
