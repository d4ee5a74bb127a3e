//! Adds shards without an operator. Every node finds out whether that is possible, so that it can say why not. Only the
//! leader acts.

use std::time::Duration;

use metrics::counter;
use tokio::time::Instant;

use super::{
    ReshardAdmin,
    growth::{Retries, Shortage, next_total},
    plan::connect_ms,
};
use apolo_base::model::ShardSet;
use apolo_consensus::raft::Leadership;
use apolo_consensus::state::{State, resharding::ReshardCommand};
use apolo_ports::api::{RequestError, ReshardRequest};

/// How often the state is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How long a shortage lasts before anything is done. Meanwhile Discord's recommendation and the close codes of other
/// shards are committed, and programs connect to a node that has just started.
const SETTLES_IN: Duration = Duration::from_secs(3);

/// How often a node asks the others, unless it leads and has to act.
const ASK_EVERY: Duration = Duration::from_secs(30);

/// How long the comparison may take once the new shards have identified, in milliseconds.
const COMPARED_WITHIN_MS: u64 = 30 * 60_000;

struct AutoResharder {
    admin: ReshardAdmin,
    retries: Retries,
    /// The last set that this node has begun by itself.
    begun: Option<ShardSet>,
}

impl ReshardAdmin {
    /// Adds shards whenever the bot needs them, and no node objects. Returns when Raft has ended.
    pub(crate) async fn follow_growth(self) {
        let leadership = self.resharder.raft().leadership();
        let beat = self.resharder.raft().beat().clone();
        let mut auto = AutoResharder { admin: self, retries: Retries::default(), begun: None };
        let mut seen = None;
        let mut due = Instant::now();
        while leadership.has_changed().is_ok() {
            beat.tick(LOOK_EVERY).await;
            let state = auto.admin.resharder.state();
            let now = Instant::now();
            let leads = matches!(*leadership.borrow(), Leadership::Leading { .. });
            auto.retries.follow(&state, now);
            let Some(shortage) = Shortage::of(&state) else {
                seen = None;
                auto.show(None);
                continue;
            };
            let situation = (shortage, state.resharding().live, leads);
            if seen.replace(situation) != Some(situation) {
                due = now + SETTLES_IN;
            } else if now >= due {
                due = now
                    + if leads && shortage != Shortage::Foreseen { SETTLES_IN } else { ASK_EVERY };
                let obstacle = auto.act(&state, shortage, leads).await.err();
                auto.show(obstacle);
            }
        }
    }
}

impl AutoResharder {
    /// The error says what is in the way.
    async fn act(&mut self, state: &State, shortage: Shortage, leads: bool) -> Result<(), String> {
        // 1. No program may notice the change, not even one that has connected since it began.
        let pending = state.resharding().pending().map(|(side, _)| side.set);
        if let Some(objection) = self.admin.resharder.objection(state, true).await {
            if let Some(set) = pending.filter(|set| Some(*set) == self.begun) {
                // After a failure, the next look tries again.
                let _ = self.admin.propose(ReshardCommand::Close(set, objection.clone())).await;
            }
            return Err(objection);
        }
        let cause = match (shortage, self.retries.wait(Instant::now())) {
            (Shortage::Closed, _) => "closed",
            (Shortage::Foreseen, _) => return Ok(()),
            _ if pending.is_some() => return Ok(()),
            (Shortage::NearlyFull, None) => "full",
            (Shortage::NearlyFull, Some(wait)) => {
                let wait = humantime::format_duration(wait);
                return Err(format!(
                    "the last attempt was aborted, and the next follows {wait} later"
                ));
            }
        };

        // 2. Ask as an operator would.
        let reason = if state.has_refused_total() {
            "Discord refuses a number of shards that fits its own recommendation"
        } else {
            "the bot has far more shards than Discord recommends"
        };
        let total = next_total(state).ok_or(reason)?;
        let request = ReshardRequest {
            total: Some(total),
            timeout_ms: Some(connect_ms(state, total.get()) + COMPARED_WITHIN_MS),
            dry_run: !leads,
            ..ReshardRequest::default()
        };
        let plan = self.admin.request(request).await.map_err(|error| {
            let (RequestError::Malformed(why)
            | RequestError::Conflict(why)
            | RequestError::Unavailable(why)
            | RequestError::InDoubt(why)) = error;
            why
        })?;
        if leads {
            self.begun = plan.set.map(ShardSet);
            self.retries.pending = self.begun;
            tracing::info!(target: "apolo::reshard", cause, %total, "the bot has grown, so apolo adds shards; `--auto-reshard off` prevents that");
            counter!("apolo_reshard_automatic_total", "cause" => cause).increment(1);
        }
        Ok(())
    }

    fn show(&self, obstacle: Option<String>) {
        let before = self.admin.obstacle.send_replace(obstacle.clone());
        if let Some(reason) = obstacle.filter(|reason| Some(reason) != before.as_ref()) {
            tracing::warn!(target: "apolo::reshard", reason, "the bot should have more shards, and apolo can't add them by itself; see `apolo reshard`");
        }
    }
}
