//! What the supervisor of a bot needs from the node in its process.

use std::{
    fs, io::Write as _, net::SocketAddr, os::unix::fs::OpenOptionsExt as _, path::PathBuf,
    sync::Arc, time::Duration,
};

use tokio::{sync::watch, time::Instant};

use super::{
    BotOutput, DiscordLogins, LastCall, Node, StartId, consumers::ShownPort, copy_signs::CopySigns,
    monitors::health::bot_name,
};
use apolo_base::data_dir::BOT_WAS_READY;
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;
use apolo_base::model::NodeId;
use apolo_consensus::lease::OwnLease;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{
    Command, State,
    claims::{ClaimCommand, Claims},
};
use apolo_ports::listener::PortAddress;
use apolo_ports::proxy::{EndingSessions, SupervisedConnections};
use apolo_services::jobs::Jobs;
use apolo_shards::agent::{JOBS_WITHIN, ShardRegistry};

/// The warning for the log and the status.
pub(crate) const KILLED_IN_DEPLOY: &str = "the old process was killed beside the new one, probably for lack of memory: `--deploy stop-first` runs only one at a time";

/// The parts of a node for a bot that runs beside it.
#[derive(Clone, Debug)]
pub(crate) struct OwnBotLink {
    pub(crate) id: NodeId,
    pub(crate) last_call: LastCall,
    pub(crate) ending: EndingSessions,
    pub(crate) connections: SupervisedConnections,
    pub(crate) signs: CopySigns,
    pub(crate) lease: OwnLease,
    pub(crate) output: BotOutput,
    pub(crate) logins: DiscordLogins,
    states: watch::Receiver<Arc<State>>,
    raft: RaftHandle,
    jobs: Jobs,
    registry: ShardRegistry,
    http: PortAddress,
    bot_port: Option<ShownPort>,
    /// Has the last command that has been ready. Another one in the same folder may be a script that ends by itself.
    ready_file: PathBuf,
    pub(crate) data_dir: PathBuf,
}

impl Node {
    pub(crate) fn own_bot_link(&self) -> OwnBotLink {
        OwnBotLink {
            id: self.id(),
            last_call: self.endpoints.last_call.clone(),
            ending: self.endpoints.ending.clone(),
            connections: self.endpoints.supervised.clone(),
            signs: self.endpoints.copy_signs.clone(),
            lease: self.member.lease.clone(),
            output: self.endpoints.output.clone(),
            logins: DiscordLogins::new(Arc::clone(&self.discord_rest), self.states()),
            states: self.states(),
            raft: self.member.raft.clone(),
            jobs: self.jobs().clone(),
            registry: self.registry(),
            http: self.http.address(),
            bot_port: self.endpoints.bot_port.as_ref().map(|port| port.shown()),
            ready_file: self.member.data_dir.join(BOT_WAS_READY),
            data_dir: self.member.data_dir.clone(),
        }
    }
}

impl OwnBotLink {
    pub(crate) fn states(&self) -> watch::Receiver<Arc<State>> {
        self.states.clone()
    }

    pub(crate) fn claims(&self) -> Arc<Claims> {
        Arc::clone(self.states.borrow().claims())
    }

    /// Whether a deploy or a move is under way.
    pub(crate) fn replaces_copies(&self) -> bool {
        let copies = Arc::clone(self.states.borrow().copies());
        copies.deploying().is_some() || copies.placed.len() > copies.wanted().count()
    }

    /// Whether the operator has stopped the bot.
    pub(crate) fn is_stopped(&self) -> bool {
        self.states.borrow().bot_stop().is_stopped()
    }

    /// Waits until that is so, or not so.
    pub(crate) async fn until_stopped(&self, is_stopped: bool) {
        let mut changes = self.raft.cluster_states();
        while self.is_stopped() != is_stopped {
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// The timeout that the last `apolo start` has asked for.
    pub(crate) fn timeout_of_start(&self) -> Option<Duration> {
        self.signs.deploys().timeout_of_start(self.states.borrow().bot_stop().switches)
    }

    /// Whether no other node could take over this node's copies.
    pub(crate) fn is_alone(&self) -> bool {
        let keeps_copies = self.states.borrow().keeps_copies(self.id);
        keeps_copies || self.raft.members().borrow().all().count() == 1
    }

    /// Notes for later starts of this node that the command has been ready.
    pub(crate) fn note_ready(&self, command: Vec<u8>) {
        let path = self.ready_file.clone();
        spawn_blocking(move || {
            let file =
                fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
            if let Err(error) = file.and_then(|mut file| file.write_all(&command)) {
                warn!(%error, "could not note in the data directory that the bot has been ready");
            }
        });
    }

    /// Whether that was noted for this command.
    pub(crate) fn was_ready(&self, command: &[u8]) -> bool {
        fs::read(&self.ready_file).is_ok_and(|noted| noted == command)
    }

    /// Where the HTTP port is now.
    pub(crate) fn http_addr(&self) -> SocketAddr {
        self.http.now()
    }

    /// Where the WebSocket API is now, for the processes of this start.
    pub(crate) fn websocket_url(&self, start: StartId) -> Option<String> {
        self.bot_port.as_ref().map(|port| format!("{}?apolo_start={}", port.url(), start.0))
    }

    /// Notes that a start is about to get its signal, so that its jobs count no loss.
    pub(crate) fn expect_end(&self, start: StartId, began: Instant, stop_timeout: Duration) {
        if let Some(port) = &self.bot_port {
            port.consumers.expect_end(start.0, began, stop_timeout);
        }
    }

    /// The bot's name, once a shard of this node is ready.
    pub(crate) async fn bot_name(&self) -> Option<String> {
        bot_name(&self.registry).await
    }

    /// Ends the pauses that an earlier, failed version has caused. Otherwise a deploy would have to stop the old
    /// process before the new one is tried.
    pub(crate) async fn allow_takeovers(&self) {
        let pauses: Vec<_> = self.claims().pauses().collect();
        for pause in pauses {
            let command = Command::Claims(ClaimCommand::Unpause(pause));
            if let Err(error) = self.raft.propose(command).await {
                return warn!(%error, "takeovers stay paused");
            }
        }
    }

    /// Lets the bot finish its jobs, because this process is to end. A bot on the WebSocket API finishes its events
    /// only when the shards stop, so the node's stop begins for it.
    pub(crate) async fn prepare_stop(&self) {
        let LastCall { wanted, begun, .. } = &self.last_call;
        if self.claims().total().is_some() {
            begun.run_until_cancelled(self.jobs.close(JOBS_WITHIN)).await;
        } else {
            wanted.cancel();
            begun.cancelled().await;
        }
    }
}
