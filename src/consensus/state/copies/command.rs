//! The commands that change the copies of the bot.

use serde::{Deserialize, Serialize};

use super::{
    CopyId, CopyReport, DeployNote, HostCode, HostData, HostFindings, HostOffer, StartReason,
};
use apolo_base::model::{BootEpoch, BotShard, NodeId, ShardTotal};

/// A change of the copies. Each may be proposed twice. New variants go to the end.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum CopyCommand {
    /// A node has the bot's command, and offers to run it.
    Offer(NodeId, HostOffer),
    /// The leader's decisions. Stale unless the copies still have this revision.
    Plan(u64, Vec<CopyStep>),
    /// A node says what its copy does.
    Report(CopyId, CopyReport),
    /// A copy that was told to stop has ended.
    Ended(CopyId),
    /// Begins the deploy with this number. Stale while another one is under way.
    Deploy(u32),
    /// A node has tried to replace its copy's process.
    Deployed {
        /// The copy.
        copy: CopyId,
        /// The number of the deploy.
        number: u32,
        /// Why it has failed, which ends the deploy.
        failure: Option<String>,
    },
    /// A host's process says what it knows about the bot. Needs format 11.
    Describe(NodeId, BootEpoch, HostFindings),
    /// Needs format 12.
    Control(ControlCommand),
    /// Needs format 13.
    Data(DataCommand),
    /// Needs format 14.
    Home(HomeCommand),
}

/// A change of where the copies belong.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum HomeCommand {
    /// Makes a host the home of a copy, and places the copy there. Stale while the copy runs on a reachable node.
    Choose {
        /// Counts the choices, so that one that is committed late changes nothing.
        number: u32,
        /// The host.
        node: NodeId,
        /// The copy's bot shard. `None` for the whole bot.
        bot_shard: Option<BotShard>,
    },
    /// A node's process lacks the bot's command, so a new cluster need not wait for its offer.
    Decline(NodeId, BootEpoch),
}

/// The commands of format 13. From format 14 on, all but the notes are stale.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum DataCommand {
    /// A host's process says which data files it has seen. Stale unless it has followed the last handover.
    List(NodeId, BootEpoch, HostData),
    /// Starts the bot on this node, in the handover with this number. Stale while the bot runs on a reachable node.
    StartOn(NodeId, u32),
    /// A node has something to say about the deploy with this number.
    Note(u32, NodeId, DeployNote),
}

/// A change of which code may run, and whether any may.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ControlCommand {
    /// A host's process says which code it has.
    Code(NodeId, BootEpoch, HostCode),
    /// A host's process says why its copy has failed a trial, or else that it has passed one.
    Judge(CopyId, BootEpoch, Option<String>),
    /// Stops the bot, or starts it again. Stale unless this is the number of the next switch.
    Switch(u32),
    /// A copy's processes have ended after the switch with this number.
    Stopped(CopyId, u32),
    /// The deploy with this number keeps every process, because the folders have their code again. Stale while another one
    /// is under way. Needs format 14.
    Keep(u32),
}

/// One decision of the leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum CopyStep {
    /// A node starts a copy for this bot shard, or for the whole bot.
    Start(NodeId, Option<BotShard>, StartReason),
    /// A copy's node stops it, and reports its end.
    Stop(CopyId),
    /// A copy is removed without its node's help. If the node returns, it stops the copy.
    Forget(CopyId),
    /// The hosts agree on another `--bot-shards`.
    Resize(Option<ShardTotal>),
    /// A stop of a copy that does not work. Needs format 12.
    Fail(CopyId),
}
