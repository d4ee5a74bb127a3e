//! Ends a session, and commits the changes of its claim.
//!
//! Only this session knows which events its process has got. If the claim moved first, the next process would miss events
//! or get them twice. So an orderly end has three steps: a last ping shows what the process has read, the shards' owners
//! confirm the last acknowledgements, and only then the claim is released. `life` decides which steps an end needs.

use std::{collections::VecDeque, fmt, ops::ControlFlow, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    BotSession,
    life::{EndFacts, EndStep, Interruption, PingCause, SessionResult},
    subscriptions::LastMessage,
};
use crate::proxy::{connection::frames::BotDisconnect, supervised::Departure};
use apolo_base::log::{info, warn};
use apolo_base::model::ShardId;
use apolo_consensus::state::claims::{ClaimChange, ClaimStatus, Demand};
use apolo_shards::backlog::DropReason;

/// How long a process may take to answer the last ping.
const READS_WITHIN: Duration = Duration::from_secs(5);

/// How long the owners may take to confirm the last acknowledgements, at least.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);

/// How long the next owner of a shard may take to resume it, after the lease of a silent owner has ended.
const RESUMED_WITHIN: Duration = Duration::from_secs(3);

/// How long a stopping node tries to commit a release. If that fails, the claim moves once the node counts as lost.
const RELEASED_WITHIN: Duration = Duration::from_secs(1);

/// How long a session can be resumed after its connection has broken. Libraries try this within seconds.
const RESUMABLE_FOR: Duration = Duration::from_secs(60);

/// How long a broken session can be resumed while a spare waits to take over.
const RESUMABLE_BESIDE_SPARE_FOR: Duration = Duration::from_secs(2);

impl BotSession<'_, '_> {
    /// Carries out the steps that an interruption calls for. The session continues only after it has handed over.
    pub(super) async fn end(&mut self, interruption: Interruption) -> ControlFlow<SessionResult> {
        let journal = self.progress.journal();
        let bot_shard = self.claim.process.bot_shard;
        let facts = EndFacts {
            hangs_after: self.hangs_after(),
            has_unhandled: journal.unhandled().next().is_some(),
            is_stalled: journal.is_stalled(Instant::now()),
            can_go_on: self.can_go_on(),
        };
        if !self.held.queue.is_empty() {
            self.give_back();
        }
        let mut step = self.life.interrupt(interruption, facts);
        let result = loop {
            match step {
                EndStep::LastPing(cause) => {
                    if cause == PingCause::Takeover {
                        info!(%bot_shard, "a new process of the bot takes over");
                    }
                    let answer = self.last_ping().await;
                    step = self.life.answer(cause, answer);
                }
                EndStep::HandOver(last) => {
                    self.hand_over(last).await;
                    return ControlFlow::Continue(());
                }
                EndStep::StopAssisting(result) => {
                    self.count_read_as_handled();
                    self.acknowledge_progress();
                    break result;
                }
                EndStep::ReleaseForResume(sequence) => {
                    self.release_for_resume(sequence).await;
                    break Err(BotDisconnect::Stopping);
                }
                EndStep::Release { is_read } => {
                    self.connection.close(&BotDisconnect::Stopping).await;
                    self.release(is_read).await;
                    break Err(BotDisconnect::Gone);
                }
                EndStep::AwaitResume(end) => {
                    let gone_at = (end == BotDisconnect::Gone).then(Instant::now);
                    self.close_broken(end).await;
                    self.wait_for_return(Departure::Break, gone_at).await;
                    break Err(BotDisconnect::Gone);
                }
                EndStep::Leave => {
                    info!(%bot_shard, "a process of the bot has ended its session");
                    self.connection.socket.disconnect();
                    self.role().inspect(|role| role.leave(Departure::Logout));
                    if self.awaits_successor() && !self.life.is_ending() {
                        self.wait_for_return(Departure::Logout, None).await;
                    } else {
                        self.end_claim(LastMessage::Release).await;
                    }
                    break Err(BotDisconnect::Gone);
                }
                EndStep::EndClaim(last, result) => {
                    self.end_claim(last).await;
                    break result;
                }
                EndStep::Abandon => {
                    self.count_read_as_handled();
                    self.count_gone();
                    break Err(BotDisconnect::Stopping);
                }
            }
        };
        ControlFlow::Break(result)
    }

