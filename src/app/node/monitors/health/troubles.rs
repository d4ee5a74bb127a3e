//! Finds out what is wrong with the nodes, the cluster and the bot. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use super::wire::NodeSigns;
use apolo_ports::api::{Diagnosis, NodeDiagnosis, Trouble};
use apolo_ports::proxy::WithheldCommands;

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
    /// The name of a home for which a copy waits.
    pub(super) awaited_home: Option<String>,
    /// Why a copy does not start until the owner acts.
    pub(super) start_obstacle: Option<String>,
    /// The values of `--expect` and `--voters`.
    pub(super) expected_nodes: usize,
    pub(super) wanted_voters: usize,
    /// Where another process with this node's identity runs.
    pub(super) twin: Option<SocketAddr>,
    /// The warning about commands, if there is one.
    pub(super) fall: Option<String>,
}

/// The nodes with the trouble `botSilent`, by name, each with the bot shards that it is about.
#[derive(Debug, Default)]
pub(super) struct SilentCopies(BTreeMap<String, BTreeSet<u32>>);

impl SilentCopies {
    /// Whether this copy is one of them. An older node names no bot shard, so any of its copies may be silent.
    pub(super) fn has(&self, node: &str, bot_shard: Option<u32>) -> bool {
        self.0.get(node).is_some_and(|silent| {
            silent.is_empty() || bot_shard.is_none_or(|index| silent.contains(&index))
        })
    }
}

impl ObservedCluster {
    pub(super) fn silent_copies(&self) -> SilentCopies {
        let silent = self.nodes.iter().filter(|node| {
            matches!(
                node.of_its_bot(),
                Some(NodeDiagnosis::BotIgnoresPings | NodeDiagnosis::BotSilent { .. })
            )
        });
        SilentCopies(
            silent.map(|node| (node.name.clone(), node.signs.silent_bot_shards.clone())).collect(),
        )
    }

    /// All troubles: first those of the whole, then those of each node.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let absence = match (&self.awaited_home, &self.start_obstacle) {
            (Some(node), _) => Diagnosis::AwaitsHome { node },
            (None, Some(obstacle)) => Diagnosis::CannotStart { obstacle },
            (None, None) => Diagnosis::NoBot { starts_bot: self.starts_bot },
        };
        let bot = (self.botless_for >= ABSENT_FROM).then_some(absence);
        let fall = self.fall.as_deref().map(|sentence| Diagnosis::Commands { sentence });
        let (bot, fall) =
            if self.is_stopped { (Some(Diagnosis::BotStopped), None) } else { (bot, fall) };
        let whole = [self.of_the_voters(), self.of_the_members(), self.of_the_names(), bot, fall]
            .into_iter()
            .flatten();
        let of_nodes = self.nodes.iter().flat_map(ObservedNode::troubles);
        whole.map(Diagnosis::trouble).chain(of_nodes).collect()
    }

    /// Why the cluster is not the one that its owner believes to have.
    fn of_the_members(&self) -> Option<Diagnosis<'_>> {
        if let Some(twin) = self.twin {
            return Some(Diagnosis::CopiedData { twin });
        }
        let members = self.nodes.len();
        let expected = self.expected_nodes;
        if members < expected.min(VOTERS_SAFE) {
            return Some(Diagnosis::FewNodes { members, expected });
        }
        let learner = &self.nodes.iter().find(|node| !node.is_voter && !node.is_lost)?.name;
        (self.voters < self.wanted_voters.min(VOTERS_SAFE))
            .then_some(Diagnosis::FewVoters { learner })
    }

    /// A lost node does not count, because a new one with its name may be about to replace it.
    fn of_the_names(&self) -> Option<Diagnosis<'_>> {
        let mut counts = BTreeMap::<&str, usize>::new();
        self.nodes
            .iter()
            .filter(|node| !node.is_lost)
            .for_each(|node| *counts.entry(&node.name).or_default() += 1);
        let (name, nodes) = counts.into_iter().find(|(_, nodes)| *nodes > 1)?;
        Some(Diagnosis::SameName { name, nodes })
    }

    fn of_the_voters(&self) -> Option<Diagnosis<'_>> {
        let voters = self.voters;
        let needed = self.voters / 2 + 1;
        let has_lease = self.has_lease;
        let reached = voters.saturating_sub(self.unreached.len());
        if reached < needed {
            return Some(Diagnosis::NoQuorum { voters, unreached: &self.unreached });
        }
        let stalled = self.nodes.iter().filter(|node| {
            node.is_voter && node.stalled_for().is_some() && !self.unreached.contains(&node.name)
        });
        if reached.saturating_sub(stalled.count()) < needed {
            return Some(Diagnosis::NoCommits { has_lease });
        }
        let lasted = self.leaderless_for;
        (lasted >= ABSENT_FROM).then_some(Diagnosis::NoLeader { lasted, has_lease })
    }
}

