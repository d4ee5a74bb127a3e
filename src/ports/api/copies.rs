//! The copies of the bot that the cluster runs, as the API shows them.

use serde::{Deserialize, Serialize};

use super::{
    Diagnosis, Readiness, StatusView, Trouble, list_names,
    ready::{condition, gateway_readiness, of_the_node},
};
use apolo_base::model::CopyUsage;

/// The copies of the bot's command that the nodes run.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Copies"))]
pub struct CopiesView {
    /// How many should run.
    pub wanted: u32,
    /// How many of these are ready.
    pub ready: u32,
    /// The names of the nodes that can start one.
    pub hosts: Vec<String>,
    /// Those of them whose `--bot-shards` is not in effect.
    pub differing: Vec<String>,
    /// The copies, by bot shard. One that is moving has two rows.
    pub rows: Vec<CopyRow>,
    /// The number of the last deploy, or 0.
    pub deploy: u32,
    /// Why that deploy has stopped.
    pub deploy_failure: Option<String>,
    /// How often the bot has been stopped or started again.
    pub switches: u32,
    /// Warnings about the bot itself, such as a home for which it waits, or code that differs between machines.
    pub warnings: Vec<String>,
    /// Those of the warnings that say that the machines do not all have the same code.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub code_differences: Vec<String>,
    /// The note that says where a bot with a home stays. This needs no action.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stay: Option<String>,
    /// The name of the bot's home, while the bot waits for that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited_node: Option<String>,
    /// Why a copy does not start until the owner acts, as when it has no home.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_obstacle: Option<String>,
    /// Where the last deploy has stopped the old process first, and why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deploy_notes: Vec<String>,
    /// The names of the nodes that need a restart, because the token in their `.env` has changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub token_changed_on: Vec<String>,
    /// How long the bot was last away, in milliseconds, if a running node has seen that. It is measured once a second.
    pub last_away_ms: Option<u64>,
    /// How long ago that has ended.
    pub back_for_ms: Option<u64>,
    /// Whether `apolo stop` is in effect.
    pub stopped: bool,
    /// This node's `--hold-commands`, in milliseconds.
    pub hold_commands_ms: Option<u64>,
    /// This node's `--stop-delay`, in milliseconds.
    pub stop_delay_ms: Option<u64>,
    /// This node's `--stop-timeout`, in milliseconds.
    pub stop_timeout_ms: Option<u64>,
    /// Why a rolling update must not go on after this node, if its `--bot-release` has not passed.
    pub update_obstacle: Option<String>,
    /// The last error in the output of a bot that has crashed. Only for a caller who may read that output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The facts of the trouble `botCrashes`, while it lasts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crash_loop: Option<CrashLoop>,
}

/// A bot that crashes at each start.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct CrashLoop {
    /// The bot shards that crash. Empty if all do.
    pub bot_shards: Vec<u32>,
    /// The names of the nodes on which they have crashed.
    pub nodes: Vec<String>,
    /// The number of crashes.
    pub crashes: u32,
    /// The time since the first of them, in seconds.
    pub seconds: u64,
    /// Whether the bot's command was not found.
    pub lacks_command: bool,
}

/// A copy of the bot.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Copy"))]
pub struct CopyRow {
    /// Its bot shard. `None` without `--bot-shards`.
    pub bot_shard: Option<u32>,
    /// The name of its node.
    pub node: String,
    /// Whether that node is its home, which it never leaves by itself.
    pub is_home: bool,
    /// What it does.
    pub status: CopyStatus,
    /// Whether it is `ready`, but its process has answered nothing for 3 s, as in a hang.
    pub silent: bool,
    /// How often its process has ended by itself on this node.
    pub restarts: u32,
    /// How often the bot, or its bot shard, has crashed or lost its node, on all nodes together.
    pub bot_restarts: u32,
    /// How the last process has ended.
    pub last_end: Option<String>,
    /// How long ago its bot shard has last crashed on any node, in milliseconds. Only within ten minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crashed_ms_ago: Option<u64>,
    /// Whether the last deploy has not replaced it.
    pub outdated: bool,
    /// The id of the process that has failed the last deploy on its node.
    pub failed_pid: Option<u32>,
    /// What it uses. `None` without a process, or if its node does not say.
    pub usage: Option<CopyUsage>,
    /// Whether its processes have ended after `apolo stop`.
    pub stopped: bool,
    /// Its node's `--bot-release`.
    pub release: Option<String>,
}

/// What a copy does.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum CopyStatus {
    /// It does not have its guilds yet.
    #[default]
    Starting,
    /// It has its guilds.
    Ready,
    /// Its process has ended, and the next one is not ready yet.
    Crashed,
    /// It has been told to stop.
    Stopping,
    /// Its node is lost.
    Lost,
}

