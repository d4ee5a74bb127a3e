//! Clusters without events, whose loops sleep.

use super::*;

/// Three nodes renew their leases with each other four times a second, which takes 48 packets. Most other requests share
/// these, and the rest takes 12. So would one more request a second to each node, if it missed the beat.
const PACKETS_PER_SECOND_MAX: u64 = 64;

impl Run {
    fn fall_idle(&mut self) {
        self.set_events_per_second(0.0);
        self.pass(seconds(10));
    }
}

scenarios!(
    fn idle_nodes_send_little_more_than_their_renewals(stage: &mut Stage) {
        let run = stage.nodes(3, "");
        run.connect(0, [0, 1]);
        run.fall_idle();
        let before = run.cluster.network.packets();

        run.pass(seconds(30));

        let per_second = (run.cluster.network.packets() - before) / 30;
        record::tell(&format!("{per_second} packets a second"));
        assert!((1..=PACKETS_PER_SECOND_MAX).contains(&per_second), "{per_second} a second");
    }

    fn an_idle_session_follows_the_shards_of_a_lost_node(stage: &mut Stage) {
        let (run, _, at) = stage.hosts(3, "");
        run.fall_idle();

        run.kill((at + 1) % 3);

        run.loses_nothing(3);
    }
);
