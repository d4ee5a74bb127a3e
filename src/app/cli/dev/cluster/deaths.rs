//! Reports nodes that have died, restarts them, and measures how long it takes until all shards are connected again.

use std::{collections::BTreeMap, process::ExitStatus, time::Duration};

use tokio::time::Instant;

use super::{child::Child, table::owned_shards, verdict::connected};
use crate::app::cli::CommandFailure;
use apolo_ports::api::StatusView;
use apolo_simulator::{ChatLink, Truth};

/// How long a dead node stays down. The other nodes take over its shards well before this time is over.
pub(super) const START_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// After a node's process has ended, the simulator needs up to this time to notice the end of its connections.
const NOTICED_WITHIN: Duration = Duration::from_millis(200);

/// The nodes that have died, and the outages that this has caused.
#[derive(Debug, Default)]
pub(super) struct Deaths {
    pub(super) count: u64,
    /// The longest time until all shards were connected again.
    pub(super) worst: Option<Duration>,
    /// Why a node has ended with an error of its own. A killed node has none.
    pub(super) failure: Option<CommandFailure>,
    again: BTreeMap<String, Instant>,
    outage: Option<Outage>,
}

/// The time from a node's death until all shards are connected.
#[derive(Debug)]
struct Outage {
    name: String,
    since: Instant,
    last: Instant,
    /// Whether any shard was seen without a connection.
    felt: bool,
    resumes: u64,
    identifies: u64,
}

impl Deaths {
    /// Notices dead nodes, restarts them when it is time, and returns the lines to print.
    pub(super) fn tend(
        &mut self,
        children: &mut [Child],
        view: Option<&StatusView>,
        truth: &Truth,
        total: usize,
        chat: &ChatLink,
    ) -> Result<Vec<String>, CommandFailure> {
        let now = Instant::now();
        let mut lines = Vec::new();
        while let Some((child, status)) = first_ended(children) {
            let how = if status.code().is_some() { "has ended" } else { "was killed" };
            chat.note("down", &format!("{} {how}", child.name));
            lines.push(self.died(child, status, owned_shards(view, &child.name), truth, now));
        }
        for child in children {
            if self.again.get(&child.name).is_some_and(|at| *at <= now) {
                self.again.remove(&child.name);
                let pid = child.start()?;
                chat.note("resuming", &format!("{} was restarted", child.name));
                lines.push(format!("{} was restarted as pid {pid}  kill -9 {pid}", child.name));
            }
        }
        let recovered = self.recovered(truth, connected(truth) == total, now);
        lines.extend(recovered.inspect(|line| chat.note("ready", line)));
        Ok(lines)
    }

    fn died(
        &mut self,
        child: &Child,
        status: ExitStatus,
        shards: usize,
        truth: &Truth,
        now: Instant,
    ) -> String {
        self.count += 1;
        if status.code().is_some_and(|code| code != 0) {
            let failure = CommandFailure::failed(format!("{} ended: {status}", child.name));
            self.failure = Some(failure.help(child.log_tail()));
        }
        self.again.insert(child.name.clone(), now + START_AGAIN_AFTER);
        let outage = self.outage.get_or_insert_with(|| Outage {
            name: child.name.clone(),
            since: now,
            last: now,
            felt: false,
            resumes: truth.resumes_accepted,
            identifies: truth.identifies_accepted,
        });
        outage.last = now;
        let again = START_AGAIN_AFTER.as_secs();
        let died = format!(
            "{} died ({status}) with {shards} shards; it is restarted in {again} s",
            child.name
        );
        // The process was not killed but ended by itself. Its log says why.
        if status.code().is_some() { format!("{died}\n{}", child.log_tail()) } else { died }
    }

    fn recovered(&mut self, truth: &Truth, all: bool, now: Instant) -> Option<String> {
        let done = |outage: &mut Outage| {
            outage.felt |= !all;
            all && now >= outage.last + NOTICED_WITHIN
        };
        let outage = self.outage.take_if(done)?;
        if !outage.felt {
            return Some(format!("no shard lost its connection when {} died", outage.name));
        }
        let took = now - outage.since;
        self.worst = self.worst.max(Some(took));
        let identifies = truth.identifies_accepted.saturating_sub(outage.identifies);
        Some(format!(
            "every shard was connected again {:.1} s after {} died: {} resumed, {identifies} identified",
            took.as_secs_f64(),
            outage.name,
            truth.resumes_accepted.saturating_sub(outage.resumes),
        ))
    }
}

/// A node whose process has ended since the last call, and its exit status.
fn first_ended(children: &mut [Child]) -> Option<(&Child, ExitStatus)> {
    children.iter_mut().find_map(|child| {
        let status = child.ended()?;
        Some((&*child, status))
    })
}
