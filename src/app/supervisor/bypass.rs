//! Notices that a new process has a gateway connection of its own, so that it handles the old one's events too.
//!
//! Two observations must agree. The process has a connection to the gateway's address, and Discord has counted an IDENTIFY that
//! the cluster has not sent. The connection alone may carry requests to the API. The IDENTIFY alone may be another
//! program's, so it only causes a warning.

use std::{future::pending, mem, sync::Arc, time::Duration};

use tokio::time::sleep;

use super::Launcher;
use crate::app::node::{DiscordLogins, LoginCount};
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;

/// How often to look. Each look is a request to Discord, and it takes two to find a process.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// These last as long as a deploy's new process may take.
const LOOKS_MAX: usize = 180;

/// Watches one process, with its children.
#[derive(Clone, Debug)]
pub(super) struct BypassWatch {
    pub(super) launcher: Arc<dyn Launcher>,
    pub(super) logins: DiscordLogins,
    pub(super) process: u32,
}

/// What the looks so far have shown. Pure.
#[derive(Debug)]
struct BypassObservations {
    /// The count from before the process had its connection.
    before: Option<LoginCount>,
    has_looked: bool,
    had_both_signs: bool,
}

/// Who has logged in at Discord, besides the cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ForeignLogin {
    ThisProcess,
    Unknown,
}

impl BypassWatch {
    /// Waits until the process is found. One that has logged in at the node never is.
    pub(super) async fn until_found(self, has_logged_in: impl Fn() -> bool) {
        let mut observation = BypassObservations::new(self.logins.known());
        let mut has_warned = false;
        for _ in 0..LOOKS_MAX {
            if has_logged_in() {
                break;
            }
            if let Some(count) = self.logins.ask().await {
                match observation.observe(count, self.is_connected().await) {
                    Some(ForeignLogin::ThisProcess) if !has_logged_in() => return,
                    Some(ForeignLogin::Unknown) if !mem::replace(&mut has_warned, true) => warn!(
                        "another program has logged in at Discord with the bot's token; if that is the new process, as under sudo or docker, events are handled twice"
                    ),
                    Some(_) | None => {}
                }
            }
            sleep(LOOK_EVERY).await;
        }
        pending().await
    }

    async fn is_connected(&self) -> bool {
        let launcher = Arc::clone(&self.launcher);
        let process = self.process;
        let peers = spawn_blocking(move || launcher.peers(process)).await.unwrap_or_default();
        !peers.is_empty()
            && self.logins.gateway_addresses().await.iter().any(|address| peers.contains(address))
    }
}

impl BypassObservations {
    const fn new(known: Option<LoginCount>) -> Self {
        Self { before: known, has_looked: false, had_both_signs: false }
    }

    /// Takes the next look. `is_connected` is later than `count`. Both observations must last for two looks, because a step of a
    /// build may log in briefly.
    fn observe(&mut self, count: LoginCount, is_connected: bool) -> Option<ForeignLogin> {
        let has_foreign = count.has_foreign_since(*self.before.get_or_insert(count));
        let had_both = mem::replace(&mut self.had_both_signs, has_foreign && is_connected);
        let has_looked = mem::replace(&mut self.has_looked, true);
        if is_connected {
            return (has_foreign && had_both).then_some(ForeignLogin::ThisProcess);
        }
        self.before = Some(count);
        (has_foreign && has_looked).then_some(ForeignLogin::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::{ForeignLogin::*, *};

    /// Each look has the identifies of the cluster and of others so far, and whether the process is connected.
    fn found<const N: usize>(looks: [(u32, u32, bool); N]) -> [Option<ForeignLogin>; N] {
        let count = |own: u32, foreign: u32| LoginCount {
            remaining: 1_000 - own - foreign,
            granted: own.into(),
        };
        let mut observation = BypassObservations::new(Some(count(0, 0)));
        looks.map(|(own, foreign, is_connected)| {
            observation.observe(count(own, foreign), is_connected)
        })
    }

    #[test]
    fn a_process_is_found_at_the_second_look_after_its_login() {
        let slow = found([(0, 0, false), (0, 0, true), (3, 1, true), (4, 1, true)]);
        let before_the_first_answer = found([(0, 1, true), (0, 1, true)]);

        assert_eq!(slow, [None, None, None, Some(ThisProcess)]);
        assert_eq!(before_the_first_answer, [None, Some(ThisProcess)]);
    }

    #[test]
    fn a_build_that_calls_the_api_is_not_blamed_for_the_clusters_or_earlier_logins() {
        assert_eq!(found([(0, 2, false), (0, 2, true), (1, 2, true), (5, 2, true)]), [None; 4]);
    }

    #[test]
    fn a_brief_login_or_one_without_a_visible_connection_only_warns() {
        let brief = found([(0, 0, false), (0, 1, true), (0, 1, false), (0, 1, true), (0, 1, true)]);
        let hidden = found([(0, 0, false), (0, 1, false), (0, 1, false)]);

        assert_eq!(brief, [None, None, Some(Unknown), None, None]);
        assert_eq!(hidden, [None, Some(Unknown), None]);
    }

    #[test]
    fn the_reset_of_the_daily_limit_is_no_login() {
        assert_eq!(found([(0, 9, false), (0, 0, true), (0, 0, true), (0, 0, false)]), [None; 4]);
    }
}
