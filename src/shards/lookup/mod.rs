//! Finds any guild of the bot, its members and their permissions, at any node.
//!
//! - A guild comes from the copy of the node that runs its shard. Nodes of a bot in Rust keep copies only if the bot has
//!   `Apolo::on_guild`. Lists of guilds come from the replicated state, and need no copy.
//! - A query waits up to 10 s for a shard that moves, or that has no connection to Discord. Then the guild is
//!   [`LookupError::Unavailable`], and never [`LookupError::UnknownGuild`].
//! - Queries are paced, so that a flood of them leaves processor time for events.
//!
//! ```text
//!  query ─▶ pace ─┬─▶ list: the committed guild counts
//!                 └─▶ ipc ─▶ owner: the shard's copy ─▶ fetch: Discord, for a member that it lacks ─▶ permissions
//! ```
//!
//! A guild is unknown only if both the copy and the committed guild counts lack it. For a member that the copy lacks,
//! the asking node sends one spare request (`fetch.rs`). It gets a permit at once or not at all, within a share of the
//! global rate limit.

mod error;
mod fetch;
mod list;
mod owner;
mod pace;
mod permissions;
#[cfg(test)]
mod tests;
mod wire;

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, try_join};
use http::StatusCode;
use metrics::counter;
use serde::de::DeserializeOwned;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use twilight_model::guild::{Guild, Member, Permissions};

pub use error::LookupError;
pub use list::{GuildPage, ListedGuild, PAGE_MAX};
#[cfg(any(test, feature = "testing"))]
pub use wire::fuzz;

use apolo_base::model::{GuildId, ShardId};
use apolo_consensus::state::State;
use apolo_discord::gateway::DiscordClock;
use apolo_discord::guilds::GuildReader;
use apolo_services::ipc::{self, Ipc, IpcError, Plane, RequestOptions, Residents, Target};
use error::unavailable;
use fetch::MemberFetches;
use pace::Pace;
use permissions::GuildRules;
use wire::GuildQuery;

/// How long a query waits for its shard, and then for Discord. A failover takes a few seconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The pause before the state is looked at again.
const RETRY: Duration = Duration::from_millis(50);

/// Discord's error codes for an unknown guild, member and user.
#[doc(hidden)]
pub const UNKNOWN_GUILD: u64 = 10_004;
#[doc(hidden)]
pub const UNKNOWN_MEMBER: u64 = 10_007;
const UNKNOWN_USER: u64 = 10_013;

/// Sends a `GET` for a path below Discord's `/api/v10/`.
#[doc(hidden)]
pub type DiscordReader =
    Box<dyn Fn(String) -> BoxFuture<'static, Result<(StatusCode, Bytes), String>> + Send + Sync>;

/// Queries about the bot's guilds. Cheap to clone.
///
/// ```no_run
/// # mod apolo { pub use {apolo_base::model::*, apolo_shards::{bot::*, lookup}, twilight_model}; }
/// # async fn run(context: apolo::Context, guild: apolo::GuildId, user: u64) -> Result<(), apolo::lookup::LookupError> {
/// use apolo::twilight_model::guild::Permissions;
///
/// let lookup = context.lookup();
/// if lookup.permissions(guild, user, None).await?.contains(Permissions::MANAGE_GUILD) {
///     println!("{user} manages {}", lookup.guild(guild).await?.name);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct GuildLookup(Arc<LookupParts>);

struct LookupParts {
    ipc: Ipc,
    states: watch::Receiver<Arc<State>>,
    residents: Arc<dyn Residents>,
    fetches: MemberFetches,
    pace: Pace,
    clock: DiscordClock,
}

impl fmt::Debug for GuildLookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuildLookup").finish_non_exhaustive()
    }
}

