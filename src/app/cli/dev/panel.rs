//! The panel beside the chat: shows the bot and the nodes, and acts on the buttons that kill and deploy them.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{Arguments, gateway::conclusion, sandbox};
use crate::app::cli::{
    CommandFailure,
    client::ApiClient,
    deploy,
    dev_runs::cache_file,
    output::{reached, say},
};
use crate::app::supervisor::NOT_FOUND;
use apolo_base::config::Config;
use apolo_base::model::{ShardTotal, shard_for_guild};
use apolo_consensus::state::copies::EndKind;
use apolo_ports::api::{
    BacklogView, BotShardStatus, CopiesView, CopyRow, CopyStatus, DeployOptions, StatusView,
};
use apolo_simulator::{ChatLink, Simulator};

/// The names of the bot's buttons. That of a node is `kill-` and its name.
const KILL_BOT: &str = "kill-bot";
const DEPLOY_BOT: &str = "deploy-bot";

/// The extension of the file with the commands that the bot in this folder has registered.
const COMMANDS: &str = "json";

#[derive(Debug)]
pub(super) struct Panel {
    pub(super) chat: ChatLink,
    /// Set if the user's bot has ended for good, with status 0.
    pub(super) has_exited: Arc<AtomicBool>,
    /// The bot's command. `None` for a run without a bot.
    command: Option<String>,
    /// Whether the nodes may remember a bot of an earlier run.
    has_old_data: bool,
    has_connected: bool,
    is_ready: bool,
    was_ready: bool,
    crashed_at: Option<Instant>,
    /// The node of the bot's last crash, and the number of its crashes there.
    counted: Option<(String, u32)>,
    /// How the bot's last process that crashed has ended.
    last_crash: Option<String>,
    /// What the sandbox may have to do with a failure of the bot, until that is printed.
    advice: Option<&'static str>,
    deploy: Option<AbortOnDropHandle<()>>,
}

/// A node of the run.
#[derive(Debug)]
pub(super) struct PanelNode<'a> {
    pub(super) name: &'a str,
    pub(super) dashboard: SocketAddr,
    pub(super) data_dir: PathBuf,
    pub(super) is_running: bool,
}

impl Panel {
    /// Call this before any node starts.
    pub(super) fn open(simulator: &Simulator, arguments: &Arguments) -> Self {
        let words: Vec<_> = arguments.command.iter().map(|word| word.to_string_lossy()).collect();
        let chat = ChatLink::of(simulator);
        chat.keep_commands_in(&cache_file(COMMANDS));
        chat.show(json!({}), !words.is_empty());
        Self {
            chat,
            has_exited: Arc::default(),
            command: (!words.is_empty()).then(|| words.join(" ")),
            has_old_data: arguments.flags.has("data-dir"),
            has_connected: false,
            is_ready: false,
            was_ready: false,
            crashed_at: None,
            counted: None,
            last_crash: None,
            advice: arguments.needs_sandbox().then_some(sandbox::ADVICE),
            deploy: None,
        }
    }

    pub(super) const fn has_bot(&self) -> bool {
        self.command.is_some()
    }

    pub(super) fn introduce(&self) -> Result<(), CommandFailure> {
        say(format_args!("chat       {} (talk to your bot here)", self.chat.url()))?;
        let [guild, channel, user, bot] = self.chat.ids();
        say(format_args!("ids        guild {guild}, its channel {channel}"))?;
        say(format_args!("           you as its owner {user}, the bot and its application {bot}"))?;
        match self.chat.command_count() {
            0 => Ok(()),
            count => say(format_args!(
                "commands   {count} of an earlier run, in {}",
                cache_file(COMMANDS).display()
            )),
        }
    }

