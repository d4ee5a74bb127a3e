//! Collects a list while Discord is sending it. Pure.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use tokio::time::Instant;

use super::block::{self, MemberChange, Members};
use crate::guilds::change::json::fields;

/// How long a request may wait for its next chunk. Discord accepts 120 commands a minute on a connection, and the bot
/// may have sent some hundred.
const ANSWERED_WITHIN: Duration = Duration::from_secs(180);

/// If no chunk has arrived for this long, the answer is dropped when the bot requests the members again.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// How many requests for the same list may wait for an answer. Bots repeat a request after a restart, or when Discord
/// is slow.
const REQUESTS_MAX: usize = 8;

/// The most chunks of an answer, enough for ten million members. A higher number is not plausible.
const CHUNKS_MAX: u32 = 10_000;

/// How many changes may arrive between a request and its first chunk. If there are more, the list is not kept.
const WAITING_MAX: usize = 1_024;

/// The answer to a request for all members of a guild, while it is arriving.
#[derive(Debug)]
pub(super) struct PartialAnswer {
    /// The nonces of the requests. The first chunk shows which request is being answered.
    nonces: Vec<Box<str>>,
    /// When the last request was sent, or the last chunk arrived.
    heard: Instant,
    came: BTreeSet<u32>,
    /// Members that have left since the request. A chunk may still contain them.
    left: HashSet<u64>,
    /// Events about roles that were deleted since the request. A chunk may still contain these roles.
    roles: Vec<String>,
    /// Changes that arrived before the first chunk, with the user that each is about.
    waiting: Vec<Waiting>,
}

type Waiting = (Option<u64>, MemberChange, String);

/// The parts of a GUILD_MEMBERS_CHUNK.
#[derive(Debug)]
pub(super) struct Chunk<'a> {
    nonce: &'a str,
    index: u32,
    pub(super) count: u32,
    /// A JSON list.
    members: &'a str,
}

impl<'a> Chunk<'a> {
    /// Reads the `d` of a chunk. Returns `None` if it has no nonce or impossible numbers.
    pub(super) fn read(data: &'a str) -> Option<Self> {
        let [nonce, index, count, members] =
            fields(data, ["nonce", "chunk_index", "chunk_count", "members"]);
        let index: u32 = index?.parse().ok()?;
        let count: u32 = count?.parse().ok()?;
        let is_possible = index < count && count <= CHUNKS_MAX;
        is_possible.then_some(Self { nonce: nonce?, index, count, members: members? })
    }
}

impl PartialAnswer {
    /// Starts to wait for the answer to a request that is sent now. `nonce` is JSON.
    pub(super) fn new(nonce: &str, now: Instant) -> Self {
        let came = BTreeSet::new();
        let left = HashSet::new();
        let roles = Vec::new();
        let waiting = Vec::new();
        Self { nonces: vec![nonce.into()], heard: now, came, left, roles, waiting }
    }

    /// Notes another request for the same members. Returns false if the answer to an earlier request has stalled.
    pub(super) fn expect(&mut self, nonce: &str, now: Instant) -> bool {
        if self.is_empty() && self.nonces.len() < REQUESTS_MAX {
            self.nonces.push(nonce.into());
            self.heard = now;
            return true;
        }
        now.duration_since(self.heard) < STALLED_AFTER
    }

    /// Whether it is too late for an answer.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        now.duration_since(self.heard) >= ANSWERED_WITHIN
    }

    /// Whether no chunk has arrived yet.
    pub(super) fn is_empty(&self) -> bool {
        self.came.is_empty()
    }

    /// Notes a change. Returns false if there are too many.
    pub(super) fn change(&mut self, change: MemberChange, data: &str) -> bool {
        let user = block::user_of(data);
        match (change, user) {
            (MemberChange::Remove, Some(user)) => drop(self.left.insert(user)),
            (MemberChange::RoleDelete, _) => self.roles.push(data.to_owned()),
            (_, Some(user)) => drop(self.left.remove(&user)),
            (_, None) => return true,
        }
        if self.is_empty() {
            self.waiting.push((user, change, data.to_owned()));
        }
        self.left.len().max(self.roles.len()).max(self.waiting.len()) <= WAITING_MAX
    }

    /// Whether a chunk belongs to the request and is new.
    pub(super) fn takes(&mut self, chunk: &Chunk<'_>, now: Instant) -> bool {
        if !self.nonces.iter().any(|nonce| **nonce == *chunk.nonce) {
            return false;
        }
        self.nonces.retain(|nonce| **nonce == *chunk.nonce);
        self.heard = now;
        self.came.insert(chunk.index)
    }

    /// The members in a chunk, without members and roles that have gone since the request.
    pub(super) fn members(&self, chunk: &Chunk<'_>) -> Members {
        let mut members = block::read(chunk.members);
        members.retain(|user, _| !self.left.contains(user));
        for role in &self.roles {
            let _ = block::apply(&mut members, MemberChange::RoleDelete, role);
        }
        members
    }

    /// Takes the changes that arrived before the first chunk.
    pub(super) fn take_waiting(&mut self) -> Vec<Waiting> {
        std::mem::take(&mut self.waiting)
    }

    /// Whether all chunks have arrived.
    pub(super) fn is_complete(&self, chunk: &Chunk<'_>) -> bool {
        self.came.len() == chunk.count as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(nonce: &str, index: u32, count: u32) -> String {
        format!(r#"{{"members":[],"chunk_index":{index},"chunk_count":{count},"nonce":"{nonce}"}}"#)
    }

    #[test]
    fn the_request_that_discord_answers_first_fills_the_list() {
        let now = Instant::now();
        let mut gather = PartialAnswer::new("\"a\"", now);
        assert!(gather.expect("\"b\"", now));
        let mut takes = |nonce, index| {
            let data = chunk(nonce, index, 2);
            let chunk = Chunk::read(&data).unwrap();
            (gather.takes(&chunk, now), gather.is_complete(&chunk))
        };

        assert_eq!(takes("x", 0), (false, false), "nobody asked");
        assert_eq!(takes("b", 1), (true, false));
        assert_eq!(takes("a", 0), (false, false), "it is of another moment");
        assert_eq!(takes("b", 1), (false, false), "it came before");
        assert_eq!(takes("b", 0), (true, true));
    }

    #[test]
    fn an_answer_that_stalls_is_given_up_for_the_next_one() {
        let now = Instant::now();
        let mut gather = PartialAnswer::new("\"a\"", now);
        let data = chunk("a", 0, 2);
        assert!(gather.takes(&Chunk::read(&data).unwrap(), now));

        assert!(gather.expect("\"b\"", now), "the rest may still come");
        assert!(!gather.expect("\"b\"", now + STALLED_AFTER));
        assert!(!gather.is_late(now + STALLED_AFTER) && gather.is_late(now + ANSWERED_WITHIN));
    }

    #[test]
    fn a_chunk_that_can_not_be_is_ignored() {
        for data in [&chunk("a", 2, 2), &chunk("a", 0, 0), &chunk("a", 0, CHUNKS_MAX + 1), "{}"] {
            assert!(Chunk::read(data).is_none(), "{data}");
        }
    }
}
