//! Each trouble with its facts, and its kind, level and sentence.

use std::{net::SocketAddr, time::Duration};

use super::{Trouble, TroubleKind};
use crate::api::{CrashLoop, INVALID_BANNED, PathProblem, PathProblemKind};
use apolo_base::model::{
    Format,
    HealthStatus::{self, Critical, Degraded, Healthy},
    WrongClock,
};

/// What is wrong with the cluster or the bot. It becomes a [`Trouble`] of no particular node.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the sentences below say what each variant means")]
pub enum Diagnosis<'a> {
    NoQuorum { voters: usize, unreached: &'a [String] },
    NoCommits { has_lease: bool },
    NoLeader { lasted: Duration, has_lease: bool },
    CopiedData { twin: SocketAddr },
    FewNodes { members: usize, expected: usize },
    FewVoters { learner: &'a str },
    SameName { name: &'a str, nodes: usize },
    Format { written: Format, newest: Format, advice: String },
    Log { dropped_lines: u64 },

    BotStopped,
    NoBot { starts_bot: bool },
    AwaitsHome { node: &'a str },
    CannotStart { obstacle: &'a str },
    BotCrashes(&'a CrashLoop),
    CopyEnded { sentence: String, is_one_of_several: bool },
    DeployFailed { why: &'a str },
    Commands { sentence: &'a str },
    Unconnected { bot_shards: String, starts_bot: bool },
    Bypassed { nodes: &'a [String] },
    Behind { bot_shards: String },
    Loading { bot_shards: String },

    ShardsDown { missing: u32, total: u32, is_new: bool, level: HealthStatus },
    Flapping { shards: String, why: &'a str },
    GuildsSuspended { nodes: String, shards: String },
    RestBanned { nodes: &'a [String] },
    RestInvalid { count: u64, most: String },
    RestAlone { nodes: &'a [String] },

    StaysAtHome(String),
    Note(String),
}

/// What is wrong with one node, or with the bot on it.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the sentences below say what each variant means")]
pub enum NodeDiagnosis<'a> {
    Lost {
        silent_for: Option<Duration>,
    },
    Silent {
        silent_for: Duration,
    },
    ClockRefused(&'a WrongClock),
    DiskFull,
    DiskStalled {
        waited: Duration,
    },
    DiskSlow {
        write_ms: u64,
    },
    Starved {
        percent: u64,
    },
    Paused {
        lasted: Duration,
    },
    NewSessions,
    Path(&'a PathProblem),
    HistoryUnsaved {
        why: String,
    },
    WebhookFails {
        why: &'a str,
    },

    ReadyWithheld,
    BotIgnoresPings,
    BotSilent {
        silent_for: Duration,
    },
    BotDisplaced,
    ClientSlow,
    UnheldWithheld,
    HeldWithheld,
    RestBypassed,
    CopyFailed {
        why: &'a str,
        stops_update: bool,
    },
    Release {
        obstacle: String,
        has_failed: bool,
    },

    ShardsFail {
        why: &'a str,
    },
    ResumeRefused {
        shards: String,
    },
    EventsOmitted {
        shards: String,
    },
    /// Discord has ended live sessions with many unacknowledged events.
    SmallBuffer {
        shards: String,
    },
    PayloadSkipped {
        shards: String,
    },
}

type Description = (TroubleKind, HealthStatus, String);

impl Diagnosis<'_> {
    /// The trouble as the API shows it.
    #[must_use]
    pub fn trouble(self) -> Trouble {
        let (kind, level, text) = self.describe();
        Trouble::new(kind, None, level, text)
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row for each trouble")]
    fn describe(self) -> Description {
        use TroubleKind as Kind;
        match self {
            Self::NoQuorum { voters, unreached } => {
                let reached = voters.saturating_sub(unreached.len());
                let needed = voters / 2 + 1;
                let text = format!(
                    "no quorum: this node reaches {reached} of {voters} voters and needs {needed}, so its events wait; \
                     start {}, or repair the network",
                    unreached.join(", ")
                );
                (Kind::NoQuorum, Critical, text)
            }
            Self::NoCommits { has_lease } => {
                let effect = without_commits(has_lease);
                let text = format!("nothing can be committed until a disk takes writes: {effect}");
                (Kind::NoCommits, Degraded, text)
            }
            Self::NoLeader { lasted, has_lease } => {
                let seconds = lasted.as_secs();
                let effect = without_commits(has_lease);
                let text = format!("this node has reached no leader for {seconds} s: {effect}");
                (Kind::NoLeader, Degraded, text)
            }
            Self::CopiedData { twin } => {
                let text = format!(
                    "the node at {twin} has a copy of this node's data directory, so both run the bot: on all machines \
                     but one, stop apolo, delete the data directory (apolo-data), and start apolo again"
                );
                (Kind::CopiedData, Degraded, text)
            }
            Self::FewNodes { members, expected } => {
                let text = format!(
                    "the cluster has only {members} of the {expected} nodes that --expect names, so it survives no loss: \
                     start the others; if they run, `apolo status` there says why they have not joined"
                );
                (Kind::FewNodes, Degraded, text)
            }
            Self::FewVoters { learner } => {
                let text = format!(
                    "{learner} does not vote yet, so the loss of a voter would stop the cluster: wait until it has caught \
                     up, which usually takes seconds"
                );
                (Kind::FewVoters, Degraded, text)
            }
            Self::SameName { name, nodes } => {
                let text = format!(
                    "{nodes} nodes are called {name}, so no message can say which one it means: restart each with a \
                     --name of its own"
                );
                (Kind::SameName, Healthy, text)
            }
            Self::Format { written, newest, advice } => {
                let text = format!(
                    "the cluster writes data format {written} instead of {newest}: {advice}"
                );
                (Kind::Format, Healthy, text)
            }
            Self::Log { dropped_lines } => {
                let text = format!(
                    "this node's log is blocked or fails: {dropped_lines} lines were dropped"
                );
                (Kind::Log, Healthy, text)
            }
            Self::BotStopped => {
                let text = "the bot is stopped, and its events wait: run `apolo start`";
                (Kind::BotStopped, Degraded, text.to_owned())
            }
            Self::NoBot { starts_bot } => {
                let text = if starts_bot {
                    "the bot is not connected, so no command is answered: apolo is starting it; if this lasts, see \
                     `apolo logs`"
                } else {
                    "the bot has no process at all, so no command is answered: start it"
                };
                (Kind::NoBot, Critical, text.to_owned())
            }
            Self::AwaitsHome { node } => {
                let text = format!(
                    "the bot is not connected, so no command is answered: it waits for its home, {node}; to start it \
                     elsewhere without its data, run `apolo start --on NODE`"
                );
                (Kind::NoBot, Critical, text)
            }
            Self::CannotStart { obstacle } => {
                (Kind::NoBot, Critical, format!("no command is answered: {obstacle}"))
            }
            Self::BotCrashes(crashes) => {
                (Kind::BotCrashes, Degraded, format!("{}; {}", crashes.summary(), crashes.rate()))
            }
            // The crash of one of several bot shards says which one it is, so no other trouble stands for it.
            Self::CopyEnded { sentence, is_one_of_several } => {
                let kind = if is_one_of_several { Kind::BotShardEnded } else { Kind::CopyEnded };
                (kind, Degraded, sentence)
            }
            Self::DeployFailed { why } => {
                let text = format!(
                    "the last deploy has failed: {why}; a restart or a move would run that code, so fix or restore it, \
                     and deploy"
                );
                (Kind::DeployFailed, Healthy, text)
            }
            Self::Commands { sentence } => (Kind::Commands, Degraded, sentence.to_owned()),
            Self::Unconnected { bot_shards, starts_bot } => {
                let advice = if starts_bot { "" } else { ": start the bot's processes" };
                let text =
                    format!("no process is connected for {bot_shards}, so events wait{advice}");
                (Kind::Unconnected, Degraded, text)
            }
            Self::Bypassed { nodes } => {
                let text = format!(
                    "the events of {} don't reach the gateway: stop the processes that are connected there to \
                     --bot-addr in the group bot",
                    nodes.join(", ")
                );
                (Kind::Bypassed, Degraded, text)
            }
            Self::Behind { bot_shards } => {
                let text = format!(
                    "events of {bot_shards} have waited for over a minute: a process hangs or is too slow"
                );
                (Kind::Behind, Degraded, text)
            }
            Self::Loading { bot_shards } => {
                let text = format!("events of {bot_shards} wait until the process has its guilds");
                (Kind::Loading, Degraded, text)
            }
            Self::ShardsDown { missing, total, is_new, level } => {
                let kind = if is_new { Kind::ShardsUnstarted } else { Kind::ShardsDown };
                let verb = if missing == 1 { "is" } else { "are" };
                (kind, level, format!("{missing} of {total} shards {verb} not connected"))
            }
            Self::Flapping { shards, why } => {
                let text = format!(
                    "shards that reconnected repeatedly in the last 10 minutes: {shards}; why the first did: {why}"
                );
                (Kind::Flapping, Healthy, text)
            }
            Self::GuildsSuspended { nodes, shards } => {
                let text = format!(
                    "the disk of {nodes} is nearly full or can't be written, so a bot that starts gets no guilds or \
                     outdated ones of these shards: {shards}; make room or enlarge the volume"
                );
                (Kind::GuildsSuspended, Degraded, text)
            }
            Self::RestBanned { nodes } => {
                let nodes = nodes.join(", ");
                let text = format!(
                    "Discord has banned the address of {nodes}, so REST requests fail there"
                );
                (Kind::RestBanned, Degraded, text)
            }
            Self::RestInvalid { count, most } => {
                let text = format!(
                    "Discord has answered {count} REST requests with 401, 403 or 429 in ten minutes{most}; it bans an \
                     address at {INVALID_BANNED}"
                );
                (Kind::RestInvalid, Degraded, text)
            }
            Self::RestAlone { nodes } => {
                let text = format!(
                    "REST limits are not shared with {}: the leader is away, or has an older version",
                    nodes.join(", ")
                );
                (Kind::RestAlone, Healthy, text)
            }
            Self::StaysAtHome(text) => (Kind::StaysWithData, Healthy, text),
            Self::Note(text) => (Kind::Note, Healthy, text),
        }
    }
}

impl NodeDiagnosis<'_> {
    /// The trouble of the node with this name, as the API shows it.
    #[must_use]
    pub fn trouble(self, node: &str) -> Trouble {
        let why = match self {
            Self::ShardsFail { why } | Self::CopyFailed { why, .. } => Some(why.to_owned()),
            _ => None,
        };
        let (kind, level, text) = self.describe(node);
        Trouble { why, ..Trouble::new(kind, Some(node), level, text) }
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row for each trouble")]
    fn describe(self, node: &str) -> Description {
        use TroubleKind as Kind;
        match self {
            Self::Lost { silent_for } => {
                let since = silent_for.map(|duration| format!(", and {}", silence(duration)));
                (Kind::Lost, Degraded, format!("{node} is lost{}", since.unwrap_or_default()))
            }
            Self::Silent { silent_for } => {
                (Kind::Silent, Degraded, format!("{node} {}", silence(silent_for)))
            }
            Self::ClockRefused(clock) => {
                let text = format!(
                    "{clock}; set it right, for example with an NTP client: until then, certificates are refused, and \
                     that node is cut off"
                );
                (Kind::ClockRefused, Degraded, text)
            }
            Self::DiskFull => {
                let text = format!("the disk of {node} is full, so it stores nothing: make room");
                (Kind::DiskFull, Degraded, text)
            }
            Self::DiskStalled { waited } => {
                let seconds = waited.as_secs();
                let text =
                    format!("the disk of {node} is stalled: a write has waited for {seconds} s");
                (Kind::DiskStalled, Degraded, text)
            }
            Self::DiskSlow { write_ms } => {
                let text =
                    format!("the disk of {node} is slow: recent writes took {write_ms} ms each");
                (Kind::DiskSlow, Healthy, text)
            }
            Self::Starved { percent } => {
                let text = format!(
                    "{node} is short of processor time: it waits for {percent} % of the time"
                );
                (Kind::Starved, Healthy, text)
            }
            Self::Paused { lasted } => {
                let seconds = lasted.as_secs_f64();
                let text = format!(
                    "{node} was paused for {seconds:.1} s: it was frozen, or got no processor time"
                );
                (Kind::Paused, Healthy, text)
            }
            Self::NewSessions => {
                let text = format!(
                    "{node} was started with --new-sessions: remove the flag, or a start after a resharding may undo \
                     that and drop every session"
                );
                (Kind::NewSessions, Healthy, text)
            }
            Self::Path(problem) => {
                let (kind, level) = match problem.kind {
                    PathProblemKind::NoGateway => (Kind::NoGateway, Degraded),
                    PathProblemKind::NoApi => (Kind::NoApi, Degraded),
                    PathProblemKind::LinkDown => (Kind::LinkDown, Degraded),
                    PathProblemKind::LinkSlow => (Kind::LinkSlow, Healthy),
                };
                (kind, level, problem.to_string())
            }
            Self::HistoryUnsaved { why } => {
                let text = format!(
                    "{node} can't save its events and the bot's output, so a restart loses them: {why}"
                );
                (Kind::HistoryUnsaved, Healthy, text)
            }
            Self::WebhookFails { why } => {
                (Kind::WebhookFails, Healthy, format!("the webhook of {node} fails: {why}"))
            }
            Self::ReadyWithheld => {
                let text = format!(
                    "a new process of the bot at {node} gets no READY yet, because no node reaches Discord's gateway or \
                     its API: it goes on by itself when Discord answers"
                );
                (Kind::ReadyWithheld, Degraded, text)
            }
            Self::BotIgnoresPings => {
                let text = format!(
                    "the bot at {node} gets no guilds and no events, because its library answers no WebSocket ping: see \
                     docs/other-libraries.md"
                );
                (Kind::BotSilent, Degraded, text)
            }
            Self::BotSilent { silent_for } => {
                let text = format!(
                    "a process of the bot at {node} has answered nothing for {} s: it hangs, or its event loop is blocked",
                    silent_for.as_secs()
                );
                (Kind::BotSilent, Degraded, text)
            }
            Self::BotDisplaced => {
                let text = format!(
                    "a connection of the bot at {node} gets no events, because another has replaced it: stop the old \
                     process; if the bot logs in twice, use one client, or start it with `apolo run`"
                );
                (Kind::BotDisplaced, Healthy, text)
            }
            Self::ClientSlow => {
                let text = format!(
                    "an extra client of the bot at {node} has lost events, because it read them too slowly: give it \
                     fewer intents"
                );
                (Kind::ClientSlow, Degraded, text)
            }
            Self::UnheldWithheld => {
                let text = format!(
                    "the bot at {node} has crashed after commands that had waited for it, so such commands are dropped \
                     unless they are held, until a process has worked for a minute"
                );
                (Kind::CommandsWithheld, Degraded, text)
            }
            Self::HeldWithheld => {
                let text = format!(
                    "the bot at {node} has crashed twice after commands that had waited for it, so it gets no held \
                     commands until a deploy, or for an hour"
                );
                (Kind::CommandsWithheld, Degraded, text)
            }
            Self::RestBypassed => {
                let text = format!(
                    "the REST requests of the bot at {node} bypass the node, so its held commands can't run"
                );
                (Kind::RestBypassed, Degraded, text)
            }
            Self::CopyFailed { why, stops_update } => {
                let (level, advice) = if stops_update {
                    (Degraded, ", so do not continue an update")
                } else {
                    (Healthy, "")
                };
                let text = format!(
                    "the last copy of the bot on {node} has failed{advice}: {why}; see `apolo logs`, and after a fix \
                     restart that node or run `apolo deploy`"
                );
                (Kind::CopyFailed, level, text)
            }
            Self::Release { obstacle, has_failed } => {
                (if has_failed { Kind::CopyFailed } else { Kind::NewRelease }, Degraded, obstacle)
            }
            Self::ShardsFail { why } => (
                Kind::ShardsFail,
                Degraded,
                format!("shards on {node} keep failing to connect to Discord: {why}"),
            ),
            // A new session brings all guilds, so nothing stays wrong.
            Self::ResumeRefused { shards } => {
                let text = format!(
                    "Discord refused to resume {shards} on {node} after a move or a restart, so events may be lost: the \
                     RESUME came too late, from another address, or beside an open socket; `apolo doctor --live` shows \
                     what Discord accepts"
                );
                (Kind::ResumeRefused, Healthy, text)
            }
            Self::EventsOmitted { shards } => {
                let text = format!(
                    "Discord left out the oldest events when it resumed {shards} on {node}, so the bot's cache may be \
                     stale: a restart of the bot renews it"
                );
                (Kind::EventsOmitted, Degraded, text)
            }
            Self::SmallBuffer { shards } => {
                let text = format!(
                    "Discord ended the session of {shards} on {node} with many unacknowledged events, so events may be \
                     lost, and heartbeats now come sooner: if it happens again, set `--heartbeats last`"
                );
                (Kind::SmallBuffer, Healthy, text)
            }
            Self::PayloadSkipped { shards } => {
                let text = format!(
                    "a payload for {shards} on {node} was too large, too deep or damaged, so the bot lacks an event or \
                     a guild: the node's log names it"
                );
                (Kind::PayloadSkipped, Degraded, text)
            }
        }
    }
}

const fn without_commits(has_lease: bool) -> &'static str {
    if has_lease {
        "running shards go on delivering events, but failovers, new sessions and writes wait"
    } else {
        "this node's events wait"
    }
}

fn silence(lasted: Duration) -> String {
    format!("has not answered for {} s: it is down, paused or cut off", lasted.as_secs())
}
