//! Asks Discord for the members that no copy has. Queries about the same member share one request.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use http::StatusCode;
use serde_json::Value;
use tokio::{
    sync::OnceCell,
    time::{Instant, timeout},
};

use super::{
    ANSWER_WITHIN, DiscordReader, UNKNOWN_GUILD, UNKNOWN_MEMBER, UNKNOWN_USER,
    error::{LookupError, unavailable},
};
use apolo_base::model::{GuildId, Unpoisoned as _};

/// How long an answer is used again: for the queries of one page. A change of the member's roles may show this late.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(2);

/// The most answers that are kept, at some kilobytes each.
const KEPT_MAX: usize = 1_024;

/// How many members may be waited for at once. A small bot's rate limit lets fewer through before their deadline.
pub(super) const WAITING_MAX: usize = 128;

/// An answer with its time, once it has come.
type Fetch = Arc<OnceCell<(Result<String, LookupError>, Instant)>>;

pub(super) struct MemberFetches {
    discord: Weak<DiscordReader>,
    recent: Mutex<BTreeMap<(GuildId, u64), Fetch>>,
}

impl MemberFetches {
    pub(super) fn new(discord: Weak<DiscordReader>) -> Self {
        Self { discord, recent: Mutex::default() }
    }

    /// If the query that sends the request is dropped, the next one sends its own.
    pub(super) async fn member(&self, guild: GuildId, user: u64) -> Result<String, LookupError> {
        let fetch = self.join((guild, user), Instant::now())?;
        let asked = fetch.get_or_init(|| async { (self.ask(guild, user).await, Instant::now()) });
        let answer = timeout(ANSWER_WITHIN, asked).await;
        answer.map_err(|_| unavailable("Discord did not answer in time"))?.0.clone()
    }

    fn join(&self, member: (GuildId, u64), now: Instant) -> Result<Fetch, LookupError> {
        let mut recent = self.recent.lock().unpoisoned();
        let has_room = recent.len() < KEPT_MAX;
        recent.retain(|_, fetch| match fetch.get() {
            Some((_, at)) => has_room && now < *at + KEPT_FOR,
            None => Arc::strong_count(fetch) > 1,
        });
        let waiting = recent.values().filter(|fetch| !fetch.initialized()).count();
        if waiting >= WAITING_MAX && !recent.contains_key(&member) {
            return Err(unavailable("too many queries wait for members that only Discord knows"));
        }
        Ok(Arc::clone(recent.entry(member).or_default()))
    }

    async fn ask(&self, guild: GuildId, user: u64) -> Result<String, LookupError> {
        let discord = self.discord.upgrade().ok_or_else(|| unavailable("the node has stopped"))?;
        let answer = discord(format!("guilds/{guild}/members/{user}")).await;
        let (status, body) = answer.map_err(LookupError::Unavailable)?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (status, body["code"].as_u64()) {
            (StatusCode::OK, _) if body.is_object() => Ok(body.to_string()),
            (StatusCode::NOT_FOUND, Some(UNKNOWN_MEMBER | UNKNOWN_USER)) => {
                Err(LookupError::UnknownMember)
            }
            (StatusCode::NOT_FOUND, Some(UNKNOWN_GUILD)) => Err(LookupError::UnknownGuild),
            _ => Err(unavailable(format!("the request for the member at Discord got {status}"))),
        }
    }
}
