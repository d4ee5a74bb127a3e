//! The panel beside the chat: shows the bot and the nodes, and acts on the buttons that kill and deploy them.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{Arguments, gateway::conclusion, sandbox};
use crate::app::cli::{
    CommandFailure,
    dev_runs::cache_file,
    output::{reached, say},
};
use crate::app::supervisor::{BotEnd, BotState, SupervisedBot};
use apolo_base::model::{ShardTotal, shard_for_guild};
use apolo_ports::api::{BacklogView, BotShardStatus, StatusView};
use apolo_simulator::{ChatLink, Simulator};

/// The names of the bot's buttons. That of a node is `kill-` and its name.
const KILL_BOT: &str = "kill-bot";
const DEPLOY_BOT: &str = "deploy-bot";

/// The extension of the file with the commands that the bot in this folder has registered.
const COMMANDS: &str = "json";

#[derive(Debug)]
pub(super) struct Panel {
    pub(super) chat: ChatLink,
    /// The user's bot, once it was started.
    pub(super) bot: Arc<OnceLock<SupervisedBot>>,
    /// Its command. `None` for a run without a bot.
    command: Option<String>,
    /// Whether the nodes may remember a bot of an earlier run.
    has_old_data: bool,
    has_connected: bool,
    is_ready: bool,
    was_ready: bool,
    crashed_at: Option<Instant>,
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
            bot: Arc::default(),
            command: (!words.is_empty()).then(|| words.join(" ")),
            has_old_data: arguments.flags.has("data-dir"),
            has_connected: false,
            is_ready: false,
            was_ready: false,
            crashed_at: None,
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
        let state = self.bot_state();
        let has_crashed = self.deploy.is_none() && matches!(state, Some(BotState::Crashed { .. }));
        let (status, pid) = match state {
            _ if self.deploy.is_some() => ("deploying", None),
            Some(BotState::Starting { pid } | BotState::Ready { pid, .. }) => {
                (if self.is_ready { "connected" } else { "connecting" }, Some(pid))
            }
            Some(BotState::Crashed { .. }) => ("crashed", None),
            Some(BotState::Stopped | BotState::Ended(_)) => ("ended", None),
            None => ("waiting", None),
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
            && let Some(bot) = self.bot.get()
        {
            let deploying = tokio::spawn(deploy(bot.clone(), self.chat.clone()));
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
        let state = self.bot_state();
        let before = self.is_ready;
        if state.is_some()
            && let Some(view) = view
        {
            let rows = view.gateway.as_ref().map_or(&[][..], |gateway| &gateway.bot_shards);
            let mut groups = view.consumers.iter().flat_map(|consumers| &consumers.groups);
            self.is_ready = rows.iter().any(|row| row.status == BotShardStatus::Connected)
                || groups.any(|group| group.consumers > 0);
            self.has_connected |= !rows.is_empty() && !self.has_old_data;
        }
        match state {
            Some(BotState::Ready { .. }) => self.is_ready = true,
            Some(BotState::Crashed { status, is_success, .. }) => {
                let verb = if is_success { "ended" } else { "crashed" };
                let crash = format!("the bot has {verb} ({status})");
                // The button has noted its kill by now.
                if self.crashed_at.is_none() {
                    // If the output is closed, the run's last lines fail.
                    let _ = self.advice.take().map(say);
                }
                self.crashed(&crash);
                self.last_crash = Some(crash);
            }
            _ => {}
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

    fn crashed(&mut self, what: &str) {
        if self.crashed_at.is_none() {
            self.crashed_at = Some(Instant::now());
            self.chat.note("down", &format!("{what}; its events wait while it restarts"));
        }
    }

    fn bot_state(&self) -> Option<BotState> {
        Some(self.bot.get()?.states().borrow().clone())
    }

    /// Prints the last line of a run in which the nodes got every event. Fails if the bot never connected, unless it
    /// was a script that only registers commands.
    pub(super) fn conclude(mut self, backlog: BacklogView) -> Result<(), CommandFailure> {
        self.chat.take_warnings().into_iter().try_for_each(say)?;
        let has_exited = self.bot_state() == Some(BotState::Ended(BotEnd::Exited));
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

async fn deploy(bot: SupervisedBot, chat: ChatLink) {
    chat.note("resuming", "deploying a new process of the bot");
    match bot.deploy().await {
        Ok(()) => chat.note("ready", "the deploy is done"),
        Err(reason) => chat.note("down", &format!("the deploy has failed: {reason}")),
    }
}