    async fn close_broken(&mut self, end: BotDisconnect) {
        let bot_shard = self.claim.process.bot_shard;
        warn!(%bot_shard, address = self.claim.process.address, "the connection to a process of the bot has broken; its events wait for it, or for the next process");
        let events = self.progress.journal().unhandled().count();
        let backlogs = self.gateway.relay.backlogs();
        if events > 0 && !backlogs.forbids_repeats() {
            warn!(%bot_shard, events, "a new process gets the last events again, and may answer them twice; `--repeats off` drops them instead");
        }
        if end == BotDisconnect::Gone && self.progress.journal().has_open(0, self.last_repeat) {
            self.gateway.supervised.note_crash_on_repeats(&self.claim.process);
            self.gateway.supervised.note_break_on_repeats(self.waiting.scope, Instant::now());
        }
        if end == BotDisconnect::Gone && !self.connection.socket.has_close_frame {
            self.role().inspect(|role| role.note_crash());
        }
        self.connection.close(&end).await;
    }

    /// Lets the process come back at any node, because this one stops or has no lease.
    async fn release(&mut self, is_read: bool) {
        let stop = self.connection.accepted.stop;
        let mut leases = self.gateway.lease.begun();
        while !self.gateway.lease.holds()
            && stop.run_until_cancelled(leases.changed()).await.is_some()
        {}
        let is_resumable = self.is_ready() && (is_read || self.progress.journal().has_read_own());
        if is_read {
            self.count_read_as_handled();
        } else {
            self.settle_deliberate_end();
        }
        let is_resumable = self.confirm(LastMessage::Release).await == 0 && is_resumable;
        self.commit(ClaimChange::Release { is_resumable }).await;
    }

    /// A broken connection need not be a crash, and a RESUME would tell exactly which events the process has. So this
    /// keeps the claim until the process resumes, another process or client takes over, or the time is up. `gone_at` is
    /// set if the process itself has broken the connection.
    async fn wait_for_return(&mut self, departure: Departure, gone_at: Option<Instant>) {
        let broken = Instant::now();
        let mut changes = self.gateway.relay.claim_changes();
        self.report(ClaimChange::Broken);
        loop {
            let within = match self.demand() {
                Err(_) => {
                    self.count_gone();
                    return;
                }
                Ok(Some(Demand::Resume(sequence))) => {
                    return self.release_for_resume(sequence).await;
                }
                Ok(Some(Demand::Takeover)) => Duration::ZERO,
                Ok(_) if self.awaits_successor() => RESUMABLE_FOR,
                Ok(Some(Demand::Spares { has_same_address: true })) => Duration::ZERO,
                Ok(_) if departure == Departure::Logout => Duration::ZERO,
                Ok(Some(Demand::Spares { .. })) if self.has_start_ended() => Duration::ZERO,
                Ok(Some(Demand::Spares { .. })) => RESUMABLE_BESIDE_SPARE_FOR,
                Ok(None) => RESUMABLE_FOR,
            };
            let is_over = tokio::select! {
                biased;
                () = self.connection.accepted.stop.cancelled() => return self.release(false).await,
                () = sleep_until(broken + within) => true,
                _ = changes.changed() => false,
                true = self.reports.next(), if !self.reports.is_empty() => false,
                Some(message) = self.inbox.recv() => self.take(message).is_err(),
                _ = self.check_interval.tick() => {
                    self.follow_owners(&self.gateway.relay.state());
                    if !self.serve_extra_clients() {
                        self.give_back();
                    }
                    self.acknowledge_progress();
                    self.report_broken_again();
                    false
                }
            };
            if is_over {
                let has_crashed = !self.settle_for_successor() && departure == Departure::Break;
                if has_crashed && let Some(end) = gone_at {
                    self.count_crash(end);
                }
                let last = if has_crashed { LastMessage::Crashed } else { LastMessage::Release };
                return self.end_claim(last).await;
            }
        }
    }

