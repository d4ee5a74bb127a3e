//! Puts into words what is wrong with the nodes, the cluster and the bot. Pure.

use std::{net::SocketAddr, time::Duration};

use super::wire::NodeSigns;
use apolo_base::model::HealthStatus::{self, Critical, Degraded, Healthy};
use apolo_ports::api::Trouble;

/// A node of which nothing was heard for this long is silent. News through another node may be two rounds old.
pub(super) const SILENT_FROM: Duration = Duration::from_secs(5);

/// A write that has taken this long is stalled, as for `/ready`.
const STALLED_FROM_MS: u64 = 2_000;

/// A bot that has read nothing for this long misses commands.
pub(super) const BOT_SILENT_FROM_MS: u64 = 3_000;

/// A shorter time without a leader or without the bot is an election or a reconnect.
pub(super) const ABSENT_FROM: Duration = Duration::from_secs(3);

/// Fewer voters survive no loss.
const VOTERS_SAFE: usize = 3;

/// The kind of the trouble that the timeline also reports.
pub(super) const NO_BOT: &str = "noBot";

/// What is known of a node.
#[derive(Clone, Debug, Default)]
pub(super) struct ObservedNode {
    pub(super) name: String,
    pub(super) is_voter: bool,
    pub(super) is_lost: bool,
    pub(super) silent_for: Duration,
    /// Empty if the node is silent.
    pub(super) signs: NodeSigns,
}

/// What is known of the cluster.
#[derive(Debug, Default)]
pub(super) struct ObservedCluster {
    pub(super) nodes: Vec<ObservedNode>,
    pub(super) voters: usize,
    /// The voters that this node is not connected to.
    pub(super) unreached: Vec<String>,
    pub(super) has_lease: bool,
    pub(super) leaderless_for: Duration,
    pub(super) botless_for: Duration,
    /// Whether a node has the bot's command, so that the operator must not start the bot.
    pub(super) starts_bot: bool,
    /// Whether the operator has stopped the bot.
    pub(super) is_stopped: bool,
    /// Whether a copy waits for its machine.
    pub(super) waits_for_host: bool,
    /// The values of `--expect` and `--voters`.
    pub(super) expected_nodes: usize,
    pub(super) wanted_voters: usize,
    /// Where another process with this node's identity runs.
    pub(super) twin: Option<SocketAddr>,
    /// The warning about commands, if there is one.
    pub(super) fall: Option<String>,
}

impl ObservedCluster {
    /// All troubles: first those of the whole, then those of each node.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let bot = (self.botless_for >= ABSENT_FROM).then(|| {
            let text = if self.waits_for_host {
                "the bot is not connected, so no command is answered: it waits for its machine"
            } else if self.starts_bot {
                "the bot is not connected, so no command is answered: apolo is starting it; if this lasts, see `apolo logs`"
            } else {
                "the bot has no process at all, so no command is answered: start it"
            };
            trouble(NO_BOT, Critical, text.to_owned())
        });
        let fall = self.fall.clone().map(|text| trouble("commands", Degraded, text));
        let stopped = || {
            trouble(
                "botStopped",
                Degraded,
                "the bot is stopped, and its events wait: run `apolo start`".to_owned(),
            )
        };
        let (bot, fall) = if self.is_stopped { (Some(stopped()), None) } else { (bot, fall) };
        let whole = [self.of_the_voters(), self.of_the_members(), bot, fall].into_iter().flatten();
        whole.chain(self.nodes.iter().flat_map(ObservedNode::troubles)).collect()
    }

    /// Why the cluster is not the one that its owner believes to have.
    fn of_the_members(&self) -> Option<Trouble> {
        let (members, expected) = (self.nodes.len(), self.expected_nodes);
        let learners = self.nodes.iter().filter(|it| !it.is_voter && !it.is_lost);
        let learner = learners.map(|it| &it.name).next();
        let (kind, text) = if let Some(twin) = self.twin {
            let text = format!(
                "the node at {twin} has a copy of this node's data directory, so both run the bot: on all machines but \
                 one, stop apolo, delete the data directory (apolo-data), and start apolo again"
            );
            ("copiedData", text)
        } else if members < expected.min(VOTERS_SAFE) {
            let text = format!(
                "the cluster has only {members} of the {expected} nodes that --expect names, so it survives no loss: \
                 start the others; if they run, `apolo status` there says why they have not joined"
            );
            ("fewNodes", text)
        } else {
            let name = learner.filter(|_| self.voters < self.wanted_voters.min(VOTERS_SAFE))?;
            let text = format!(
                "{name} does not vote yet, so the loss of a voter would stop the cluster: wait until it has caught up, \
                 which usually takes seconds"
            );
            ("fewVoters", text)
        };
        Some(trouble(kind, Degraded, text))
    }

    fn of_the_voters(&self) -> Option<Trouble> {
        let (voters, needed) = (self.voters, self.voters / 2 + 1);
        let reached = voters.saturating_sub(self.unreached.len());
        if reached < needed {
            let text = format!(
                "no quorum: this node reaches {reached} of {voters} voters and needs {needed}, so its events wait; start \
                 {}, or repair the network",
                self.unreached.join(", ")
            );
            return Some(trouble("noQuorum", Critical, text));
        }
        let effect = if self.has_lease {
            "running shards go on delivering events, but failovers, new sessions and writes wait"
        } else {
            "this node's events wait"
        };
        let stalled = self.nodes.iter().filter(|node| {
            node.is_voter && node.stalled_ms().is_some() && !self.unreached.contains(&node.name)
        });
        if reached.saturating_sub(stalled.count()) < needed {
            let text = format!("nothing can be committed until a disk takes writes: {effect}");
            return Some(trouble("noCommits", Degraded, text));
        }
        (self.leaderless_for >= ABSENT_FROM).then(|| {
            let seconds = self.leaderless_for.as_secs();
            let text = format!("this node has reached no leader for {seconds} s: {effect}");
            trouble("noLeader", Degraded, text)
        })
    }
}

