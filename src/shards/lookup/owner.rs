//! Answers queries from the copies of this node's shards.

use std::sync::Arc;

use futures_util::FutureExt as _;
use memchr::memmem;
use tokio::sync::{Semaphore, watch};
use twilight_model::gateway::Intents;

use super::{
    list,
    wire::{GuildQuery, OwnerAnswer},
};
use apolo_base::model::{Sequence, ShardId};
use apolo_consensus::state::State;
use apolo_discord::guilds::{Availability, GuildReader, KeptMember, availability};
use apolo_services::ipc::{self, Failure, Receiver};

/// The name of a query as a message.
pub(super) const EVENT: &str = "guild";

pub(super) const OUTAGE: &str = "Discord reports an outage of this guild";

const SUSPENDED: &str = "the disk of the guild's node is full or can't be written";

const NO_COPIES: &str = "the guild's node keeps no guilds: that needs --guild-state on, and `on_guild` for a bot in Rust";

/// How many queries may wait for the thread of the guild copies. Changes of guilds queue behind them.
const READS_MAX: usize = 32;

pub(super) fn serve(
    options: &ipc::Options,
    copies: impl Fn(ShardId) -> Option<(GuildReader, bool)> + Send + Sync + 'static,
) {
    let shared = Arc::new((options.states.clone(), Semaphore::new(READS_MAX)));
    options.handlers.route(EVENT.to_owned(), true, move |call, data| {
        let copy = if let Receiver::Shard(shard) = call.receiver { copies(shard) } else { None };
        let shared = Arc::clone(&shared);
        async move {
            let (states, reads) = &*shared;
            let query = GuildQuery::decode(&data)
                .map_err(|error| Failure::Undecodable(error.to_string()))?;
            // Without a connection, an administrator may have been demoted unnoticed.
            let copy = copy.filter(|(_, is_connected)| *is_connected || query.may_be_stale);
            // After this failure, the sender tries again until its deadline.
            let (copy, _) = copy.ok_or(Failure::Overloaded)?;
            let _turn = reads.acquire().await;
            let answer = answer(&copy, states, query).await;
            answer.map(OwnerAnswer::encode).ok_or(Failure::Overloaded)
        }
        .boxed()
    });
}

/// `None` if the answer is not known yet.
async fn answer(
    copy: &GuildReader,
    states: &watch::Receiver<Arc<State>>,
    GuildQuery { guild, member, .. }: GuildQuery,
) -> Option<OwnerAnswer> {
    let revision = copy.revision();
    // The guild copy keeps READY under the id 0.
    let found = if guild.0 == 0 { None } else { copy.guild(guild, Sequence(u64::MAX)).await };
    let state = Arc::clone(&states.borrow());
    // Only the counts have the guilds that READY has named, and Discord has not sent yet.
    if found.is_none() && list::among(&state, &[guild])?.is_empty() {
        return Some(OwnerAnswer::UnknownGuild);
    }
    let unavailable = |why: &str| Some(OwnerAnswer::Unavailable(why.to_owned()));
    if copy.is_suspended() {
        return unavailable(SUSPENDED);
    }
    if copy.filler().is_none() {
        return unavailable(NO_COPIES);
    }
    let found = found?;
    if revision.is_none() || revision != copy.revision() {
        return None;
    }
    let Some(user) = member else { return Some(OwnerAnswer::Json(found)) };
    if has_outage(&found) {
        return unavailable(OUTAGE);
    }
    let has_intent = state.cluster_config()?.intents & Intents::GUILD_MEMBERS.bits() != 0;
    Some(match copy.member((guild, &found), user, has_intent).await {
        Some(KeptMember::Json(member)) => OwnerAnswer::Json(member),
        Some(KeptMember::Absent) => OwnerAnswer::NoMember,
        _ => OwnerAnswer::MemberNotKept,
    })
}

pub(super) fn has_outage(guild: &str) -> bool {
    const FIELD: &str = r#""unavailable""#;
    // Searching the text is much faster than parsing it, and rules out nearly all guilds.
    let mut values =
        memmem::find_iter(guild.as_bytes(), FIELD).map(|at| &guild[at + FIELD.len()..]);
    values.any(|value| !value.starts_with(":false"))
        && availability(guild) == Availability::Unavailable
}
