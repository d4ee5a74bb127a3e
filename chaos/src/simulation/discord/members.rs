//! The members of guilds. Each user joins once and each nickname is new, so a list that has missed a change differs.

use std::collections::{BTreeMap, BTreeSet};

use apolo::{GuildId, hooks::DiscordFrame};
use rand::seq::IteratorRandom as _;
use serde_json::{Value, json};

use super::Discord;

/// Each guild begins with these users.
const FIRST_USERS: [u64; 3] = [11, 12, 13];

/// The nickname of each user.
pub(crate) type Members = BTreeMap<u64, u64>;

#[derive(Debug, Default)]
pub(crate) struct MemberHistory {
    /// Each with its guild, its user, and the new nickname unless the user has left.
    pub(super) changes: Vec<(GuildId, u64, Option<u64>)>,
    /// The users whose changes a replay has left out, so that no node could notice it.
    unsure: BTreeSet<(GuildId, u64)>,
    /// How often the members of each guild were requested.
    pub(crate) requests: BTreeMap<GuildId, usize>,
}

impl MemberHistory {
    /// The members of a guild after so many changes of all guilds.
    fn after(&self, guild: GuildId, changes: usize) -> Members {
        let mut members = FIRST_USERS.map(|user| (user, 0)).into();
        self.changes[..changes].iter().for_each(|change| apply(&mut members, guild, change));
        members
    }

    /// Whether a guild has had exactly these members at some time since this many changes.
    pub(crate) fn has_had(&self, guild: GuildId, since: usize, list: &Members) -> bool {
        let sure = |members: &Members| {
            let mut members = members.clone();
            members.retain(|user, _| !self.unsure.contains(&(guild, *user)));
            members
        };
        let list = sure(list);
        let mut members = self.after(guild, since);
        let mut later = self.changes[since..].iter().filter(|(of, ..)| *of == guild);
        while sure(&members) != list {
            let Some(change) = later.next() else { return false };
            apply(&mut members, guild, change);
        }
        true
    }

    pub(crate) fn now(&self, guild: GuildId) -> Members {
        self.after(guild, self.changes.len())
    }

    pub(super) fn leave_out(&mut self, changes: std::ops::Range<usize>) {
        self.unsure.extend(self.changes[changes].iter().map(|(guild, user, _)| (*guild, *user)));
    }
}

impl Discord {
    /// How many changes of members a session has sent up to a sequence number.
    pub(crate) fn member_changes_until(&self, session: usize, sequence: usize) -> usize {
        let sent = self.sessions[session].dispatches.iter().take(sequence).next_back();
        sent.map_or(0, |dispatch| dispatch.member_changes)
    }

    /// Lets a member join, leave or take a new nickname.
    pub(super) fn change_a_member(&mut self, guild: GuildId) {
        let new = 100 + self.member_history.changes.len() as u64;
        let any = self.member_history.now(guild).into_keys().choose(&mut rand::rng());
        let (name, user, nick) = match (any, rand::random_range(0..4)) {
            (Some(user), 0) => ("GUILD_MEMBER_REMOVE", user, None),
            (Some(user), 1) => ("GUILD_MEMBER_UPDATE", user, Some(new)),
            _ => ("GUILD_MEMBER_ADD", new, Some(new)),
        };
        self.member_history.changes.push((guild, user, nick));
        let mut data = member(user, new);
        data["guild_id"] = guild.0.to_string().into();
        self.send_to_guild(guild, name, &data.to_string(), None);
    }

    /// Answers a frame in two chunks, if it is a request for members.
    pub(super) fn answer_members(&mut self, id: u64, frame: &DiscordFrame) -> Option<()> {
        let DiscordFrame::Text(json) = frame else { return None };
        let payload =
            serde_json::from_str::<Value>(json).ok().filter(|payload| payload["op"] == 8)?;
        let guild = GuildId(payload["d"]["guild_id"].as_str()?.parse().ok()?);
        let session = self.sessions.iter().position(|session| session.connection == Some(id))?;
        *self.member_history.requests.entry(guild).or_default() += 1;
        let all = self.member_history.now(guild);
        let all: Vec<_> = all.into_iter().map(|(user, nick)| member(user, nick)).collect();
        let (first, second) = all.split_at(all.len() / 2);
        for (index, members) in [first, second].into_iter().enumerate() {
            let chunk = json!({
                "guild_id": guild.0.to_string(),
                "members": members,
                "chunk_index": index,
                "chunk_count": 2,
                "nonce": payload["d"]["nonce"],
            });
            self.dispatch(session, "GUILD_MEMBERS_CHUNK", &chunk.to_string(), None);
        }
        Some(())
    }
}

fn apply(members: &mut Members, guild: GuildId, (of, user, nick): &(GuildId, u64, Option<u64>)) {
    match nick {
        _ if *of != guild => None,
        Some(nick) => members.insert(*user, *nick),
        None => members.remove(user),
    };
}

fn member(user: u64, nick: u64) -> Value {
    json!({ "user": { "id": user.to_string() }, "nick": nick.to_string(), "roles": [] })
}
