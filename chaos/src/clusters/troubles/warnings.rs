//! Reads the warnings of each node's status, and notes when one names the cause.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use apolo::http::Readiness;
use harness::http::read_json;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Trouble, stage::Roles};

const READ_EVERY: Duration = Duration::from_millis(500);

/// A warning names a kind of cause if it has one of these.
const DISK: &[&str] = &["disk", "sync"];
const LINK: &[&str] = &["link", "reach", "round trip", "lost", "not answer", "silent", "quorum"];
const DISCORD: &[&str] = &["Discord"];

/// What a warning must name.
pub(super) struct Cause {
    words: &'static [&'static str],
    nodes: Vec<String>,
}

/// What one node has said.
#[derive(Default)]
pub(super) struct NodeWarnings {
    pub(super) named_after: Option<Duration>,
    pub(super) texts: Vec<String>,
}

impl Cause {
    /// `None` if the trouble has no lasting cause in a disk, a link or Discord.
    pub(super) fn of(trouble: Trouble, roles: Roles, names: &[String]) -> Option<Self> {
        use Trouble as T;
        let Roles { leader, entry, follower } = roles;
        let all = (0..names.len()).collect();
        let (words, nodes) = match trouble {
            T::FollowerDisk => (DISK, vec![follower]),
            T::LeaderDisk => (DISK, vec![leader]),
            T::AllDisks | T::SlowSyncsForm | T::SlowSyncsKill | T::DiskFull => (DISK, all),
            T::RoundTrip80 | T::RoundTrip150 | T::Lossy | T::NoQuorum => (LINK, all),
            T::FollowerLink => (LINK, vec![entry, follower]),
            T::LeaderLink => (LINK, vec![entry, leader]),
            T::EntryAlone => (LINK, vec![entry]),
            T::EntryDiscord => (DISCORD, vec![entry]),
            T::FollowerDiscord => (DISCORD, vec![follower]),
            T::DiscordRefuses => (DISCORD, all),
            T::EntryPause
            | T::RestartAll
            | T::Upgrade
            | T::Deploy
            | T::KillFollower
            | T::KillLeader
            | T::Busy => return None,
        };
        Some(Self { words, nodes: nodes.into_iter().map(|nth| names[nth].clone()).collect() })
    }

    /// A troubled node need not say its own name.
    fn is_named(&self, speaker: &str, text: &str) -> bool {
        self.words.iter().any(|word| text.contains(word))
            && self.nodes.iter().any(|node| node == speaker || text.contains(node))
    }
}

/// Collects the failed conditions and the warnings of `/ready`, which `apolo status` prints, until `stop`.
pub(super) async fn watch(
    name: &str,
    address: SocketAddr,
    cause: Option<&Cause>,
    stop: &CancellationToken,
) -> NodeWarnings {
    let began = Instant::now();
    let mut seen = BTreeSet::new();
    let mut said = NodeWarnings::default();
    while stop.run_until_cancelled(sleep(READ_EVERY)).await.is_some() {
        let Some(ready) = read_json::<Readiness>(address, "/ready").await else { continue };
        let failed = ready
            .conditions
            .into_iter()
            .filter(|condition| !condition.holds)
            .map(|condition| condition.detail);
        for text in failed.chain(ready.notes) {
            let after = began.elapsed();
            let names = cause.is_some_and(|cause| cause.is_named(name, &text));
            said.named_after = said.named_after.or_else(|| names.then_some(after));
            // A text that differs only in its numbers is the same warning.
            let words = text
                .split(' ')
                .filter(|word| !word.trim_start_matches('(').starts_with(char::is_numeric));
            if seen.insert(words.collect::<String>()) {
                let mark = if names { '*' } else { ' ' };
                said.texts.push(format!("{name} {:>5.1} s {mark} {text}", after.as_secs_f64()));
            }
        }
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_must_name_both_the_node_and_the_kind_of_cause() {
        let cause = Cause { words: DISK, nodes: vec!["node-2".to_owned()] };

        assert!(cause.is_named("node-1", "the disk of node-2 stalls"));
        assert!(cause.is_named("node-2", "the disk stalls"));
        assert!(!cause.is_named("node-1", "the disk of node-3 stalls"));
        assert!(!cause.is_named("node-1", "node-2 does not renew the lease"));
    }
}