impl ObservedNode {
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let signs = &self.signs;
        let found = [
            self.of_its_absence(),
            self.of_its_disk(),
            signs.shard_failure.as_deref().map(|why| NodeDiagnosis::ShardsFail { why }),
            self.of_its_bot(),
            signs.has_displaced_bot.then_some(NodeDiagnosis::BotDisplaced),
            signs.has_slow_client.then_some(NodeDiagnosis::ClientSlow),
            signs.withheld_commands.map(|withheld| match withheld {
                WithheldCommands::Unheld => NodeDiagnosis::UnheldWithheld,
                WithheldCommands::All => NodeDiagnosis::HeldWithheld,
            }),
            signs.bot_bypasses_api.then_some(NodeDiagnosis::RestBypassed),
            signs.starved_percent.map(|percent| NodeDiagnosis::Starved { percent }),
            signs.paused_ms.map(|ms| NodeDiagnosis::Paused { lasted: Duration::from_millis(ms) }),
            signs.renews_sessions.then_some(NodeDiagnosis::NewSessions),
            signs.webhook.as_ref().and_then(|webhook| {
                Some(NodeDiagnosis::WebhookFails { why: webhook.failure.as_ref()? })
            }),
        ];
        let losses = signs.losses.iter().filter_map(|loss| loss.trouble(&self.name));
        found
            .into_iter()
            .flatten()
            .map(|diagnosis| diagnosis.trouble(&self.name))
            .chain(losses)
            .collect()
    }

    fn of_its_absence(&self) -> Option<NodeDiagnosis<'_>> {
        let silent_for = Some(self.silent_for).filter(|silence| *silence >= SILENT_FROM);
        if self.is_lost {
            return Some(NodeDiagnosis::Lost { silent_for });
        }
        silent_for.map(|silent_for| NodeDiagnosis::Silent { silent_for })
    }

    fn of_its_disk(&self) -> Option<NodeDiagnosis<'_>> {
        if self.signs.is_disk_full {
            return Some(NodeDiagnosis::DiskFull);
        }
        if let Some(waited) = self.stalled_for() {
            return Some(NodeDiagnosis::DiskStalled { waited });
        }
        Some(NodeDiagnosis::DiskSlow { write_ms: self.signs.slow_write_ms? })
    }

    fn of_its_bot(&self) -> Option<NodeDiagnosis<'_>> {
        if self.signs.bot_ignores_pings {
            return Some(NodeDiagnosis::BotIgnoresPings);
        }
        match self.signs.bot_silent_ms {
            Some(ms @ BOT_SILENT_FROM_MS..) => {
                Some(NodeDiagnosis::BotSilent { silent_for: Duration::from_millis(ms) })
            }
            _ if self.signs.withholds_ready => Some(NodeDiagnosis::ReadyWithheld),
            _ => None,
        }
    }

    fn stalled_for(&self) -> Option<Duration> {
        self.signs.write_under_way_ms.filter(|ms| *ms >= STALLED_FROM_MS).map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::HealthStatus::Degraded;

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
        troubles
            .map(|trouble| format!("{} {}", trouble.kind, trouble.node.as_deref().unwrap_or("-")))
            .collect()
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
    fn only_the_copy_that_hangs_is_silent_unless_its_node_is_too_old_to_name_it() {
        let mut cluster = cluster();
        cluster.nodes[0].signs.bot_silent_ms = Some(200);
        cluster.nodes[0].signs.withholds_ready = true;
        cluster.nodes[1].signs.bot_silent_ms = Some(BOT_SILENT_FROM_MS);
        cluster.nodes[1].signs.silent_bot_shards = [1].into();
        cluster.nodes[2].signs.bot_silent_ms = Some(BOT_SILENT_FROM_MS);

        let silent = cluster.silent_copies();

        let of = |node| [Some(0), Some(1), None].map(|bot_shard| silent.has(node, bot_shard));
        assert_eq!(["a", "b", "c"].map(of), [[false; 3], [false, true, true], [true; 3]]);
    }

    #[test]
    fn a_cluster_that_survives_no_loss_against_its_settings_names_the_cause() {
        let mut cluster = ObservedCluster { expected_nodes: 3, wanted_voters: 3, ..cluster() };
        assert_eq!(cluster.troubles(), []);

        cluster.nodes[2].is_voter = false;
        cluster.voters = 2;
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
    fn nodes_with_one_name_are_told_to_set_another() {
        let mut cluster = cluster();

        cluster.nodes[2].name = "a".to_owned();

        let [only] = &cluster.troubles()[..] else { panic!("one trouble") };
        assert!(only.text.starts_with("2 nodes are called a,") && only.text.contains("--name"));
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
