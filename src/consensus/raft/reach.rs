//! Whether this node can reach a quorum. A node that is stopping checks this: if the other voters have stopped already,
//! nothing can be committed, and it must not wait for that.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{error::ProposeError, handle::RaftHandle};
use crate::state::{Command, Outcome};
use apolo_base::model::NodeId;

/// How long the quorum must be unreachable. Reopening a connection takes less time.
const MISSED_FOR: Duration = Duration::from_millis(500);

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Which voters this node can reach.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct VoterReach {
    /// The number of voters.
    pub voters: usize,
    /// How many of them are connected. This includes this node if it votes.
    pub reached: usize,
    /// The names of the other voters, each with the reason why it is not connected.
    pub missing: BTreeMap<String, String>,
}

impl RaftHandle {
    /// Like [`propose`](Self::propose), but gives up when too few voters are connected to commit anything. For a node
    /// that is stopping.
    ///
    /// # Errors
    ///
    /// [`ProposeError`].
    pub async fn propose_at_the_end(&self, command: Command) -> Result<Outcome, ProposeError> {
        tokio::select! {
            outcome = self.propose(command) => outcome,
            () = self.quorum_missed() => {
                Err(ProposeError::Unknown { why: "too few voters are connected" })
            }
        }
    }

    /// Waits until no quorum has been connected for half a second.
    pub async fn quorum_missed(&self) {
        let mut since = None;
        loop {
            if self.reaches_quorum() {
                since = None;
            } else if since.get_or_insert_with(Instant::now).elapsed() >= MISSED_FOR {
                return;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Which voters are connected, and why the others are not.
    #[must_use]
    pub fn reach(&self) -> VoterReach {
        let connected = self.network().connected();
        let members = self.members().borrow().clone();
        let state = self.states().borrow().clone();
        let is_missing = |voter: &&NodeId| **voter != self.id() && !connected.contains(*voter);
        let missing: BTreeMap<_, _> = members
            .voters
            .iter()
            .filter(is_missing)
            .map(|voter| {
                let name = state
                    .nodes()
                    .get(voter)
                    .map_or_else(|| voter.to_string(), |node| node.name.clone());
                let why = self.network().why_unreached(*voter);
                (name, why.unwrap_or_else(|| "its address is not known yet".to_owned()))
            })
            .collect();
        let voters = members.voters.len();
        VoterReach { voters, reached: voters.saturating_sub(missing.len()), missing }
    }

    /// Whether a quorum of the voters is connected. This node counts as connected.
    #[must_use]
    pub fn reaches_quorum(&self) -> bool {
        let mut reached: BTreeSet<_> = self.network().connected();
        reached.insert(self.id());
        let members = self.members().borrow().clone();
        let has_majority = |set: &BTreeSet<_>| set.intersection(&reached).count() > set.len() / 2;
        match &members.changing {
            Some(sets) => sets.iter().all(has_majority),
            None => has_majority(&members.voters),
        }
    }
}