    /// Whether this node's supervisor has seen the end of the process, so that no RESUME can come. A wait would only age
    /// the commands, and a late answer could crash the old process of a failed deploy.
    fn has_start_ended(&self) -> bool {
        self.connection.accepted.start.is_some_and(|id| !self.gateway.supervised.knows(id))
    }

    /// While the cluster counts this node as lost, it ignores the report of a broken connection, and later returns the
    /// claim as connected. So the report is repeated.
    fn report_broken_again(&mut self) {
        let claims = self.gateway.relay.claims();
        let claim = claims.with_ticket(self.ticket.ticket);
        if self.reports.is_empty()
            && claim.is_some_and(|claim| claim.status == ClaimStatus::Connected)
        {
            self.report(ClaimChange::Broken);
        }
    }

    /// The process has connected again, and has the payloads up to `sequence`. It gets all later events again.
    async fn release_for_resume(&mut self, sequence: u64) {
        let mut read = self.progress.read_through(sequence);
        if !self.is_ready() {
            read = None;
        }
        let Some(read) = read else { return self.end_claim(LastMessage::Release).await };
        self.subscriptions.handle(read);
        // The process has not got these, so even interactions must come again.
        self.progress.remove_if(|event| event.is_early);
        self.subscriptions.rewind_to_handled();
        let is_resumable = self.confirm(LastMessage::Release).await == 0;
        self.commit(ClaimChange::Release { is_resumable }).await;
    }

    async fn end_claim(&mut self, last: LastMessage) {
        if let Some(sequence) = self.life.hung_after() {
            self.skip_begun_events(sequence);
        }
        let is_settled = self.life.is_gone() && self.settle_begun_events();
        if !is_settled && last != LastMessage::Crashed {
            self.count_read_as_handled();
        }
        let lasting = self.leave_to_successor();
        self.confirm(last).await;
        if self.connection.accepted.stop.run_until_cancelled(self.ticket.end()).await.is_some() {
            let mut calls = self.knowledge.calls_mut().joined();
            calls.retain(|guild| !lasting.contains(guild));
            self.gateway.relay.leave_calls(calls);
        }
    }

    /// Gives the claim to a new process. If `last` says so, the old process assists: it handles lent events until the new
    /// process gets events itself.
    async fn hand_over(&mut self, last: LastMessage) {
        self.count_read_as_handled();
        if let Some(sequence) = self.hangs_after() {
            self.skip_begun_events(sequence);
        }
        self.confirm(last).await;
        self.commit(ClaimChange::HandOver).await;
        self.needs_acknowledgement = true;
    }

    /// Ends the channels on which an assisting process has nothing more to do. Returns whether any channel remains.
    pub(super) fn keeps_assisting(&mut self) -> bool {
        let now = Instant::now();
        let has_unhandled =
            |shard| self.progress.journal().unhandled().any(|event| event.shard == shard);
        for shard in self.subscriptions.relieved(has_unhandled, now) {
            let read = self.progress.remove_read_if(now, |event| event.shard == shard);
            self.subscriptions.handle(read);
            // The process may never read its other events. They stay unacknowledged, so the owner takes them back.
            self.progress.remove_if(|event| event.shard == shard);
            self.subscriptions.acknowledge(shard, now);
            self.detach(shard);
        }
        self.subscriptions.has_channels()
    }

    /// Waits until the process has read all that was written, and has answered a probe. `BotDisconnect::Stopping` means
    /// that the process is too slow.
    async fn last_ping(&mut self) -> Result<(), BotDisconnect> {
        let read = async {
            while !self.progress.has_outlived_all() {
                self.ping();
                self.probe();
                let message = self.connection.socket.receive().await?;
                self.take_from_bot(message);
            }
            // The last pong may be the first to show that the process has read its guilds. That decides whether the
            // session can be resumed, so the start advances here too.
            self.follow_reading();
            Ok(())
        };
        timeout(READS_WITHIN, read).await.unwrap_or(Err(BotDisconnect::Stopping))
    }