/// Decides whether a load balancer should send the visitors of the bot's own website to this machine.
pub(crate) fn copy_readiness(view: &StatusView) -> Readiness {
    // Without a lease, the node does not learn that its copy has been replaced.
    let mut conditions = of_the_node(view);
    conditions.retain(|condition| matches!(condition.name.as_str(), "lease" | "draining"));
    let mut rows =
        view.gateway.iter().flat_map(|gateway| &gateway.copies).flat_map(|copies| &copies.rows);
    let has_copy = rows.any(|row| row.node == view.node.name && row.status == CopyStatus::Ready);
    let count = if has_copy { "a" } else { "no" };
    conditions
        .push(condition("copy", has_copy, || format!("{count} copy of the bot is ready here")));
    let ready = conditions.iter().all(|condition| condition.holds);
    Readiness { ready, conditions, notes: Vec::new() }
}

/// Decides whether a rolling update may go on to the next node.
pub(crate) fn update_readiness(view: &StatusView) -> Readiness {
    let mut readiness = gateway_readiness(view);
    let obstacle =
        view.gateway.as_ref().and_then(|gateway| gateway.copies.as_ref()?.update_obstacle.clone());
    readiness.ready &= obstacle.is_none();
    readiness.conditions.extend(obstacle.map(|obstacle| condition("release", false, || obstacle)));
    readiness
}

impl CopiesView {
    /// Adds a warning that the machines do not all have the same code, if there is one.
    #[doc(hidden)]
    pub fn warn_of_other_code(&mut self, warning: Option<String>) {
        self.warnings.extend(warning.clone());
        self.code_differences.extend(warning);
    }

    /// Keeps at most `rows_max` rows, preferably those that need attention.
    pub fn abridge(&mut self, rows_max: usize) {
        self.rows.sort_by_key(|row| (row.status == CopyStatus::Ready, row.restarts == 0));
        self.rows.truncate(rows_max);
        self.rows.sort_by_key(|row| row.bot_shard);
    }

    /// Why a copy does not run, or not as it should.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let no_host = self.hosts.is_empty().then(|| {
            "no node can start the bot: start one with the bot's command after --".to_owned()
        });
        let differing = (!self.differing.is_empty()).then(|| {
            format!(
                "--bot-shards differs on {}; it takes effect when all nodes have it",
                self.differing.join(", ")
            )
        });
        // After a change of the token, the code is probably not at fault.
        let blames_code =
            self.token_changed_on.is_empty() && self.rows.iter().any(|row| row.outdated);
        let failure = if blames_code { self.deploy_failure.as_ref() } else { None };
        let mut usages = self.rows.iter().filter_map(|row| row.usage.as_ref());
        let failure = failure.or_else(|| usages.find_map(|usage| usage.deploy_failure.as_ref()));
        let ended = self.rows.iter().find_map(CopyRow::crash);
        let is_one_of_several = self.wanted > 1;
        let found = [
            no_host.map(Diagnosis::Note),
            ended.map(|sentence| Diagnosis::CopyEnded { sentence, is_one_of_several }),
            differing.map(Diagnosis::Note),
            failure.map(|why| Diagnosis::DeployFailed { why }),
        ];
        let warnings = self.warnings.iter().cloned().map(Diagnosis::Note);
        let stay = self.stay.clone().map(Diagnosis::StaysAtHome);
        found.into_iter().flatten().chain(warnings).chain(stay).map(Diagnosis::trouble).collect()
    }
}

impl CrashLoop {
    /// What crashes, and where.
    pub(super) fn summary(&self) -> String {
        let what = match &self.bot_shards[..] {
            [] => "the bot crashes".to_owned(),
            [only] => format!("bot shard {only} crashes"),
            several => format!("{} bot shards crash", several.len()),
        };
        format!("{what} at each start, on {}", list_names(self.nodes.iter().map(String::as_str)))
    }

    /// How often it has crashed.
    pub(super) fn rate(&self) -> String {
        format!("{} crashes in {} s", self.crashes, self.seconds)
    }
}

impl CopyRow {
    /// How messages call it.
    pub fn name(&self) -> String {
        match self.bot_shard {
            Some(index) => format!("bot shard {index} on {}", self.node),
            None => format!("the bot on {}", self.node),
        }
    }

    /// Its crash in words, until it is ready again.
    pub fn crash(&self) -> Option<String> {
        if self.status != CopyStatus::Crashed {
            return None;
        }
        let how = self.last_end.as_ref()?;
        Some(format!(
            "{} has ended ({how}), and is started again; `apolo logs` shows why",
            self.name()
        ))
    }
}

impl CopyStatus {
    /// Every status.
    pub const ALL: [Self; 5] =
        [Self::Starting, Self::Ready, Self::Crashed, Self::Stopping, Self::Lost];

    /// Its name in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Crashed => "crashed",
            Self::Stopping => "stopping",
            Self::Lost => "lost",
        }
    }
}
