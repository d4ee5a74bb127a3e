//! What `apolo ship` and a machine say to each other, as one line of JSON each.
//!
//! The machine begins with [`Report::Hello`], and gets its [`Assignment`]. It then answers each [`Step`] with any number of
//! lines to show, and with `Done` or `Failed`. An empty line shows the machine that the connection still works.
//!
//! Either side may be an older version with the same [`VERSION`]. So a new field has a default, and a machine answers an unknown
//! step with `Failed`. A machine or a node before version 0.7.0 is refused.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::cluster::Cluster;

/// Raise this with each change that the other side would misread.
pub(super) const VERSION: u32 = 1;

/// How often a machine gets an empty line.
pub(super) const BEAT_EVERY: Duration = Duration::from_secs(2);

/// After this silence, the connection counts as broken. ssh on the other side gives up sooner.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);

/// What holds for all steps of a connection.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) folder: String,
    pub(super) build: BuildSettings,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BuildSettings {
    /// Empty if the bot needs no build.
    pub(super) command: String,
    /// Whether the owner has chosen the command, even if it is empty.
    #[serde(default)]
    pub(super) is_chosen: bool,
    /// The time limit of each fetch and build, and of each process's start.
    pub(super) limit: Duration,
    /// The same, if the owner has set it. Otherwise the node limits a new process's login by the last good start.
    #[serde(default)]
    pub(super) login_limit: Option<Duration>,
}

impl BuildSettings {
    /// `None` lets a machine use the command that has last passed there.
    pub(super) fn chosen(&self) -> Option<&str> {
        (self.is_chosen || !self.command.is_empty()).then_some(&self.command)
    }
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum Step {
    /// Locks the folder until the connection ends, and answers with [`Opened`]. After a broken connection, it waits for
    /// the lock, because the machine may still be going back.
    Open {
        is_repeated: bool,
    },
    /// Answers with the [`Cluster`].
    Look,
    /// The same, but first gives the copies on these nodes, and on lost ones, some time to move.
    AwaitMoves(Vec<String>),
    /// Answers with the [`Commit`], or fails if that can't be checked out.
    Fetch(Revision),
    /// Checks out and builds a commit for its trial. The machine goes back by itself unless `Update` or `Close` follows.
    Try(Commit, BotStop),
    Deploy,
    /// The same, without waiting for the work of the old processes.
    DeployUrgently,
    /// Replaces one process on this machine that may lack the folder's code, and answers with [`NextProcess`].
    ReplaceNext {
        is_urgent: bool,
    },
    /// Ends the warnings about failed deploys, and replaces no process. Needs [`Cluster::can_keep`].
    KeepProcesses,
    /// Ends `apolo stop`, and gives the bot the trial of a deploy.
    Start,
    /// Returns to the last commit that passed. If a deploy has left only a failed process, the bot is stopped meanwhile.
    GoBack(BotStop),
    /// Brings a commit that has passed into the folder, or goes back. Answers whether that needed a build.
    Update(Release),
    /// Drains a node, unless it has a copy.
    Drain(String),
    /// Undrains the nodes that earlier runs have drained, except these.
    Undrain {
        except: Vec<String>,
    },
    /// Has no answer.
    Close,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The machine's [`VERSION`].
    Hello(u32),
    Doing(String),
    /// A line of git, of the build or of a deploy.
    Output(String),
    Done(serde_json::Value),
    Failed(String),
}

/// What has become of a machine's next outdated process. The number is its bot shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum NextProcess {
    Replaced(u32),
    /// It is moving, or has moved.
    Moved(u32),
    NoneLeft,
}

/// Whether the bot is stopped while its folder changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum BotStop {
    No,
    ForTheBuild,
    /// The owner has stopped it, so it stays stopped after a failure.
    ByTheOwner,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum Revision {
    Upstream,
    /// A branch, a tag or the beginning of a commit's id.
    Named(String),
    Exactly(Commit),
}

/// A commit, and the target of a later `--rollback`. All machines get the same one, even if they have missed a release.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Release {
    pub(super) commit: Commit,
    pub(super) previous: Option<Commit>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Opened {
    pub(super) code: FolderCode,
    /// The name that the node has unless its command line gives another.
    pub(super) usual_name: String,
    /// What the folder's node says, or why it does not answer.
    pub(super) cluster: Result<Cluster, String>,
    /// Whether the machine fills in [`FolderCode::build`]. One before version 0.7.0 does not, and is refused.
    #[serde(default)]
    pub(super) tells_build: bool,
}

impl Opened {
    /// Whether the machine, or a node of its cluster, is older than version 0.7.0.
    pub(super) fn is_too_old(&self) -> bool {
        !self.tells_build || self.cluster.as_ref().is_ok_and(|cluster| !cluster.can_replace)
    }
}

/// The commits of a folder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FolderCode {
    pub(super) head: Commit,
    pub(super) passed: Commit,
    pub(super) previous: Option<Commit>,
    /// Whether `passed` is checked out, and was built with the present command.
    pub(super) is_finished: bool,
    /// The command that has built the last shipped commit.
    #[serde(default)]
    pub(super) build: Option<String>,
}

/// The full id of a commit. It is shown in its short form.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Commit(String);

impl Commit {
    pub(super) fn id(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Commit {
    type Error = String;

    fn try_from(id: String) -> Result<Self, String> {
        let is_id = [40, 64].contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_id { Ok(Self(id)) } else { Err(format!("{id:?} is not the id of a commit")) }
    }
}

impl fmt::Display for Commit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0[..7])
    }
}

/// A message with its line end.
pub(super) fn line(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("these types have no maps") + "\n"
}
