//! The bot's machine. Its process manager starts the bot, or `apolo run`, again whenever that ends.

use std::{fs, net::SocketAddr, os::unix::fs::symlink, time::Duration};

use harness::{free_address, holds_within, http};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::row::{Row, habits_folder};
use crate::{
    libraries::bot::place,
    supervised::{BotFolder, ShellLine, free_ports, is_running},
};

/// How long the process manager waits before SIGKILL. apolo waits as long.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Way {
    Alone,
    Apolo,
}

pub(super) struct Host {
    pub(super) bot: BotFolder,
    pub(super) way: Way,
    line: String,
    /// The addresses of the node, that of its HTTP port first, and a web port for the bot.
    variables: Vec<(String, String)>,
    stop_signal: Signal,
    service: Option<ShellLine>,
}

impl Host {
    pub(super) async fn new(row: &Row, way: Way) -> Self {
        let bot = BotFolder::new().await;
        let folder = bot.folder.path();
        for file in fs::read_dir(habits_folder()).expect("a folder").flatten() {
            fs::copy(file.path(), folder.join(file.file_name())).expect("a file");
        }
        symlink(place("node_modules"), folder.join("node_modules")).expect("a link");
        let program = if row.is_python() { place(".venv/bin/python") } else { "node".into() };
        let command = format!("{} {}", program.display(), row.file);
        let flags = row.values("flags").next().unwrap_or_default();
        let line = match way {
            Way::Alone => command,
            Way::Apolo => format!("$APOLO run {flags} -- {command}"),
        };
        let mut variables = free_ports().to_vec();
        variables.push(("WEB_PORT".to_owned(), free_address().port().to_string()));
        let is_like_pm2 = way == Way::Alone && row.has("manager", "pm2");
        let stop_signal = if is_like_pm2 { Signal::INT } else { Signal::TERM };
        Self { bot, way, line, variables, stop_signal, service: None }
    }

    pub(super) fn start(&mut self) {
        let mut command = self.bot.command(&self.line);
        self.service = Some(ShellLine::start(command.envs(self.variables.clone())));
    }

    /// Alone, all processes get the signal, as under systemd. apolo passes it on by itself.
    pub(super) async fn stop(&mut self) {
        let Some(mut service) = self.service.take() else { return };
        if self.way == Way::Alone {
            self.signal_all(self.stop_signal);
            let _ = holds_within(ENDS_WITHIN, async || self.processes().is_empty()).await;
            self.signal_all(Signal::KILL);
        } else if service.0.try_wait().expect("it is a child").is_none() {
            service.signal(self.stop_signal);
            service.status().await;
        }
    }

    /// Starts the service again if it has ended, and returns whether it had.
    pub(super) async fn revive(&mut self) -> bool {
        let Some(service) = &mut self.service else { return false };
        let has_ended = service.0.try_wait().expect("it is a child").is_some();
        if has_ended {
            self.stop().await;
            self.start();
        }
        has_ended
    }

    pub(super) fn type_in(&self, text: &str) {
        self.service.as_ref().expect("it runs").type_in(text);
    }

    /// Begins a command such as `apolo deploy`.
    pub(super) fn apolo(&self, command: &str) -> ShellLine {
        ShellLine::start(&mut self.bot.command(&format!("$APOLO {command}")))
    }

    /// The newest process that has got ready and still runs, unless it has the broken version.
    pub(super) fn good_process(&self) -> Option<Pid> {
        let ready = self.bot.reported("ready");
        let good = ready
            .iter()
            .filter_map(|report| report.split_once(' '))
            .filter(|words| words.1 != "broken");
        good.filter_map(|words| Pid::from_raw(words.0.parse().ok()?)).rfind(|pid| is_running(*pid))
    }

    /// Whether no event would come again after a crash.
    pub(super) async fn is_idle(&self) -> bool {
        if self.way == Way::Alone {
            return true;
        }
        let node: SocketAddr = self.variables[0].1.parse().expect("an address");
        let status: Value = http::read_json(node, "/api/v1/status").await.unwrap_or_default();
        let last = self.bot.discord.truth().sessions.last().map(|session| session.last);
        status["shards"][0]["checkpoint"].as_u64() == last
    }

    /// All processes that work in the bot's folder.
    fn processes(&self) -> Vec<Pid> {
        let folder = self.bot.folder.path().canonicalize().expect("a folder");
        let all = fs::read_dir("/proc").expect("this is Linux").flatten();
        all.filter(|entry| {
            fs::read_link(entry.path().join("cwd")).is_ok_and(|path| path.starts_with(&folder))
        })
        .filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
        .collect()
    }

    fn signal_all(&self, signal: Signal) {
        for pid in self.processes() {
            let _ = kill_process(pid, signal);
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.signal_all(Signal::KILL);
    }
}
