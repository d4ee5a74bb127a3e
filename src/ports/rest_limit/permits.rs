//! Passes each request of this node to the limiter that is in charge: the leader's, or its own. It also serves the
//! nodes that take this one for the leader. Nothing here waits.

use std::{collections::BTreeMap, mem, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    limiter::{AddressBan, GlobalLimits, Limiter, Refusal, SPARE, Ticket, Verdict},
    outcome::{Outcome, in_millis, millis},
    route::RequestKey,
    wire::{FromLeader, ToLeader},
};
use apolo_base::model::NodeId;

/// The most requests of a node that wait. This is half of a port's connections, so interactions always find room.
pub(super) const WAITING_MAX: usize = 512;

/// The most messages that wait for a stream. If there are more, the stream is stuck and is given up.
const UNSENT_MAX: usize = 1 << 15;

/// The most pauses that a new leader is told. It learns the others from one 429 each.
const PAUSES_TOLD_MAX: usize = 1_024;

/// This node, as a client of its own limiter.
const HERE: Option<NodeId> = None;

/// A refusal, or the time of the grant if a global limit depends on it.
pub(super) type Decision = Result<Option<Instant>, Refusal>;

#[derive(Debug)]
pub(super) struct Permits {
    /// Learns from all of this node's answers, so that it can take over at any time.
    pub(super) limiter: Limiter,
    pub(super) ban: AddressBan,
    waiting: BTreeMap<u64, WaitingRequest>,
    last_number: u64,
    leader: Option<LeaderLink>,
    is_leading: bool,
    /// The limits as a leader has last known them. A node on its own sees only a part of the requests, and would learn
    /// too low a limit for the cluster.
    pub(super) cluster_limits: GlobalLimits,
    followers: BTreeMap<NodeId, FollowerLink>,
}

/// A follower's stream. A node's requests keep their numbers from one stream to the next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct FollowerStream {
    node: NodeId,
    number: u64,
}

#[derive(Debug)]
struct WaitingRequest {
    key: RequestKey,
    asked: Instant,
    /// `None` for a spare request.
    deadline: Option<Instant>,
    reply: oneshot::Sender<Decision>,
}

#[derive(Debug)]
struct LeaderLink {
    messages: mpsc::Sender<ToLeader>,
    round_trip: Duration,
    /// How far the leader knows this node's counts of invalid answers.
    counts_told: u64,
    is_stuck: bool,
}

#[derive(Debug)]
struct FollowerLink {
    stream: FollowerStream,
    messages: mpsc::Sender<FromLeader>,
    counts_told: u64,
}