impl ObservedNode {
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let found = [
            self.of_its_absence(),
            self.of_its_disk(),
            self.of_its_bot(),
            self.of_a_displaced_bot(),
            self.of_a_slow_client(),
            self.of_starvation(),
            self.of_a_pause(),
            self.of_its_flags(),
        ];
        let named = |trouble| Trouble { node: Some(self.name.clone()), ..trouble };
        let losses = self.signs.losses.iter().filter_map(|loss| loss.trouble(&self.name));
        found.into_iter().flatten().chain(losses).map(named).collect()
    }

    fn of_its_absence(&self) -> Option<Trouble> {
        let (name, seconds) = (&self.name, self.silent_for.as_secs());
        let silence = format!("has not answered for {seconds} s: it is down, paused or cut off");
        let (kind, text) = match (self.is_lost, self.silent_for >= SILENT_FROM) {
            (true, true) => ("lost", format!("{name} is lost, and {silence}")),
            (true, false) => ("lost", format!("{name} is lost")),
            (false, true) => ("silent", format!("{name} {silence}")),
            (false, false) => return None,
        };
        Some(trouble(kind, Degraded, text))
    }

    fn of_its_disk(&self) -> Option<Trouble> {
        let name = &self.name;
        if self.signs.is_disk_full {
            let text = format!("the disk of {name} is full, so it stores nothing: make room");
            return Some(trouble("diskFull", Degraded, text));
        }
        if let Some(ms) = self.stalled_ms() {
            let text =
                format!("the disk of {name} is stalled: a write has waited for {} s", ms / 1_000);
            return Some(trouble("diskStalled", Degraded, text));
        }
        let ms = self.signs.slow_write_ms?;
        let text = format!("the disk of {name} is slow: recent writes took {ms} ms each");
        Some(trouble("diskSlow", Healthy, text))
    }

    fn of_its_bot(&self) -> Option<Trouble> {
        if self.signs.bot_ignores_pings {
            let text = format!(
                "the bot at {} gets no guilds and no events, because its library answers no WebSocket ping: see \
                 docs/other-libraries.md",
                self.name
            );
            return Some(trouble("botSilent", Degraded, text));
        }
        let ms = self.signs.bot_silent_ms.filter(|ms| *ms >= BOT_SILENT_FROM_MS)?;
        let (name, seconds) = (&self.name, ms / 1_000);
        let text = format!(
            "a process of the bot at {name} has answered nothing for {seconds} s: it hangs, or its event loop is blocked"
        );
        Some(trouble("botSilent", Degraded, text))
    }

    fn of_a_displaced_bot(&self) -> Option<Trouble> {
        let name = self.signs.has_displaced_bot.then_some(&self.name)?;
        let text = format!(
            "a connection of the bot at {name} gets no events, because another has replaced it: stop the old process; \
             if the bot logs in twice, use one client, or start it with `apolo run`"
        );
        Some(trouble("botDisplaced", Healthy, text))
    }

    fn of_a_slow_client(&self) -> Option<Trouble> {
        let name = self.signs.has_slow_client.then_some(&self.name)?;
        let text = format!(
            "an extra client of the bot at {name} has lost events, because it read them too slowly: give it fewer intents"
        );
        Some(trouble("clientSlow", Degraded, text))
    }

    fn of_starvation(&self) -> Option<Trouble> {
        let (name, percent) = (&self.name, self.signs.starved_percent?);
        let text =
            format!("{name} is short of processor time: it waits for {percent} % of the time");
        Some(trouble("starved", Healthy, text))
    }

    fn of_a_pause(&self) -> Option<Trouble> {
        let name = &self.name;
        let seconds = Duration::from_millis(self.signs.paused_ms?).as_secs_f64();
        let text = format!(
            "{name} was paused for {seconds:.1} s: it was frozen, or got no processor time"
        );
        Some(trouble("paused", Healthy, text))
    }

    fn of_its_flags(&self) -> Option<Trouble> {
        let name = self.signs.renews_sessions.then_some(&self.name)?;
        let text = format!(
            "{name} was started with --new-sessions: remove the flag, or a start after a resharding may undo that and drop every session"
        );
        Some(trouble("newSessions", Healthy, text))
    }

    fn stalled_ms(&self) -> Option<u64> {
        self.signs.write_under_way_ms.filter(|ms| *ms >= STALLED_FROM_MS)
    }
}

