//! Which code each host has, and whether that code works. Needs format 12.
//!
//! In a rolling update, the hosts get new code one after another. Broken code must not take the bot's copies from hosts
//! whose code works. So a host names its code with `--bot-release`, and the state remembers which releases have worked.
//!
//! A release has **passed** once one of its processes has passed a trial on any host. Code without a name counts as
//! passed. A host whose release has not passed **awaits a trial**, and the leader (`placement/copies`) prefers other hosts.
//!
//! 1. A host commits which code it has (`note_code`).
//! 2. The leader starts a copy on that host as a trial.
//! 3. The host commits the verdict (`judge_copy`), or the leader gives up on the copy (`blame_copy`). A pass counts for
//!    every host with that release. A failure counts only for the one host.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::CopyId;
use crate::state::earlier;
use crate::state::{Stale, State};
use apolo_base::model::{BootEpoch, NodeId};

/// How many passed releases are remembered although no host has them any more. A rollback to a remembered release needs
/// no trial.
const FORMER_MAX: usize = 16;

/// What a host says about its code.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct HostCode {
    /// The host's `--bot-release`.
    pub release: Option<String>,
    /// The id of the process that has failed the host's last deploy, by which its output is found.
    pub failed_process: Option<u32>,
    /// A port on which the bot listened before that deploy, and on which nothing listens now.
    pub lost_port: Option<u16>,
}

/// The hosts' code, their failures, and the releases that have passed.
///
/// A node that restarts may have other code. So each record of a host names the node's boot, and counts only during that
/// boot. A passed release outlasts all restarts.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::state) struct Releases {
    /// What each host has said about its code.
    codes: BTreeMap<NodeId, (BootEpoch, HostCode)>,
    /// Why each host's last copy has failed.
    pub(super) failures: BTreeMap<NodeId, (BootEpoch, String)>,
    /// The releases that have passed, the oldest first.
    passed: Vec<String>,
}

impl State {
    /// What the node has said about its code since the node last started.
    #[must_use]
    pub fn code_of(&self, node: NodeId) -> Option<&HostCode> {
        self.of_present_boot(node, &self.releases.codes)
    }

    /// Why the node's last copy has failed. The failure is forgotten when the node restarts, a copy works on the node, or a
    /// deploy begins.
    #[must_use]
    pub fn failure_of(&self, node: NodeId) -> Option<&String> {
        self.of_present_boot(node, &self.releases.failures)
    }

    /// The node's `--bot-release`.
    #[must_use]
    pub fn release_of(&self, node: NodeId) -> Option<&str> {
        self.code_of(node)?.release.as_deref()
    }

    /// Whether the node's release has passed. Also true for a node that has named no release.
    #[must_use]
    pub fn has_passed(&self, node: NodeId) -> bool {
        self.release_of(node).is_none_or(|release| self.is_passed_release(release))
    }

    /// Whether the node's release needs a trial. [`Self::would_await_trial`] has the rule.
    #[must_use]
    pub fn awaits_trial(&self, node: NodeId) -> bool {
        self.release_of(node).is_some_and(|release| self.would_await_trial(node, release))
    }

    /// Whether `release` would need a trial on the node, which may not have committed that release yet.
    ///
    /// A trial protects the bot only if the copies can run elsewhere meanwhile. So a release that has not passed needs a
    /// trial only if another host's code has passed, and no node keeps its copies from moving, as a home does.
    #[must_use]
    pub fn would_await_trial(&self, node: NodeId, release: &str) -> bool {
        let is_other_passed_host =
            |other: &NodeId| *other != node && self.is_host(*other) && self.has_passed(*other);
        !earlier::lacks_bot_control(self.format)
            && !self.is_passed_release(release)
            // A bot on the WebSocket API has no claims and never counts as ready, so no trial could pass.
            && self.claims().total().is_some()
            && self.nodes.keys().any(is_other_passed_host)
            && !self.nodes.keys().any(|other| self.keeps_copies(*other))
    }

    /// Whether `release` has yet to prove itself by starting on the node, because the node is the home of a copy.
    ///
    /// A copy does not leave its home, so no other host can try the release first. False for a single node, for a bot on
    /// the WebSocket API, and for a stopped bot.
    #[must_use]
    pub fn awaits_start_at_home(&self, node: NodeId, release: &str) -> bool {
        self.is_home(node)
            && self.nodes.len() > 1
            && !self.is_passed_release(release)
            && self.claims().total().is_some()
            && !self.bot_stop.is_stopped()
    }

    /// Records a host's code, and forgets the records of nodes that have left. A report from another boot is refused.
    pub(super) fn note_code(
        &mut self,
        node: NodeId,
        boot: BootEpoch,
        code: HostCode,
    ) -> Result<(), Stale> {
        self.nodes.get(&node).filter(|node| node.boot == boot).ok_or(Stale)?;
        self.releases.codes.retain(|id, _| self.nodes.contains_key(id));
        self.releases.failures.retain(|id, _| self.nodes.contains_key(id));
        self.releases.codes.insert(node, (boot, code));
        Ok(())
    }

    /// Records the verdict on a copy. With a `failure`, the copy's host has failed. Without one, the host's release has
    /// passed, and the oldest unused releases beyond `FORMER_MAX` are forgotten.
    ///
    /// A verdict may arrive late, so it is refused if the copy is stopping or gone, or if the host has restarted.
    pub(super) fn judge_copy(
        &mut self,
        id: CopyId,
        boot: BootEpoch,
        failure: Option<String>,
    ) -> Result<(), Stale> {
        let node = self.copies.placed.get(&id).filter(|copy| !copy.is_stopping).ok_or(Stale)?.node;
        self.nodes.get(&node).filter(|node| node.boot == boot).ok_or(Stale)?;
        if let Some(failure) = failure {
            self.releases.failures.insert(node, (boot, failure));
            return Ok(());
        }
        let release =
            if self.has_passed(node) { None } else { self.release_of(node).map(str::to_owned) };
        let Releases { codes, failures, passed } = &mut *self.releases;
        failures.remove(&node);
        passed.extend(release);
        let is_former =
            |name: &String| codes.values().all(|(_, code)| code.release.as_ref() != Some(name));
        let excess =
            passed.iter().filter(|release| is_former(release)).count().saturating_sub(FORMER_MAX);
        passed.extract_if(.., |release| is_former(release)).take(excess).for_each(drop);
        Ok(())
    }

    /// A copy that never gets ready may bring no verdict from its host. So when the leader stops such a copy, this records
    /// the failure, with a reason from the copy's last report.
    pub(super) fn blame_copy(&mut self, id: CopyId) -> Result<(), Stale> {
        if earlier::lacks_bot_control(self.format) {
            return Err(Stale);
        }
        let copy = self.copies.placed.get(&id).ok_or(Stale)?;
        let failure = match &copy.report.last_end {
            Some(how) if copy.report.ends_since_ready > 0 => {
                format!("its processes have ended again and again ({how})")
            }
            _ => "it was not ready in time".to_owned(),
        };
        self.judge_copy(id, self.offer_of(copy.node).ok_or(Stale)?.boot, Some(failure))
    }

    fn is_passed_release(&self, release: &str) -> bool {
        self.releases.passed.iter().any(|passed| passed == release)
    }

    /// The node's record, unless the node has restarted or left since the record was made.
    fn of_present_boot<'a, T>(
        &self,
        node: NodeId,
        records: &'a BTreeMap<NodeId, (BootEpoch, T)>,
    ) -> Option<&'a T> {
        let (boot, record) = records.get(&node)?;
        (*boot == self.nodes.get(&node)?.boot).then_some(record)
    }
}