impl Permits {
    pub(super) const fn new(limiter: Limiter) -> Self {
        Self {
            limiter,
            ban: AddressBan::new(),
            waiting: BTreeMap::new(),
            last_number: 0,
            leader: None,
            is_leading: false,
            cluster_limits: [None; 2],
            followers: BTreeMap::new(),
        }
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Whether this node's permits come from the leader.
    pub(super) const fn is_shared(&self) -> bool {
        self.is_leading || self.leader.is_some()
    }

    /// Asks for a permit. Returns the request's number, and where the decision will arrive.
    pub(super) fn ask(
        &mut self,
        key: RequestKey,
        deadline: Option<Instant>,
        now: Instant,
    ) -> (u64, oneshot::Receiver<Decision>) {
        // One flooded channel must not cost the others their permits. So a request that can't wait is still asked for.
        let deadline = deadline.map(|at| if self.waiting.len() < WAITING_MAX { at } else { now });
        let (reply, decision) = oneshot::channel();
        self.last_number += 1;
        self.submit(self.last_number, WaitingRequest { key, asked: now, deadline, reply }, now);
        (self.last_number, decision)
    }

    /// Withdraws a request that was not sent.
    pub(super) fn cancel(&mut self, number: u64, now: Instant) {
        self.waiting.remove(&number);
        self.limiter.cancel(Ticket { client: HERE, number }, now);
        self.tell_leader(ToLeader::Cancel { number });
    }

    pub(super) fn report(&mut self, number: u64, key: RequestKey, outcome: Outcome, now: Instant) {
        self.limiter.report(Ticket { client: HERE, number }, key, outcome, now);
        self.tell_leader(ToLeader::Report { number, key, outcome });
    }

    /// Counts an invalid answer. The leader hears of it at once, because a loop causes thousands a second.
    pub(super) fn count_invalid(&mut self, now: Instant) {
        self.limiter.invalid.count(now);
        self.tell_counts(now);
    }

    /// Passes on the limiter's verdicts. Call it after every change.
    pub(super) fn settle(&mut self, now: Instant) {
        if self.leader.as_ref().is_some_and(|leader| leader.is_stuck) {
            self.lose_leader(now);
        }
        for (Ticket { client, number }, verdict) in self.limiter.decide(now) {
            match client {
                HERE => self.decide(number, verdict, Duration::ZERO),
                Some(node) => self.tell_follower(node, FromLeader::Decided { number, verdict }),
            }
        }
        if self.is_leading {
            self.cluster_limits = self.limiter.limits();
        }
    }

    /// Notes whether this node leads. If so, it grants its own permits.
    pub(super) fn set_leading(&mut self, is_leading: bool, now: Instant) {
        if is_leading && !self.is_leading {
            self.limiter.adopt(self.cluster_limits);
            self.lose_leader(now);
        }
        self.is_leading = is_leading;
    }

    /// The first messages to a leader.
    pub(super) fn hello(&self, now: Instant) -> [ToLeader; 2] {
        let pauses = self.limiter.pauses(now).take(PAUSES_TOLD_MAX).collect();
        let invalid = self.limiter.invalid.changed(&mut 0, now);
        [ToLeader::Invalid(invalid), ToLeader::Hello { limits: self.cluster_limits, pauses }]
    }

    /// Asks a leader from now on, also for the requests that wait. Returns the messages for it.
    pub(super) fn follow(
        &mut self,
        round_trip: Duration,
        now: Instant,
    ) -> mpsc::Receiver<ToLeader> {
        let (messages, unsent) = mpsc::channel(UNSENT_MAX);
        self.leader = Some(LeaderLink { messages, round_trip, counts_told: 0, is_stuck: false });
        self.limiter.cancel_waiting(HERE, now);
        self.submit_again(now);
        unsent
    }

    /// Grants this node's permits here from now on, also for the requests that wait.
    pub(super) fn lose_leader(&mut self, now: Instant) {
        if self.leader.take().is_some() {
            self.submit_again(now);
        }
    }

    pub(super) fn heartbeat(&mut self, now: Instant) {
        self.tell_counts(now);
        self.tell_leader(ToLeader::Heartbeat);
    }

    pub(super) fn hear_leader(&mut self, message: FromLeader, now: Instant) {
        match message {
            FromLeader::Summary { limits, invalid } => {
                self.cluster_limits = limits;
                self.limiter.adopt(limits);
                self.limiter.invalid.merge(&invalid, now);
            }
            FromLeader::Decided { number, verdict } => {
                // Without a link, the request has been passed to this node's own limiter.
                if let Some(round_trip) = self.leader.as_ref().map(|leader| leader.round_trip) {
                    self.decide(number, verdict, round_trip);
                }
            }
        }
    }

    /// Begins to serve another node on a new stream, and ends its earlier one. Also returns the messages for it.
    pub(super) fn add_follower(
        &mut self,
        node: NodeId,
        now: Instant,
    ) -> (FollowerStream, mpsc::Receiver<FromLeader>) {
        let (messages, unsent) = mpsc::channel(UNSENT_MAX);
        self.last_number += 1;
        let stream = FollowerStream { node, number: self.last_number };
        self.followers.insert(node, FollowerLink { stream, messages, counts_told: 0 });
        self.limiter.reconnect(node, now);
        (stream, unsent)
    }

    pub(super) fn remove_follower(&mut self, stream: FollowerStream, now: Instant) {
        if !self.is_replaced(stream) {
            self.followers.remove(&stream.node);
            self.limiter.cancel_waiting(Some(stream.node), now);
        }
    }

    pub(super) fn hear_follower(
        &mut self,
        stream: FollowerStream,
        message: ToLeader,
        now: Instant,
    ) {
        // A late request could get a second permit, which its node would never report.
        if self.is_replaced(stream) {
            return;
        }
        let node = stream.node;
        let ticket = |number| Ticket { client: Some(node), number };
        match message {
            ToLeader::Hello { limits, pauses } => {
                // A limit that is too high costs a few 429s once. One that is too low slows the bot for minutes.
                self.cluster_limits = [0, 1].map(|nth| self.cluster_limits[nth].max(limits[nth]));
                self.limiter.adopt(self.cluster_limits);
                for (key, outcome) in pauses {
                    // No request has the number 0.
                    self.limiter.report(ticket(0), key, outcome, now);
                }
                self.summarize(node, now);
            }
            ToLeader::Heartbeat => self.summarize(node, now),
            ToLeader::Invalid(counts) => self.limiter.invalid.merge(&counts, now),
            ToLeader::Ask { number, key, patience_ms } => {
                self.limiter.ask(ticket(number), key, millis(patience_ms), now);
            }
            ToLeader::Cancel { number } => self.limiter.cancel(ticket(number), now),
            ToLeader::Report { number, key, outcome } => {
                self.limiter.report(ticket(number), key, outcome, now);
            }
        }
    }

    fn is_replaced(&self, stream: FollowerStream) -> bool {
        self.followers.get(&stream.node).is_some_and(|link| link.stream != stream)
    }

    fn submit(&mut self, number: u64, request: WaitingRequest, now: Instant) {
        let key = request.key;
        let patience = request.deadline.map_or(SPARE, |at| at - now);
        self.waiting.insert(number, WaitingRequest { asked: now, ..request });
        if self.leader.is_some() {
            self.tell_leader(ToLeader::Ask { number, key, patience_ms: in_millis(patience) });
        } else {
            self.limiter.ask(Ticket { client: HERE, number }, key, patience, now);
        }
    }

    fn submit_again(&mut self, now: Instant) {
        for (number, request) in mem::take(&mut self.waiting) {
            self.submit(number, request, now);
        }
    }

    fn decide(&mut self, number: u64, verdict: Verdict, round_trip: Duration) {
        let Some(WaitingRequest { key, asked, reply, .. }) = self.waiting.remove(&number) else {
            return;
        };
        let has_limit = self.limiter.limits()[key.caller as usize].is_some();
        // If the receiver is gone, it cancels the request itself.
        let _ = reply.send(match verdict {
            Verdict::Granted { waited_ms } => {
                Ok(has_limit.then(|| asked + millis(waited_ms) + round_trip))
            }
            Verdict::Refused(refusal) => Err(refusal),
        });
    }

    fn summarize(&mut self, node: NodeId, now: Instant) {
        let Some(follower) = self.followers.get_mut(&node) else { return };
        let invalid = self.limiter.invalid.changed(&mut follower.counts_told, now);
        self.tell_follower(node, FromLeader::Summary { limits: self.cluster_limits, invalid });
    }

    fn tell_counts(&mut self, now: Instant) {
        let Some(leader) = &mut self.leader else { return };
        let counts = self.limiter.invalid.changed(&mut leader.counts_told, now);
        if !counts.is_empty() {
            self.tell_leader(ToLeader::Invalid(counts));
        }
    }

    fn tell_leader(&mut self, message: ToLeader) {
        if let Some(leader) = &mut self.leader {
            // A stream that has ended is about to be replaced, and the requests are then asked for again.
            let sent = leader.messages.try_send(message);
            leader.is_stuck |= matches!(sent, Err(mpsc::error::TrySendError::Full(_)));
        }
    }

    fn tell_follower(&mut self, node: NodeId, message: FromLeader) {
        if self
            .followers
            .get(&node)
            .is_some_and(|follower| follower.messages.try_send(message).is_err())
        {
            self.followers.remove(&node);
        }
    }
}
