//! The relay's loops on every node. Each has one job, so that one that waits for a commit delays no other.

use std::{
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{Relay, last_served, timers::ClaimTimers};
use apolo_base::hooks::memory_folder;
use apolo_base::log::{info, warn};
use apolo_base::model::BotShard;
use apolo_consensus::raft::Beat;
use apolo_consensus::state::State;
use apolo_consensus::state::claims::{BacklogNote, ClaimCommand, ClaimStatus};
use apolo_shards::backlog::{SentMarks, ServedTimes, WithoutRepeats};

/// How often each loop looks for work.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The same while all processes are connected and keep up.
const CALM_CHECK_EVERY: Duration = Duration::from_millis(250);

/// How often a note is committed again only because its numbers have changed.
const RECOUNT_EVERY: Duration = Duration::from_secs(1);

/// The most bot shards in the notes of one entry. Each takes some ten bytes, and an entry should stay below 128 KiB.
const NOTED_MAX: usize = 8_192;

/// How often to log that two kinds of processes want the same events.
const WARN_EVERY: Duration = Duration::from_secs(60);

impl Relay {
    /// Runs until the relay is stopped.
    pub async fn run(self) {
        let is_calm = AtomicBool::new(false);
        tokio::select! {
            () = self.0.stop.cancelled() => {}
            never = self.follow_claims(&is_calm) => never,
            never = self.commit_notes(&is_calm) => never,
            never = self.end_abandoned(&is_calm) => never,
            never = self.keep_time(&is_calm) => never,
        }
        self.backlogs().remove_marks();
    }

    /// Lets no process get an event that another one may have read. Call it before the first shard starts.
    pub fn forbid_repeats(&self, data_dir: &Path) {
        let path = memory_folder(data_dir).join(format!("apolo-sent-{}", self.me().0));
        self.backlogs().forbid_repeats(WithoutRepeats {
            marks: Arc::new(SentMarks::open(path, self.0.boot)),
            served: Mutex::new(ServedTimes::new(last_served::load(data_dir), &self.state())),
        });
    }

    /// When this node's periodic loops wake.
    pub(crate) fn beat(&self) -> &Beat {
        self.0.raft.beat()
    }

    /// Changes with the shards, the claims and the nodes.
    pub(crate) fn state_changes(&self) -> watch::Receiver<Arc<State>> {
        self.0.raft.cluster_states()
    }

    fn next_check(&self, is_calm: &AtomicBool) -> Instant {
        self.beat().next(if is_calm.load(Relaxed) { CALM_CHECK_EVERY } else { CHECK_EVERY })
    }

    /// Wakes the connections when the claims change, and lets the backlogs get the events while the bot uses them.
    async fn follow_claims(&self, is_calm: &AtomicBool) -> ! {
        let mut states = self.0.raft.cluster_states();
        let mut known = self.claims();
        let mut due = Instant::now();
        let backlogs = self.backlogs();
        let mut warned = None::<Instant>;
        loop {
            let is_due = tokio::select! {
                () = sleep_until(due) => true,
                Ok(()) = states.changed() => false,
            };
            let claims = self.claims();
            let has_changed = !Arc::ptr_eq(&claims, &known);
            if !is_due && !has_changed {
                continue;
            }
            let are_connected =
                claims.granted().all(|claim| claim.status == ClaimStatus::Connected);
            is_calm.store(!has_changed && are_connected && backlogs.are_calm(), Relaxed);
            due = self.next_check(is_calm);
            match (claims.total().is_some(), backlogs.is_serving()) {
                (true, false) if self.0.groups.cede(|| backlogs.serve(true)) => {
                    info!("the bot's events go to its processes on the cluster's gateway");
                }
                (true, false)
                    if !claims.is_empty() && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) =>
                {
                    warned = Some(Instant::now());
                    warn!(
                        "processes on --gateway-addr get no events of this node's shards: first stop those that are connected to its --bot-addr in the group `bot`"
                    );
                }
                (false, true) => {
                    self.0.groups.take_back();
                    backlogs.serve(false);
                    info!(
                        "the bot no longer uses the cluster's gateway, so this node's shards start again at their checkpoints"
                    );
                }
                _ => {}
            }
            backlogs.tidy();
            if has_changed {
                known = claims;
                self.0.claim_changes.send_replace(());
            }
        }
    }

    /// Tells the cluster which bot shards are so far behind that a move of their shards would cost them events.
    async fn commit_notes(&self, is_calm: &AtomicBool) -> ! {
        let named = |note: Option<&BacklogNote>| -> Vec<BotShard> {
            note.iter().flat_map(|note| &note.behind).map(|(bot_shard, _)| *bot_shard).collect()
        };
        let mut recounted = Instant::now();
        loop {
            sleep_until(self.next_check(is_calm)).await;
            let state = self.state();
            let is_due = recounted.elapsed() >= RECOUNT_EVERY;
            let mut news = Vec::new();
            let mut noted = 0;
            for (shard, epoch, note) in self.backlogs().notes() {
                let committed = state.backlog_notes().get(&shard);
                let is_known = named(note.as_ref()) == named(committed);
                if is_known && let Some(note) = &note {
                    self.backlogs().noted(shard, note);
                }
                if noted < NOTED_MAX && (!is_known || is_due && note.as_ref() != committed) {
                    noted += named(note.as_ref()).len() + 1;
                    news.push((shard, epoch, note));
                }
            }
            drop(state);
            if !news.is_empty() {
                recounted = Instant::now();
                self.commit(ClaimCommand::NoteBacklogs(news)).await;
            }
        }
    }

    /// Ends the waits and claims of connections that this node no longer has. Also gives the events back to another kind
    /// of process, if one has asked and no process uses the gateway.
    async fn end_abandoned(&self, is_calm: &AtomicBool) -> ! {
        loop {
            sleep_until(self.next_check(is_calm)).await;
            let claims = self.claims();
            let granted = claims
                .granted()
                .filter(|claim| claim.is_at_its_node())
                .map(|claim| (claim.node, claim.ticket));
            let all =
                granted.chain(claims.waiting().iter().map(|claim| (claim.node, claim.ticket)));
            let own = all.filter(|(node, _)| *node == self.0.me).map(|(_, ticket)| ticket);
            let abandoned: Vec<_> = own.filter(|ticket| !self.tickets().contains(ticket)).collect();
            // A connection may have released its claim and ended since the claims were read.
            let latest = self.claims();
            let is_released =
                |ticket| latest.with_ticket(ticket).is_some_and(|claim| !claim.is_at_its_node());
            let ends = abandoned.into_iter().filter(|ticket| !is_released(*ticket));
            join_all(ends.map(|ticket| self.commit(ClaimCommand::End(ticket)))).await;
            if self.0.groups.is_asked_back() && claims.total().is_some() && claims.is_empty() {
                self.commit(ClaimCommand::Withdraw).await;
            }
        }
    }

    /// While this node leads, ends claims and pauses whose time is over.
    async fn keep_time(&self, is_calm: &AtomicBool) -> ! {
        let mut timers = ClaimTimers::default();
        loop {
            sleep_until(self.next_check(is_calm)).await;
            if !self.0.raft.is_leader() {
                timers = ClaimTimers::default();
                continue;
            }
            let claims = self.claims();
            for command in timers.due(&claims, Instant::now()) {
                let ends = match command {
                    ClaimCommand::End(ticket) => claims.with_ticket(ticket),
                    _ => None,
                };
                if self.commit(command).await
                    && let Some(claim) = ends
                {
                    let bot_shard = claim.process.bot_shard;
                    info!(%bot_shard, "a process of the bot has not come back, so its session has ended");
                    self.leave_calls(claim.calls.iter().copied().collect());
                }
            }
        }
    }
}
