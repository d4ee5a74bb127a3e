//! Finds nodes whose clock is wrong, for `/ready`, `apolo status`, the metrics and the log.
//!
//! Nodes tell each other their time when they connect. A node whose clock is so wrong that its peer refuses it does so
//! too.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::cluster_time::SET_MS;
use apolo_base::log::{info, warn};
use apolo_base::model::{Ahead, SeenClock, UnixMillis, WrongClock};
use apolo_consensus::lease::{Clock, Moment};
use apolo_consensus::state::State;
use apolo_consensus::transport::{Clocks, PeerClock, Transport};

/// How often the clocks are compared.
const EVERY: Duration = Duration::from_secs(2);

/// The clocks of the nodes that this one has been connected to.
#[derive(Clone, Debug)]
pub(in crate::app::node) struct NodeClocks {
    own: String,
    pub(crate) heard: Clocks,
}

impl NodeClocks {
    /// Creates it for the node with this name.
    pub(in crate::app::node) fn new(own: String) -> Self {
        Self { own, heard: Clocks::default() }
    }

    /// The clocks that are wrong. Without a state, the node is not a member yet, and shows the others by their
    /// addresses.
    pub(in crate::app::node) fn wrong(&self, state: Option<&State>) -> Vec<WrongClock> {
        let own = SeenClock { node: self.own.clone(), ahead_ms: 0, is_member: state.is_some() };
        let seen = |clock: PeerClock| {
            let known = state.and_then(|state| state.nodes().get(&clock.node));
            let node = known.map_or_else(|| clock.address.to_string(), |node| node.name.clone());
            SeenClock { node, ahead_ms: clock.ahead_ms, is_member: clock.is_member }
        };
        let others: Vec<_> = self.heard.heard().into_iter().map(seen).collect();
        WrongClock::among(&own, &others)
    }

    /// Logs which clocks have become wrong, and when all are right again.
    pub(in crate::app::node) async fn log_changes(
        &self,
        states: Option<&watch::Receiver<Arc<State>>>,
    ) {
        let mut told = BTreeSet::new();
        loop {
            sleep(EVERY).await;
            let state = states.map(|states| Arc::clone(&states.borrow()));
            let wrong = self.wrong(state.as_deref());
            for clock in wrong.iter().filter(|clock| !told.contains(&clock.node)) {
                warn!("{clock}; set it right, for example with an NTP client");
            }
            if wrong.is_empty() && !told.is_empty() {
                info!("the nodes' clocks agree again");
            }
            told = wrong.into_iter().map(|clock| clock.node).collect();
        }
    }

    /// Does the same for a member, until `stop`. Also notices when this machine's clock is set.
    pub(in crate::app::node) async fn watch(
        self,
        states: watch::Receiver<Arc<State>>,
        transport: Transport,
        stop: CancellationToken,
    ) {
        let watching =
            async { tokio::join!(self.log_changes(Some(&states)), meet_again(&transport)) };
        stop.run_until_cancelled(watching).await;
    }
}

/// Reconnects to the other nodes after this machine's clock was set, because they learn the time when a node connects.
async fn meet_again(transport: &Transport) {
    // When the machine was started, by the wall clock. It changes if the clock is set.
    let began = || {
        let up = Clock::Boottime.now().since(Moment::NEVER);
        UnixMillis(UnixMillis::now().0.saturating_sub(up.as_millis() as u64))
    };
    let mut known = began();
    loop {
        sleep(EVERY).await;
        if let Some(moved) = clock_step(known, began()) {
            info!(
                "this machine's clock was set: it is {moved}, compared with what it showed before"
            );
            known = began();
            transport.connected().iter().for_each(|peer| transport.refresh(peer.node));
        }
    }
}

/// How far the clock was set, from two readings of when the machine was started. `None` if it is too little to matter
/// for the dates of jobs.
fn clock_step(before: UnixMillis, after: UnixMillis) -> Option<Ahead> {
    let moved = Ahead::between(after, before);
    (moved.0.unsigned_abs() >= SET_MS).then_some(moved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_of_one_second_in_either_direction_is_noticed() {
        let step = |after| clock_step(UnixMillis(5_000), UnixMillis(after)).map(|moved| moved.0);

        assert_eq!([4_000, 4_001, 5_999, 6_000].map(step), [Some(-1_000), None, None, Some(1_000)]);
    }
}
