//! What a host knows about the bot on its machine.

use serde::{Deserialize, Serialize};

use crate::state::earlier;
use crate::state::{Outcome, State};
use apolo_base::model::{BootEpoch, NodeId};

/// What a host says about the bot. Only `keeps_copies` and `code` affect the plan; the rest leads to warnings.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct HostFindings {
    /// Whether it lacks `--bot-moves always`.
    pub keeps_copies: bool,
    /// A file that the bot has changed. Only versions up to 0.7.0 report one.
    pub data_file: Option<String>,
    /// The code in the bot's folder. `None` until it has been read, and if there is too much.
    pub code: Option<CodeVersion>,
    /// Whether a copy for a bot shard has started the bot in further processes.
    pub has_launcher: bool,
    /// The number of the last deploy that has come to this host.
    pub deploy: u32,
    /// The port because of which that deploy was repeated as `stop-first`.
    pub taken_port: Option<u16>,
}

/// The source files in a bot's folder.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct CodeVersion {
    /// The checksum of their paths and contents. Nodes compare only this, so all releases must compute it alike.
    pub checksum: u32,
    /// Their number.
    pub files: u32,
    /// The path of the one that was modified last.
    pub newest: Option<String>,
}

impl State {
    /// What the node has last said about the bot. It may have restarted since.
    #[must_use]
    pub fn findings_of(&self, node: NodeId) -> Option<&HostFindings> {
        if !self.nodes.contains_key(&node) {
            return None;
        }
        self.findings.get(&node)
    }

    pub(super) fn describe_host(
        &mut self,
        node: NodeId,
        boot: BootEpoch,
        findings: HostFindings,
    ) -> Outcome {
        if earlier::lacks_findings(self.format)
            || self.nodes.get(&node).is_none_or(|node| node.boot != boot)
        {
            return Outcome::Stale;
        }
        self.findings.retain(|id, _| self.nodes.contains_key(id));
        self.findings.insert(node, findings);
        Outcome::Applied
    }
}