    /// Updates the page, and acts on the bot's buttons. Returns the names of the nodes that are to be killed.
    pub(super) fn tend(
        &mut self,
        view: Option<&StatusView>,
        nodes: &[PanelNode<'_>],
    ) -> Vec<String> {
        self.observe(view);
        self.deploy.take_if(|task| task.is_finished());
        let copies = view.and_then(copies_of);
        let copy = if self.deploy.is_none() { copies.and_then(present_copy) } else { None };
        let pid = copy.and_then(|copy| copy.usage.as_ref()?.pid);
        let has_crashed = copy.is_some_and(|copy| copy.status == CopyStatus::Crashed);
        let status = match pid {
            Some(_) if self.is_ready => "connected",
            Some(_) => "connecting",
            None if self.deploy.is_some() => "deploying",
            None if has_crashed => "crashed",
            None if copies.is_some_and(|copies| copies.stopped) => "ended",
            None => "waiting",
        };
        let mortal = nodes.iter().filter(|node| node.is_running && nodes.len() > 1);
        let mut buttons: Vec<_> = mortal.map(|node| format!("kill-{}", node.name)).collect();
        buttons.extend(pid.map(|_| KILL_BOT.to_owned()));
        if pid.is_some() || has_crashed {
            buttons.push(DEPLOY_BOT.to_owned());
        }
        let bot = self
            .command
            .as_ref()
            .map(|command| json!({ "command": command, "status": status, "pid": pid }));
        let asked = nodes.iter().find(|node| node.is_running).map(|node| node.data_dir.clone());
        let nodes: Value = nodes.iter().map(|node| node.shown(view)).collect();
        let stage = json!({ "bot": bot, "nodes": nodes, "buttons": buttons });
        let mut pressed = self.chat.show(stage, self.has_bot() && !self.was_ready);
        pressed.retain(|button| buttons.contains(button));
        if pressed.remove(KILL_BOT)
            && let Some(group) = pid.and_then(|pid| Pid::from_raw(pid.cast_signed()))
            && kill_process_group(group, Signal::KILL).is_ok()
        {
            self.crashed("the bot was killed");
        }
        if pressed.remove(DEPLOY_BOT)
            && let Some(data_dir) = asked
        {
            let deploying = tokio::spawn(deploy(data_dir, self.chat.clone()));
            self.deploy = Some(AbortOnDropHandle::new(deploying));
        }
        pressed
            .iter()
            .filter_map(|button| button.strip_prefix("kill-"))
            .map(str::to_owned)
            .collect()
    }

    /// Notes whether the bot is connected, on any of the ports.
    pub(super) fn observe(&mut self, view: Option<&StatusView>) {
        let Some((view, copies)) = view.zip(view.and_then(copies_of)) else { return };
        let has_crashed = self.count_crash(copies);
        let before = self.is_ready && !has_crashed;
        let rows = view.gateway.as_ref().map_or(&[][..], |gateway| &gateway.bot_shards);
        let mut groups = view.consumers.iter().flat_map(|consumers| &consumers.groups);
        self.is_ready = rows.iter().any(|row| row.status == BotShardStatus::Connected)
            || groups.any(|group| group.consumers > 0);
        self.has_connected |=
            rows.iter().any(|row| row.status.is_connected() || !self.has_old_data);
        if self.was_ready
            && copies.rows.iter().any(|row| row.status == CopyStatus::Lost)
            && !self.is_ready
        {
            self.crashed("the bot has lost its node");
        }
        if self.is_ready
            && !before
            && let Some(since) = self.crashed_at.take()
        {
            let took = since.elapsed().as_secs_f64();
            self.chat.note("ready", &format!("the bot is connected again after {took:.1} s"));
        }
        self.was_ready |= self.is_ready;
        self.has_connected |= self.is_ready;
    }

    /// Returns whether a process has ended by itself since the last call.
    fn count_crash(&mut self, copies: &CopiesView) -> bool {
        let Some(CopyRow { node, restarts, last_end: Some(end), .. }) = present_copy(copies) else {
            return false;
        };
        let count = (node.clone(), *restarts);
        if self.counted.replace(count.clone()) == Some(count) {
            return false;
        }
        let verb = if EndKind::of(end) == EndKind::Success { "ended" } else { "crashed" };
        let crash = format!("the bot has {verb} ({end})");
        // The button has noted its kill by now.
        if self.crashed_at.is_none() {
            // If the output is closed, the run's last lines fail.
            let _ = self.advice.take().map(say);
        }
        self.crashed(&crash);
        self.last_crash = Some(crash);
        true
    }

    fn crashed(&mut self, what: &str) {
        if self.crashed_at.is_none() {
            self.crashed_at = Some(Instant::now());
            self.chat.note("down", &format!("{what}; its events wait while it restarts"));
        }
    }

    /// Fails if the bot's command does not exist. Nodes of a cluster would try it for ever.
    pub(super) fn check_command(&self, view: Option<&StatusView>) -> Result<(), CommandFailure> {
        let end =
            view.and_then(copies_of).and_then(|copies| present_copy(copies)?.last_end.as_deref());
        if !self.has_connected && end.map(EndKind::of) == Some(EndKind::CommandNotFound) {
            return Err(
                CommandFailure::failed("the bot's command can't be run").with_status(NOT_FOUND)
            );
        }
        Ok(())
    }

    /// Prints the last line of a run in which the nodes got every event. Fails if the bot never connected, unless it
    /// was a script that only registers commands.
    pub(super) fn conclude(mut self, backlog: BacklogView) -> Result<(), CommandFailure> {
        self.chat.take_warnings().into_iter().try_for_each(say)?;
        let has_exited = self.has_exited.load(Ordering::Relaxed);
        let exit = has_exited.then_some("the bot has ended by itself (exit status: 0)");
        let end = exit.or(self.last_crash.as_deref());
        if !self.has_bot() || self.has_connected {
            return say(conclusion(backlog, self.has_bot(), end));
        }
        if self.chat.has_changed_commands() && has_exited {
            let count = self.chat.command_count();
            return say(format_args!(
                "commands   {count} registered, and kept for the next run in this folder"
            ));
        }
        self.advice.into_iter().try_for_each(say)?;
        Err(CommandFailure::failed("the bot never connected").help(match end {
            Some(end) => format!("See its output above: {end}."),
            None => {
                "Check that it logs in, and that the run is long enough for its start.".to_owned()
            }
        }))
    }
}

impl PanelNode<'_> {
    fn shown(&self, view: Option<&StatusView>) -> Value {
        let rows = view.map_or(&[][..], |view| &view.shards);
        let chat = ShardTotal::new(rows.len() as u32)
            .ok()
            .map(|total| shard_for_guild(ChatLink::GUILD, total));
        let own: Vec<_> =
            rows.iter().filter(|row| row.node.as_deref() == Some(self.name)).collect();
        json!({
            "name": self.name,
            "dashboard": format!("http://{}/", reached(self.dashboard)),
            "is_running": self.is_running,
            "is_leader": view.is_some_and(|view| view.leader.as_deref() == Some(self.name)),
            "shards": view.map(|_| own.len()),
            "has_chat": own.iter().any(|row| Some(row.shard) == chat),
        })
    }
}

/// A client for the node with this data directory. Its socket needs no token.
pub(super) fn client_at(data_dir: &Path) -> Result<ApiClient, CommandFailure> {
    let mut config = Config::default();
    config.data_dir = data_dir.into();
    ApiClient::new(&config)
}

fn copies_of(view: &StatusView) -> Option<&CopiesView> {
    view.gateway.as_ref()?.copies.as_ref()
}

/// The copy that runs the bot. In a move, this is the new one.
fn present_copy(copies: &CopiesView) -> Option<&CopyRow> {
    copies.rows.iter().rfind(|row| !matches!(row.status, CopyStatus::Stopping | CopyStatus::Lost))
}

/// Deploys as `apolo deploy` does. The terminal has the bot's output already.
async fn deploy(data_dir: PathBuf, chat: ChatLink) {
    chat.note("resuming", "deploying a new process of the bot");
    let deployed = async {
        let client = client_at(&data_dir)?;
        deploy::follow(&client, DeployOptions::default(), async |_| Ok(())).await
    };
    match deployed.await {
        Ok(()) => chat.note("ready", "the deploy is done"),
        Err(failure) => chat.note("down", &failure.message()),
    }
}
