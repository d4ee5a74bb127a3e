//! The errors that keep a node from starting or running.

use std::path::PathBuf;

use thiserror::Error;

use super::ClusterConfigError;
use apolo_base::config::ConfigError;
use apolo_consensus::cluster::{PeerError, SeekError};
use apolo_consensus::invite::EnrolError;
use apolo_consensus::raft::{FormError, ProposeError, RaftFailure, RaftStartError};
use apolo_consensus::state::CommandRefusal;
use apolo_consensus::store::OpenError;
use apolo_consensus::transport::{self, AuthorityError};
use apolo_discord::gateway::{RefusedUrl, RestError};
use apolo_ports::consumer;
use apolo_ports::http;

/// Why a node did not start, or had to stop. Each error says what to do.
#[derive(Debug, Error)]
pub enum NodeError {
    /// The token is missing.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory can't be used.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// Raft did not start.
    #[error(transparent)]
    Raft(#[from] RaftStartError),
    /// The cluster could not be formed.
    #[error("could not form a cluster: {0}")]
    Form(#[from] FormError),
    /// The HTTP port can't be used.
    #[error(transparent)]
    Http(#[from] http::BindError),
    /// The token for consumers can't be read or created.
    #[error(transparent)]
    BotToken(#[from] consumer::TokenError),
    /// The socket in the data directory can't be opened.
    #[error("could not open the socket in the data directory: {0}")]
    Socket(std::io::Error),
    /// The system can't start more threads.
    #[error(
        "could not start threads: {0}; raise the process limit (`ulimit -u`, or the container's pids limit)"
    )]
    Threads(std::io::Error),
    /// Discord's API did not answer, or refused the token.
    #[error(transparent)]
    Discord(#[from] RestError),
    /// `DISCORD_API` named a gateway that must not get the token.
    #[error(
        "DISCORD_API named a gateway that must not get the bot's token: {0}; check DISCORD_API"
    )]
    Gateway(#[from] RefusedUrl),
    /// The token, the settings or the remaining identifies do not fit the cluster configuration.
    #[error(transparent)]
    Facts(#[from] ClusterConfigError),
    /// The node's start could not be committed.
    #[error("could not commit the node's start: {0}")]
    Propose(#[from] ProposeError),
    /// The cluster refused the node's start.
    #[error("the cluster refuses this node: {0}")]
    Refused(#[from] CommandRefusal),
    /// The disk or Raft failed while the node ran.
    #[error("{0}; the node stops, and its sessions are resumed at the next start")]
    Failed(#[from] RaftFailure),
    /// The certificate authority can't be used.
    #[error("the certificate authority in {directory}: {source}")]
    Authority {
        /// The CA's directory.
        directory: PathBuf,
        /// What is wrong with it.
        source: AuthorityError,
    },
    /// The join token can't be used.
    #[error("the join token in {}: {problem}", path.display())]
    JoinToken {
        /// The token's file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// The node's stored certificate can't be used.
    #[error("the certificate that this node was given: {source}")]
    Leaf {
        /// What is wrong with it.
        source: AuthorityError,
    },
    /// The node's stored certificate is no longer valid, and there is no join token to get another one.
    #[error(
        "{}: {problem}; create a join token on a member with `apolo token create --name {name}`, and pass its file with --join-token-file", path.display()
    )]
    LeafUseless {
        /// The certificate's file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
        /// This node's name.
        name: String,
    },
    /// No member admitted this node with its join token.
    #[error("could not join with the token: {0}")]
    Enrol(#[from] EnrolError),
    /// The address of a peer is invalid.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The QUIC port can't be used.
    #[error(transparent)]
    Transport(#[from] transport::TransportStartError),
    /// The node could not find or form a cluster.
    #[error("could not join or form a cluster: {0}")]
    Seek(#[from] SeekError),
    /// The node was told to stop before it was a member.
    #[error("stopped before this node had joined a cluster")]
    Stopped,
    /// The cluster has removed this node.
    #[error(
        "this node was removed from its cluster; to let it join again as a new one, empty its data directory"
    )]
    Removed,
    /// The data directory is an old copy, as a leader has noticed. Or the node has left its cluster without a record of
    /// it.
    #[error("{0}; the data was quarantined, and the next start joins the cluster as a new node")]
    OldCopy(String),
    /// The data directory's content could not be quarantined.
    #[error(transparent)]
    SetAside(OpenError),
    /// The node has left its cluster, but could not write the departure marker.
    #[error(
        "this node has left its cluster, but its data directory could not be marked ({0}); delete the directory"
    )]
    Farewell(std::io::Error),
    /// A task of the node ended that should run for ever.
    #[error(
        "{0} ended unexpectedly, and the log has the cause; unless the system refused memory or a thread, this is a bug in apolo"
    )]
    Ended(&'static str),
}

impl NodeError {
    /// Whether the operator's settings are the cause, rather than the machine or Discord.
    #[must_use]
    pub const fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Config(_)
                | Self::Facts(_)
                | Self::Authority { .. }
                | Self::Peer(_)
                | Self::JoinToken { .. }
                | Self::LeafUseless { .. }
                | Self::Discord(RestError::Unauthorized | RestError::Base)
        )
    }
}
