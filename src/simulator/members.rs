//! Answers to REQUEST_GUILD_MEMBERS and REQUEST_SOUNDBOARD_SOUNDS.

use std::{sync::Arc, time::Duration};

use serde::Deserialize;
use tokio::time::Instant;

use super::{
    connection::ConnectionLine, core::lock, payload, rules::Rule, session::Body,
    shard::SimulatedShard, world::MembersQuery,
};
use apolo_base::model::GuildId;

/// Sends the chunks. If all members of a guild are requested again within 30 s, sends `RATE_LIMITED` instead.
pub(super) fn answer(line: &ConnectionLine, query: MembersQuery, presences: bool) {
    let Some((shard, session)) = own(line) else { return };
    lock(&line.core.log).member_requests += 1;
    let all = query.users.is_empty() && query.prefix.is_empty() && query.limit == 0;
    if all && let Some(wait) = too_soon(line, query.guild) {
        let detail =
            format!("all members of guild {} were requested again {wait:?} too early", query.guild);
        line.core.broke(Rule::RequestMembers, &detail);
        let data = payload::rate_limited(query.guild, wait, query.nonce.as_deref());
        shard.lock().push_to(&session, "RATE_LIMITED", &data);
        return;
    }
    let Some(part) = shard.part_of(query.guild) else { return };
    let Some(first) = part.lock().world.members_chunk(&query, 0) else { return };
    let Ok(Chunks { chunk_count }) = serde_json::from_str(&first.data) else { return };
    if let Some(member) = shard.lock().member(&session) {
        let query = Arc::new(query);
        let presences = presences && member.session.view.presences;
        // Only the chunk's index is stored here, and its text is written when it is sent. A guild with a million
        // members has a thousand chunks.
        for index in 0..chunk_count {
            member.session.push(Body::Members { query: query.clone(), index, presences });
        }
        member.wake.notify_one();
    }
}

/// Sends SOUNDBOARD_SOUNDS for each guild.
pub(super) fn sounds(line: &ConnectionLine, guilds: &[GuildId]) {
    let Some((shard, session)) = own(line) else { return };
    for guild in guilds {
        // Discord answers only for guilds of the shard.
        if let Some(sounds) =
            shard.part_of(*guild).and_then(|part| part.lock().world.sounds(*guild))
        {
            shard.lock().push_to(&session, "SOUNDBOARD_SOUNDS", &sounds);
        }
    }
}

/// The shard and session of a connection, if the connection still has one.
pub(super) fn own(line: &ConnectionLine) -> Option<(Arc<SimulatedShard>, String)> {
    let session = line.core.reach_one(line.id)?.session?;
    let shard = line.core.session_shard(&session)?;
    let has_it = shard.lock().session(&session)?.connection() == Some(line.id);
    has_it.then_some((shard, session))
}

/// How long the client should have waited, if it requested all members too early.
fn too_soon(line: &ConnectionLine, guild: GuildId) -> Option<Duration> {
    let now = Instant::now();
    let mut asked = lock(&line.core.members_asked);
    asked.retain(|_, at| now < *at + PERIOD);
    if let Some(at) = asked.get(&guild) {
        return Some(*at + PERIOD - now);
    }
    asked.insert(guild, now);
    None
}

#[derive(Deserialize)]
struct Chunks {
    chunk_count: u32,
}

/// All members of a guild can be requested once in this time (Gateway docs, "Request Guild Members").
const PERIOD: Duration = Duration::from_secs(30);
