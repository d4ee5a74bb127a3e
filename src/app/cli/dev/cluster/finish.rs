//! Ends a run in order: stops the events, waits for the last checkpoints, stops the bot and then the nodes one after another,
//! and prints the summary.

use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::{
    ClusterRun, LOOK_EVERY, bot,
    child::Child,
    verdict::{judge, outstanding},
};
use crate::app::cli::{
    CommandFailure,
    client::ApiClient,
    dev::{complaint, verdict::DeliveryVerdict},
    output::{say, thousands},
};
use apolo_simulator::Truth;

/// How long to wait for the last checkpoints. If a node was just killed, its loss has to be noticed first. If the
/// quorum needs the node, it has to be restarted first.
const SETTLE_WITHIN: Duration = Duration::from_secs(30);

/// How long a node may take to drain. The node itself stops after 9.5 s.
const DRAIN_WITHIN: Duration = Duration::from_secs(12);

pub(super) async fn finish(mut run: ClusterRun) -> Result<(), CommandFailure> {
    let ran = run.started.elapsed();
    run.simulator.set_event_rate(0.0);
    let deadline = Instant::now() + SETTLE_WITHIN;
    let settled = loop {
        run.tend()?;
        let left = outstanding(&run.truth(), &run.seen.borrow().checkpoints);
        if left == 0 || Instant::now() >= deadline {
            break run.judge();
        }
        sleep(LOOK_EVERY).await;
    };
    let backlog = run.seen.borrow().backlog;
    if run.panel.has_bot() {
        // The bot may have connected since the last poll.
        for view in join_all(run.clients.iter().map(ApiClient::view)).await {
            run.panel.observe(view.ok().as_ref());
        }
        bot::stop(&run.children).await;
    }
    let draining = Instant::now();
    let killed = drain(&mut run.children).await;
    let drained = draining.elapsed();
    let truth = run.simulator.truth();
    // The number of events is from before the drain, which causes events of its own. Rules that were broken during the
    // drain do count.
    let verdict = DeliveryVerdict { sent: settled.sent, missing: settled.missing, ..run.judge() };
    let ClusterRun { simulator, deaths, children, panel, .. } = run;
    simulator.stop().await;
    say("")?;
    say(format_args!(
        "ran {:.1} s on {} nodes, drained in {:.1} s",
        ran.as_secs_f64(),
        children.len(),
        drained.as_secs_f64()
    ))?;
    summarise(&truth, &verdict)?;
    let worst = deaths.worst.map_or_else(String::new, |worst| {
        format!(", at worst {:.1} s until every shard was connected", worst.as_secs_f64())
    });
    say(format_args!("nodes      {} died{worst}", deaths.count))?;
    if killed > 0 {
        say(format_args!("           {killed} did not drain in time and were killed"))?;
    }
    if verdict.is_good() {
        return panel.conclude(backlog);
    }
    Err(CommandFailure::failed(complaint(&verdict)))
}

impl ClusterRun {
    fn judge(&self) -> DeliveryVerdict {
        judge(&self.truth(), &self.seen.borrow().checkpoints)
    }
}

/// Stops the nodes one after another. Once the remaining nodes would have no quorum, they are stopped together, because
/// they can't hand off their shards. Returns how many had to be killed.
async fn drain(children: &mut [Child]) -> usize {
    let quorum = children.len() / 2 + 1;
    let mut running = children.iter().filter(|child| child.pid().is_some()).count();
    let mut killed = 0;
    let mut rest = children;
    while !rest.is_empty() {
        let together = if running > quorum { 1 } else { rest.len() };
        let (now, later) = rest.split_at_mut(together);
        running -= now.iter().filter(|child| child.pid().is_some()).count();
        killed += end(now).await;
        rest = later;
    }
    killed
}

async fn end(children: &mut [Child]) -> usize {
    children.iter().for_each(|child| child.signal(Signal::TERM));
    let deadline = Instant::now() + DRAIN_WITHIN;
    loop {
        for child in children.iter_mut() {
            let _status = child.ended();
        }
        if children.iter().all(|child| child.pid().is_none()) {
            return 0;
        }
        if Instant::now() >= deadline {
            break;
        }
        sleep(LOOK_EVERY).await;
    }
    let left = children.iter_mut().filter(|child| child.pid().is_some());
    left.map(Child::kill).count()
}

fn summarise(truth: &Truth, verdict: &DeliveryVerdict) -> Result<(), CommandFailure> {
    say(format_args!(
        "events     {} sent, {} handled, {} lost",
        thousands(verdict.sent),
        thousands(verdict.sent - verdict.missing),
        thousands(verdict.missing)
    ))?;
    let broken: u64 = verdict.broken.iter().map(|(_, count)| count).sum();
    say(format_args!(
        "sessions   {} identifies, {} resumes, {} rules broken",
        thousands(truth.identifies_accepted + truth.identifies_refused),
        thousands(truth.resumes_accepted),
        thousands(broken)
    ))
}
