//! Which code each host has, and whether that code works. Needs format 12.
//!
//! A host's code has **passed** once a process with the same `--bot-release` has passed a trial on any host. Code without a
//! name counts as passed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::CopyId;
use crate::state::State;
use crate::state::earlier;
use apolo_base::model::{BootEpoch, NodeId};

/// How many passed releases are remembered besides those in use. A rollback to one needs no trial.
const FORMER_MAX: usize = 16;

/// What a host says about its code.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct HostCode {
    /// Its `--bot-release`.
    pub release: Option<String>,
    /// The id of the process that has failed its last deploy.
    pub failed_process: Option<u32>,
    /// A port on which the bot listened before that deploy, and on which nothing listens now.
    pub lost_port: Option<u16>,
}

/// The records of the hosts end with their node's process.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::state) struct Releases {
    codes: BTreeMap<NodeId, (BootEpoch, HostCode)>,
    pub(super) failures: BTreeMap<NodeId, (BootEpoch, String)>,
    /// The oldest comes first.
    passed: Vec<String>,
}

impl State {
    /// What the node's present process has said about its code.
    #[must_use]
    pub fn code_of(&self, node: NodeId) -> Option<&HostCode> {
        self.of_present_boot(node, &self.releases.codes)
    }

    /// Why the node's last copy has failed, until the node restarts, a copy works there, or a deploy begins.
    #[must_use]
    pub fn failure_of(&self, node: NodeId) -> Option<&String> {
        self.of_present_boot(node, &self.releases.failures)
    }

    /// The node's `--bot-release`.
    #[must_use]
    pub fn release_of(&self, node: NodeId) -> Option<&str> {
        self.code_of(node)?.release.as_deref()
    }

    /// Whether the node's code has passed.
    #[must_use]
    pub fn has_passed(&self, node: NodeId) -> bool {
        self.release_of(node).is_none_or(|it| self.is_passed_release(it))
    }

    /// Whether the node's code has not passed, while that of another host has.
    #[must_use]
    pub fn awaits_trial(&self, node: NodeId) -> bool {
        self.release_of(node).is_some_and(|it| self.would_await_trial(node, it))
    }

    /// The same for a node that may not have committed its release yet.
    #[must_use]
    pub fn would_await_trial(&self, node: NodeId, release: &str) -> bool {
        let is_proven = |it: &NodeId| *it != node && self.is_host(*it) && self.has_passed(*it);
        !earlier::lacks_bot_control(self.format)
            && !self.is_passed_release(release)
            // A bot on the WebSocket API never counts as ready.
            && self.claims().total().is_some()
            && self.nodes.keys().any(is_proven)
            && !self.nodes.keys().any(|it| self.keeps_copies(*it))
    }

    /// Whether this node is a home, and this release has not worked yet. No other node can try it first.
    #[must_use]
    pub fn awaits_start_at_home(&self, node: NodeId, release: &str) -> bool {
        self.is_home(node)
            && self.nodes.len() > 1
            && !self.is_passed_release(release)
            && self.claims().total().is_some()
            && !self.bot_stop.is_stopped()
    }

    pub(super) fn note_code(
        &mut self,
        node: NodeId,
        boot: BootEpoch,
        code: HostCode,
    ) -> Option<()> {
        self.nodes.get(&node).filter(|it| it.boot == boot)?;
        self.releases.codes.retain(|id, _| self.nodes.contains_key(id));
        self.releases.failures.retain(|id, _| self.nodes.contains_key(id));
        self.releases.codes.insert(node, (boot, code));
        Some(())
    }

    /// Records that a copy has failed, or else that it works.
    pub(super) fn judge_copy(
        &mut self,
        id: CopyId,
        boot: BootEpoch,
        failure: Option<String>,
    ) -> Option<()> {
        let node = self.copies.placed.get(&id).filter(|it| !it.is_stopping)?.node;
        self.nodes.get(&node).filter(|it| it.boot == boot)?;
        if let Some(failure) = failure {
            self.releases.failures.insert(node, (boot, failure));
            return Some(());
        }
        let release =
            if self.has_passed(node) { None } else { self.release_of(node).map(str::to_owned) };
        let Releases { codes, failures, passed } = &mut *self.releases;
        failures.remove(&node);
        passed.extend(release);
        let is_former =
            |name: &String| codes.values().all(|(_, it)| it.release.as_ref() != Some(name));
        let excess = passed.iter().filter(|it| is_former(it)).count().saturating_sub(FORMER_MAX);
        passed.extract_if(.., |it| is_former(it)).take(excess).for_each(drop);
        Some(())
    }

    /// The leader is about to stop a copy that does not work.
    pub(super) fn blame_copy(&mut self, id: CopyId) -> Option<()> {
        if earlier::lacks_bot_control(self.format) {
            return None;
        }
        let copy = self.copies.placed.get(&id)?;
        let failure = match &copy.report.last_end {
            Some(how) if copy.report.ends_since_ready > 0 => {
                format!("its processes have ended again and again ({how})")
            }
            _ => "it was not ready in time".to_owned(),
        };
        self.judge_copy(id, self.offer_of(copy.node)?.boot, Some(failure))
    }

    fn is_passed_release(&self, release: &str) -> bool {
        self.releases.passed.iter().any(|it| it == release)
    }

    fn of_present_boot<'a, T>(
        &self,
        node: NodeId,
        records: &'a BTreeMap<NodeId, (BootEpoch, T)>,
    ) -> Option<&'a T> {
        let (boot, record) = records.get(&node)?;
        (*boot == self.nodes.get(&node)?.boot).then_some(record)
    }
}
