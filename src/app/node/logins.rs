//! Learns from Discord whether a program other than the cluster has logged in with the bot's token.

use std::{net::SocketAddr, sync::Arc};

use tokio::{net::lookup_host, sync::watch};
use url::Url;

use apolo_base::log::debug;
use apolo_consensus::state::State;
use apolo_discord::gateway::DiscordRest;

/// Counts the bot's identifies at Discord.
#[derive(Clone, Debug)]
pub(crate) struct DiscordLogins {
    rest: Arc<DiscordRest>,
    states: watch::Receiver<Arc<State>>,
}

/// The identifies at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoginCount {
    /// How many Discord still allows today.
    pub(crate) remaining: u32,
    /// How many the cluster has permitted its own shards since it was formed.
    pub(crate) granted: u64,
}

impl DiscordLogins {
    pub(super) const fn new(rest: Arc<DiscordRest>, states: watch::Receiver<Arc<State>>) -> Self {
        Self { rest, states }
    }

    /// The cluster's own count. It lacks other programs' identifies of up to an hour.
    pub(crate) fn known(&self) -> Option<LoginCount> {
        Some(self.count(self.state().ledger().limits()?.remaining))
    }

    /// Discord's count. `None` if its API fails.
    pub(crate) async fn ask(&self) -> Option<LoginCount> {
        let answer = self.rest.gateway().await;
        let answer = answer.inspect_err(|error| debug!(%error, "the bot's logins are not counted"));
        Some(self.count(answer.ok()?.session_start_limit.remaining))
    }

    /// The addresses at which a session begins. Empty if they can't be looked up.
    pub(crate) async fn gateway_addresses(&self) -> Vec<SocketAddr> {
        let url = self.state().gateway().and_then(|gateway| Url::parse(&gateway.url).ok());
        let name =
            url.and_then(|url| Some(format!("{}:{}", url.host()?, url.port_or_known_default()?)));
        let Some(name) = name else { return Vec::new() };
        lookup_host(name).await.into_iter().flatten().collect()
    }

    fn count(&self, remaining: u32) -> LoginCount {
        LoginCount { remaining, granted: self.state().ledger().granted() }
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.states.borrow())
    }
}

impl LoginCount {
    /// Whether Discord has counted more identifies since then than the cluster has permitted.
    pub(crate) fn has_foreign_since(self, earlier: Self) -> bool {
        let spent = earlier.remaining.saturating_sub(self.remaining);
        u64::from(spent) > self.granted.saturating_sub(earlier.granted)
    }
}