    /// The session ends in an orderly way, so the process has not crashed on what it has read.
    fn count_read_as_handled(&mut self) {
        if self.settle_deliberate_end() {
            return;
        }
        let read = self.progress.remove_read_if(Instant::now(), |_| true);
        self.subscriptions.handle(read);
    }

    /// Counts the unhandled events that can't be sent again, because their shard has moved. Returns their number.
    fn count_gone(&self) -> u64 {
        let unhandled = self.progress.journal().unhandled();
        let gone = unhandled.filter(|event| self.subscriptions.is_gone(event)).count() as u64;
        if gone > 0 {
            let backlogs = self.gateway.relay.backlogs();
            backlogs.count_dropped(self.claim.process.bot_shard, DropReason::Moved, gone);
        }
        gone
    }

    /// Gives each owner the last acknowledgement, and waits until it has confirmed that. Returns how many events are lost.
    async fn confirm(&mut self, last: LastMessage) -> u64 {
        // Interactions that have overtaken other events may be answered by now. So all early events count as handled, and
        // no other process gets them.
        let early = self.progress.remove_if(|event| event.is_early);
        self.subscriptions.handle(early);
        self.subscriptions.forget_events();
        let late = Instant::now() + self.confirmed_within();
        while !self.tell_owners(last) {
            tokio::select! {
                Some(message) = self.inbox.recv() => drop(self.take(message)),
                _ = self.check_interval.tick() => self.follow_owners(&self.gateway.relay.state()),
                () = sleep_until(late) => {
                    let bot_shard = self.claim.process.bot_shard;
                    warn!(%bot_shard, "a shard's node has not confirmed the last acknowledgements; the next process may get some events again");
                    break;
                }
            }
        }
        self.subscriptions.abandon_unconfirmed();
        let gone = self.count_gone();
        self.progress.remove_if(|_| true);
        gone
    }

    /// How long to wait for the owners' confirmations. If an owner is lost, only this session can tell the next owner
    /// what was handled, so the time includes a failover. A stopping node can't wait so long.
    fn confirmed_within(&self) -> Duration {
        if self.connection.accepted.stop.is_cancelled() {
            return CONFIRMED_WITHIN;
        }
        CONFIRMED_WITHIN.max(self.gateway.lease.timing().ttl + RESUMED_WITHIN)
    }

    /// Sends `last` to the owners that have not got it yet. Returns whether all owners have confirmed it.
    fn tell_owners(&mut self, last: LastMessage) -> bool {
        let relay = &self.gateway.relay;
        let state = relay.state();
        let is_stopping = self.connection.accepted.stop.is_cancelled();
        // A node stops its own shards first, and they have had their acknowledgements.
        let has_stopped = |shard: ShardId| {
            is_stopping
                && state.shards().get(&shard).is_some_and(|shard| shard.is_owned_by(relay.me()))
        };
        self.subscriptions.release(last, has_stopped, Instant::now())
    }

    /// Commits a change that lets the claim move, after those that are still on their way.
    async fn commit(&mut self, change: ClaimChange) {
        self.report_calls();
        self.report(change);
        let committed = async { while self.reports.next().await {} };
        let stopped = async {
            self.connection.accepted.stop.cancelled().await;
            sleep_until(Instant::now() + RELEASED_WITHIN).await;
        };
        tokio::select! {
            () = committed => {}
            () = stopped => {}
        }
    }
}

/// The changes of the claim that are not committed yet. There are few, because a session reports its calls only while no
/// other change waits.
#[derive(Default)]
pub(super) struct ClaimReports(VecDeque<BoxFuture<'static, ()>>);

impl fmt::Debug for ClaimReports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClaimReports").field(&self.0.len()).finish()
    }
}

impl ClaimReports {
    pub(super) fn add(&mut self, commit: impl Future<Output = ()> + Send + 'static) {
        self.0.push_back(commit.boxed());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Commits the oldest change. Returns `false` if there is none. Cancel safe.
    pub(super) async fn next(&mut self) -> bool {
        let Some(oldest) = self.0.front_mut() else { return false };
        oldest.await;
        self.0.pop_front().is_some()
    }
}