impl GuildLookup {
    /// Also answers the queries of other nodes, from the `copies` of this node's shards. Each comes with whether its
    /// shard is connected to Discord.
    #[doc(hidden)]
    pub fn new(
        options: ipc::Options,
        copies: impl Fn(ShardId) -> Option<(GuildReader, bool)> + Send + Sync + 'static,
        discord: Weak<DiscordReader>,
        clock: DiscordClock,
    ) -> Self {
        owner::serve(&options, copies);
        Self(Arc::new(LookupParts {
            states: options.states.clone(),
            residents: Arc::clone(&options.residents),
            ipc: Ipc::on(Plane::Guilds, options),
            fetches: MemberFetches::new(discord),
            pace: Pace::of_this_machine(),
            clock,
        }))
    }

    /// A guild with its channels and roles, as in a GUILD_CREATE.
    ///
    /// # Errors
    ///
    /// [`LookupError`].
    pub async fn guild(&self, guild: GuildId) -> Result<Guild, LookupError> {
        typed(&self.guild_json(guild).await?)
    }

    /// The same as JSON, with the fields that twilight does not know.
    ///
    /// # Errors
    ///
    /// [`LookupError`].
    pub async fn guild_json(&self, guild: GuildId) -> Result<String, LookupError> {
        counted(self.available_guild(guild).await)
    }

    /// Those of these guilds that the bot is in, in the same order.
    ///
    /// # Errors
    ///
    /// [`LookupError::Unavailable`].
    pub async fn guilds_among(&self, guilds: &[GuildId]) -> Result<Vec<ListedGuild>, LookupError> {
        counted(self.read_state(1, |state| list::among(state, guilds)).await)
    }

    /// The bot's guilds with higher ids than `after`, in ascending order. `limit` is brought into 1 to [`PAGE_MAX`].
    ///
    /// # Errors
    ///
    /// [`LookupError::Unavailable`].
    pub async fn guilds(
        &self,
        after: Option<GuildId>,
        limit: usize,
    ) -> Result<GuildPage, LookupError> {
        let limit = limit.clamp(1, PAGE_MAX);
        let cost = list::page_cost(&self.0.states.borrow(), limit);
        counted(self.read_state(cost, |state| list::page(state, after, limit)).await)
    }

    /// A member of a guild. If the guild copy does not know, Discord is asked, after the bot's own requests. Its answer
    /// is used for 2 s.
    ///
    /// # Errors
    ///
    /// [`LookupError`].
    pub async fn member(&self, guild: GuildId, user: u64) -> Result<Member, LookupError> {
        typed(&self.member_json(guild, user).await?)
    }

    /// The same as JSON.
    ///
    /// # Errors
    ///
    /// [`LookupError`].
    pub async fn member_json(&self, guild: GuildId, user: u64) -> Result<String, LookupError> {
        counted(self.find_member(guild, user).await)
    }

    /// What a member may do in a guild, or in one of its channels or active threads. A timeout counts, and a member who
    /// can't see a channel may do nothing there.
    ///
    /// # Errors
    ///
    /// [`LookupError`].
    pub async fn permissions(
        &self,
        guild: GuildId,
        user: u64,
        channel: Option<u64>,
    ) -> Result<Permissions, LookupError> {
        counted(self.find_permissions(guild, user, channel).await)
    }

    /// A guild as its copy has it, also during an outage, or without a connection to Discord.
    #[doc(hidden)]
    pub async fn stored_guild(
        &self,
        guild: GuildId,
        within: Duration,
    ) -> Result<String, LookupError> {
        self.ask_for_guild(guild, true, within).await
    }

    /// Ends all queries.
    #[doc(hidden)]
    pub async fn close(&self) {
        self.0.ipc.close().await;
    }

    async fn available_guild(&self, guild: GuildId) -> Result<String, LookupError> {
        let json = self.ask_for_guild(guild, false, ANSWER_WITHIN).await?;
        if owner::has_outage(&json) {
            return Err(unavailable(owner::OUTAGE));
        }
        Ok(json)
    }

    async fn find_member(&self, guild: GuildId, user: u64) -> Result<String, LookupError> {
        match self.kept_member(guild, user).await? {
            Some(member) => Ok(member),
            None => self.0.fetches.member(guild, user).await,
        }
    }

