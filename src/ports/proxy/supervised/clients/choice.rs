//! Chooses the main clients of a start: those that have its claims. Pure.
//!
//! All clients get the events, so a wrong choice loses none. It only decides which client the node watches for a hang or
//! a crash, and waits for. That should be the bot itself, which usually has the most intents and logs in early.

use std::{cmp::Reverse, time::Duration};

use tokio::time::Instant;

use apolo_base::model::BotShard;

/// How long the claim stays free for a client that logs out and in again.
const KEPT_AFTER_LOGOUT: Duration = Duration::from_secs(2);

/// The same after a broken connection. Libraries resume their session within two seconds.
const KEPT_AFTER_BREAK: Duration = Duration::from_secs(5);

/// Counts the logins of a start.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ClientId(pub(super) u64);

/// Where a client runs, as the scripts say in the gateway's URL.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::proxy) struct ClientOrigin {
    pub(crate) process: u32,
    pub(crate) thread: u32,
    /// A hash of the entry file's path.
    pub(crate) entry: u32,
    /// Whether a known sharding manager has started it.
    pub(crate) is_managed: bool,
}

/// What the node knows of one login.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientFacts {
    pub(super) id: ClientId,
    pub(super) origin: ClientOrigin,
    pub(super) bot_shard: BotShard,
    pub(super) intents: u64,
    pub(super) logged_in_at: Instant,
    /// Whether the client has logged in while the bot was starting. A later client is probably a job.
    pub(super) is_early: bool,
    pub(super) role: Role,
    pub(super) stage: Stage,
    /// The client from which this one has taken the claim, if that client was ready and runs in another process or thread.
    pub(super) displaced: Option<ClientId>,
    /// Whether its connection has ended without a close frame, so that it will not resume its session.
    pub(super) has_crashed: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Role {
    /// The client has the claim, or asks for it.
    Main,
    /// The client writes no more events, and keeps the claim only until the named client has asked for it.
    Yielding(ClientId),
    Extra,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    /// The client loads its guilds, or runs its ready listeners.
    Starting,
    Ready(Instant),
    Left(Instant, Departure),
}

/// How a client's connection has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::proxy) enum Departure {
    Logout,
    /// The client has crashed, or will resume its session.
    Break,
}

/// The clients that should have a claim now. No two of them overlap.
///
/// A main client stays, unless an early client has more intents. The early client takes over only once it is ready, so
/// that no event waits for its start. If it crashes, the claim returns at once. A free claim goes to the client with the
/// most intents, and then to the oldest.
pub(super) fn main_clients(all: &[ClientFacts], now: Instant) -> Vec<ClientId> {
    let mut candidates: Vec<_> =
        all.iter().filter(|client| client.is_candidate(all, now)).collect();
    candidates.sort_by_cached_key(|client| {
        let is_main = client.role == Role::Main;
        (Reverse((is_main || client.may_displace(all), client.intent_count(), is_main)), client.id)
    });
    let mut chosen = Vec::<&ClientFacts>::new();
    for candidate in candidates {
        if !chosen.iter().any(|other| other.overlaps(candidate)) {
            chosen.push(candidate);
        }
    }
    chosen.into_iter().map(|client| client.id).collect()
}

impl ClientFacts {
    pub(super) const fn is_open(&self) -> bool {
        !matches!(self.stage, Stage::Left(..))
    }

    pub(super) const fn intent_count(&self) -> u32 {
        self.intents.count_ones()
    }

    /// Whether this is another client, and only one of the two can have a claim.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.id != other.id && self.bot_shard.excludes(other.bot_shard)
    }

    /// Whether the two are in an old and a new child of a manager. The new one takes over as in a deploy.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        let own = self.origin;
        let other = other.origin;
        own.is_managed && other.is_managed && own.entry == other.entry && own != other
    }

    /// Whether this client may have the handlers of an earlier one, and would answer that one's events again.
    pub(super) fn may_continue(&self, earlier: &Self) -> bool {
        let is_elsewhere = self.origin != earlier.origin;
        let is_alike = self.intents == earlier.intents;
        let is_same_code = if earlier.is_open() {
            is_elsewhere && is_alike || self.replaces(earlier)
        } else {
            is_elsewhere || is_alike
        };
        self.overlaps(earlier) && self.origin.entry == earlier.origin.entry && is_same_code
    }

    fn is_candidate(&self, all: &[Self], now: Instant) -> bool {
        let mut others = all.iter().filter(|other| other.is_open() && other.overlaps(self));
        let Stage::Left(left_at, departure) = self.stage else {
            return !others.any(|other| other.id > self.id && other.replaces(self));
        };
        let kept_for = match departure {
            Departure::Logout => KEPT_AFTER_LOGOUT,
            Departure::Break => KEPT_AFTER_BREAK,
        };
        let follows = |other: &Self| {
            // While the claim is kept for a client that has left, no event counts as handled, so a deploy would repeat
            // events that the displaced client has handled. A crashed client does not resume, so the claim returns at
            // once.
            if self.has_crashed && self.displaced == Some(other.id) {
                return true;
            }
            let is_as_good = other.intent_count() >= self.intent_count();
            if other.logged_in_at >= left_at {
                is_as_good || other.may_continue(self)
            } else {
                is_as_good && departure == Departure::Logout
            }
        };
        self.role == Role::Main && now < left_at + kept_for && !others.any(follows)
    }

    fn may_displace(&self, all: &[Self]) -> bool {
        let mut mains =
            all.iter().filter(|client| client.role == Role::Main && client.overlaps(self));
        self.is_early
            && (self.stage != Stage::Starting
                || !mains.any(|main| matches!(main.stage, Stage::Ready(_))))
    }
}
