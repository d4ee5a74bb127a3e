//! Gives the bot's own processes one signal each, of the kind that they handle.
//!
//! A signal to the whole group would reach the bot twice, because npm and uv pass theirs on, and the second one cuts a save
//! short. A signal to the first process alone would not reach it, because a shell passes none on. So the recipients are:
//!
//! - the processes that have logged in,
//! - their sharding manager, which would start them again,
//! - any other process that handles one signal and not the other, such as a dashboard that forks the bot,
//! - and the children of these within their group, since a bot may wait for them. Ctrl-C, pm2 and systemd signal those too.
//!
//! `pm2-runtime` would start the bot again, and stops it by its own settings. So it gets the signal in place of its descendants.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
    time::Duration,
};

use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::reports::{HandledSignal, ProcessReports};
use crate::app::supervisor::StopSignal;
use apolo_base::system::processes::{ProcessEntry, family};

/// How often to check whether they have ended.
const ENDED_EVERY: Duration = Duration::from_millis(20);

/// How long Python's other threads may outlast its main thread. One that serves a keep-alive page never ends.
const THREADS_END_WITHIN: Duration = Duration::from_secs(2);

/// The recipients that still run. There are none without the scripts.
#[derive(Debug)]
pub(super) struct Recipients(Vec<Recipient>);

#[derive(Debug)]
struct Recipient {
    process: ProcessEntry,
    /// Whether a manager among its ancestors asks it to end.
    is_managed: bool,
    /// The last signal that it was sent.
    sent: Option<Signal>,
    /// Since when only other threads than the main one keep it running.
    lingers_since: Option<Instant>,
}

impl Recipients {
    /// Those among a session's processes, with parents ahead of their children.
    pub(super) fn find(session: u32, reports: &ProcessReports) -> Self {
        let family = family(session);
        let parents: BTreeMap<_, _> =
            family.iter().map(|process| (process.id, process.parent)).collect();
        let mut groups = groups_of_bot(&family, reports);
        groups.insert(session);
        let is_recipient = |process: &ProcessEntry| {
            reports.is_bot(process.id)
                || reports.is_manager(process.id)
                || groups.contains(&process.group) && reports.handled_signal(process.id).is_some()
        };
        let (mut found, mut others): (Vec<_>, Vec<_>) = family.into_iter().partition(is_recipient);
        found.sort_by_key(|process| process.id);
        let mut visited = 0;
        while let Some(parent) = found.get(visited).map(|process| process.id) {
            let is_child = |process: &mut ProcessEntry| {
                process.parent == parent && groups.contains(&process.group)
            };
            found.extend(others.extract_if(.., is_child));
            visited += 1;
        }
        let recipient = |process: ProcessEntry| {
            let ancestors = successors(Some(process.parent), |id| parents.get(id).copied());
            let is_managed = ancestors.take(parents.len()).any(|id| reports.is_manager(id));
            Recipient { process, is_managed, sent: None, lingers_since: None }
        };
        Self(found.into_iter().map(recipient).collect())
    }

    /// A child that has reported nothing gets the signal of its parent, as it would alone.
    pub(super) fn signal(&mut self, signal: StopSignal, reports: &ProcessReports) {
        let mut handled_by = BTreeMap::new();
        for Recipient { process, is_managed, sent, .. } in &mut self.0 {
            if *is_managed && signal != StopSignal::Fixed(Signal::KILL) {
                continue;
            }
            let of_parent = handled_by.get(&process.parent).copied().flatten();
            let handled = reports.handled_signal(process.id).or(of_parent);
            handled_by.insert(process.id, handled);
            process.signal(*sent.insert(choose(signal, handled)));
        }
    }

    /// A process may save at one signal, and only close a server at the other. So one that has different handlers gets
    /// the signal that it has not had. Returns whether there is any.
    pub(super) fn send_other_signal(&mut self, reports: &ProcessReports) -> bool {
        let mut has_sent = false;
        for Recipient { process, is_managed, sent, .. } in &mut self.0 {
            let other = if *sent == Some(Signal::INT) { Signal::TERM } else { Signal::INT };
            if !*is_managed && reports.has_different_handlers(process.id) {
                process.signal(*sent.insert(other));
                has_sent = true;
            }
        }
        has_sent
    }

    /// Waits for their end. Cancel safe.
    pub(super) async fn ended(&mut self, reports: &ProcessReports) {
        loop {
            self.0.retain(|recipient| recipient.process.runs());
            if self.0.is_empty() {
                return;
            }
            for Recipient { process, lingers_since, .. } in &mut self.0 {
                if reports.handled_signal(process.id) != Some(HandledSignal::OnlyThreadsLeft) {
                    *lingers_since = None;
                } else if lingers_since.get_or_insert_with(Instant::now).elapsed()
                    >= THREADS_END_WITHIN
                {
                    process.signal(Signal::TERM);
                }
            }
            sleep(ENDED_EVERY).await;
        }
    }
}

/// The groups of the processes that have logged in. A task runner such as turbo makes a group for each task.
pub(super) fn groups_of_bot(family: &[ProcessEntry], reports: &ProcessReports) -> BTreeSet<u32> {
    let logged_in = family.iter().filter(|process| reports.is_bot(process.id));
    logged_in.map(|process| process.group).collect()
}

const fn choose(signal: StopSignal, handled: Option<HandledSignal>) -> Signal {
    match (signal, handled) {
        (StopSignal::Fixed(signal), _) | (StopSignal::Usual(signal), None) => signal,
        (_, Some(HandledSignal::Terminate)) => Signal::TERM,
        // SIGINT ends the wait for the threads, and Python then runs its `atexit` functions.
        (_, Some(HandledSignal::Interrupt | HandledSignal::OnlyThreadsLeft)) => Signal::INT,
    }
}