    /// Asks Discord last, because the guild alone may decide the answer.
    async fn find_permissions(
        &self,
        guild: GuildId,
        user: u64,
        channel: Option<u64>,
    ) -> Result<Permissions, LookupError> {
        let (rules, kept) =
            try_join(self.available_guild(guild), self.kept_member(guild, user)).await?;
        let rules: GuildRules = typed(&rules)?;
        if let Some(all) = rules.of_owner(user, channel)? {
            return Ok(all);
        }
        let member = match kept {
            Some(member) => member,
            None => self.0.fetches.member(guild, user).await?,
        };
        permissions::of(&rules, &typed(&member)?, channel, self.0.clock.now())
    }

    /// `None` if only Discord knows the member.
    async fn kept_member(&self, guild: GuildId, user: u64) -> Result<Option<String>, LookupError> {
        let query = GuildQuery { guild, member: Some(user), may_be_stale: false };
        self.ask_owner(query, ANSWER_WITHIN).await
    }

    async fn ask_for_guild(
        &self,
        guild: GuildId,
        may_be_stale: bool,
        within: Duration,
    ) -> Result<String, LookupError> {
        let found =
            self.ask_owner(GuildQuery { guild, member: None, may_be_stale }, within).await?;
        found.ok_or_else(|| unavailable("the guild's node has answered another question"))
    }

    async fn ask_owner(
        &self,
        query: GuildQuery,
        within: Duration,
    ) -> Result<Option<String>, LookupError> {
        self.0.pace.wait(1).await?;
        let deadline = Instant::now() + within;
        let target = Target::Guild(query.guild);
        loop {
            let options = RequestOptions { timeout: deadline - Instant::now() };
            match self.0.ipc.request_bytes(options, target, owner::EVENT, query.encode()).await {
                Ok(answer) => return wire::read_answer(&answer),
                Err(IpcError::OwnerLost { .. }) => {
                    pause(deadline, "the guild's shard is being replaced").await?
                }
                Err(IpcError::TimedOut { .. }) => {
                    return Err(unavailable(
                        "the guild's shard does not run, has no connection to Discord, or is still loading its guilds",
                    ));
                }
                Err(error) => return Err(unavailable(error.to_string())),
            }
        }
    }

    /// Waits until `read` finds what it needs. Only with a lease is this node's state a recent one.
    async fn read_state<T>(
        &self,
        cost: u32,
        read: impl Fn(&State) -> Option<T>,
    ) -> Result<T, LookupError> {
        self.0.pace.wait(cost).await?;
        let deadline = Instant::now() + ANSWER_WITHIN;
        loop {
            let state = Arc::clone(&self.0.states.borrow());
            let why = match self.0.residents.has_quorum().then(|| read(&state)) {
                Some(Some(found)) => return Ok(found),
                Some(None) => "not all shards have learned their guilds from Discord yet",
                None => "this node is cut off from its cluster",
            };
            pause(deadline, why).await?;
        }
    }
}

/// Waits before another attempt, or fails for this reason if there is no time for one.
async fn pause(deadline: Instant, why: &str) -> Result<(), LookupError> {
    if Instant::now() + RETRY >= deadline {
        return Err(unavailable(why));
    }
    sleep(RETRY).await;
    Ok(())
}

fn typed<T: DeserializeOwned>(json: &str) -> Result<T, LookupError> {
    serde_json::from_str(json).map_err(|error| LookupError::Undecodable(error.to_string()))
}

fn counted<T>(answer: Result<T, LookupError>) -> Result<T, LookupError> {
    let outcome = answer.as_ref().map_or_else(LookupError::code, |_| "ok");
    counter!("apolo_guild_queries_total", "outcome" => outcome).increment(1);
    answer
}

/// Counts a query for which its port had no room.
#[doc(hidden)]
pub fn count_refused_query() {
    counter!("apolo_guild_queries_total", "outcome" => "unavailable").increment(1);
}
