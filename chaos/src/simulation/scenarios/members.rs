//! Lists of members move with their shards. Each node checks them meanwhile, and requests those that it lacks.

use super::*;
use crate::simulation::plan::millis;

/// Starts a cluster, and waits until the standbys have had time for all lists.
fn with_lists(stage: &mut Stage, nodes: usize) -> &mut Run {
    stage.loads = vec![Load::Members];
    let (run, ..) = stage.hosts(nodes, "");
    run.within(20, "all members are requested", |run| {
        run.world.discord.lock().member_history.requests.len() == 15
    });
    run.pass(seconds(5));
    run.world.discord.lock().member_history.requests.clear();
    run
}

impl Run {
    #[track_caller]
    fn requests_no_members(&mut self) {
        self.pass(seconds(10));
        let requests = self.world.discord.lock().member_history.requests.clone();
        assert!(requests.is_empty(), "Discord was asked again: {requests:?}");
    }

    fn first_owner(&self) -> usize {
        self.owner_of(self.guilds()[0])
    }
}

scenarios!(
    fn lists_are_right_through_random_faults(stage: &mut Stage) {
        let choices = Choices { trouble: None, ..stage.choices };
        let mut plans = (stage.seed << 16..).map(|seed| Plan::draw(seed, choices));
        let plan = plans.find(|plan| plan.nodes > 1 && plan.loads.contains(&Load::Members));

        let run = Run::start(stage.seed, plan.expect("many have members"), &stage.folder);

        stage.run.insert(run).pass(seconds(60));
    }

    fn lists_outlast_two_lost_machines(stage: &mut Stage) {
        let run = with_lists(stage, 5);

        for _ in 0..2 {
            run.allow_repeats();
            run.kill(run.first_owner());

            run.requests_no_members();
        }
    }

    fn lists_outlast_a_drain_and_the_balancing_after_it(stage: &mut Stage) {
        let run = with_lists(stage, 3);
        let drained = run.first_owner();

        run.suffer([Drained(drained)]);
        run.within(20, "the node has no shards", |run| !run.has_shards(drained));
        run.pass(seconds(3));
        run.suffer([]);
        run.within(120, "it has a shard again", |run| run.has_shards(drained));

        run.requests_no_members();
    }

    fn lists_outlast_a_rolling_restart(stage: &mut Stage) {
        let run = with_lists(stage, 3);

        for machine in 0..3 {
            run.stop(&[machine]);
            run.is_whole();
            run.pass(millis(0, 2_000));
        }

        run.requests_no_members();
    }
);