/// The trouble of a node that has dropped this many lines since its log last worked.
pub(super) fn of_the_log(dropped: u64) -> Option<Trouble> {
    (dropped > 0).then(|| {
        let text = format!("this node's log is blocked or fails: {dropped} lines were dropped");
        trouble("log", Healthy, text)
    })
}

pub(super) fn trouble(kind: &str, level: HealthStatus, text: String) -> Trouble {
    Trouble { kind: kind.to_owned(), node: None, level, text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ObservedCluster {
        let node = |name: &str| ObservedNode {
            name: name.to_owned(),
            is_voter: true,
            ..ObservedNode::default()
        };
        let nodes = ["a", "b", "c"].map(node).to_vec();
        ObservedCluster { nodes, voters: 3, has_lease: true, ..ObservedCluster::default() }
    }

    fn kinds(cluster: &ObservedCluster) -> Vec<String> {
        let troubles = cluster.troubles().into_iter();
        troubles.map(|it| format!("{} {}", it.kind, it.node.as_deref().unwrap_or("-"))).collect()
    }

    #[test]
    fn each_trouble_names_its_node() {
        let mut cluster = cluster();
        cluster.nodes[0].signs.write_under_way_ms = Some(50);
        assert_eq!(cluster.troubles(), []);

        cluster.nodes[0].signs.slow_write_ms = Some(120);
        cluster.nodes[0].signs.paused_ms = Some(3_000);
        cluster.nodes[1].signs.write_under_way_ms = Some(2_000);
        cluster.nodes[0].signs.starved_percent = Some(40);
        cluster.nodes[2].silent_for = SILENT_FROM;

        assert_eq!(
            kinds(&cluster),
            ["diskSlow a", "starved a", "paused a", "diskStalled b", "silent c"]
        );
    }

    #[test]
    fn a_bot_that_hangs_is_not_healthy_long_before_it_is_restarted() {
        let mut cluster = cluster();

        cluster.nodes[0].signs.bot_silent_ms = Some(200);
        cluster.nodes[1].signs.bot_silent_ms = Some(BOT_SILENT_FROM_MS);

        assert_eq!(kinds(&cluster), ["botSilent b"]);
        assert_eq!(cluster.troubles()[0].level, Degraded);
    }

    #[test]
    fn a_cluster_that_survives_no_loss_against_its_settings_names_the_cause() {
        let mut cluster = ObservedCluster { expected_nodes: 3, wanted_voters: 3, ..cluster() };
        assert_eq!(cluster.troubles(), []);

        (cluster.nodes[2].is_voter, cluster.voters) = (false, 2);
        assert!(cluster.troubles()[0].text.starts_with("c does not vote yet"));
        cluster.wanted_voters = 1;
        assert_eq!(cluster.troubles(), []);

        cluster.nodes.truncate(1);
        cluster.voters = 1;
        assert_eq!(kinds(&cluster), ["fewNodes -"]);
        cluster.twin = Some(SocketAddr::from(([10, 0, 0, 2], 7400)));
        assert_eq!(kinds(&cluster), ["copiedData -"]);
    }

    #[test]
    fn without_commits_events_go_on_and_without_a_quorum_they_wait() {
        let mut cluster = ObservedCluster { leaderless_for: Duration::from_secs(60), ..cluster() };
        assert!(cluster.troubles()[0].text.contains("no leader for 60 s: running shards go on"));

        cluster.nodes[0].signs.write_under_way_ms = Some(9_000);
        cluster.unreached.push("b".to_owned());
        assert_eq!(kinds(&cluster), ["noCommits -", "diskStalled a"]);

        cluster.unreached.push("c".to_owned());
        assert!(cluster.troubles()[0].text.contains("so its events wait; start b, c"));
    }
}
