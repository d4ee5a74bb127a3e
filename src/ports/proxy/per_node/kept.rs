//! Decides which guilds a READY names besides those of this node, so that a running process does not take them for guilds
//! that the bot has left. See [`Library::leaves_unnamed_guilds`].

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::{connection::PerNodeConnection, session::PerNodeSession};
use crate::groups::TakenEvent;
use crate::proxy::guilds::library::Library;
use apolo_base::model::{GuildId, ShardShare, ShardTotal, shard_for_guild};

/// How long after its request for the gateway's URL a new process connects at the latest, also on a busy machine.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);

impl PerNodeConnection<'_> {
    /// When the process has logged in, if it is new. Otherwise it may have guilds of an earlier session.
    pub(super) fn own_login(&self, share: ShardShare) -> Option<Instant> {
        own_login(self.recent_login, self.hub.claims.with_record(share, |record| record.began))
    }

    /// The guilds that a session's first READY must name besides those that are `sent`. A new process gets none, because
    /// they would stay in its cache.
    pub(super) fn guilds_to_keep(
        &self,
        library: Library,
        share: ShardShare,
        sent: &[GuildId],
        waiting: &VecDeque<TakenEvent>,
    ) -> BTreeSet<GuildId> {
        if !library.leaves_unnamed_guilds() || self.own_login(share).is_some() {
            return BTreeSet::new();
        }
        let mut kept = self.hub.guilds.now().in_share(share);
        for guild in sent {
            kept.remove(guild);
        }
        // The library reports no join for a guild that READY has named. After a crash of the node, all waiting events
        // count as repeated, also those from the time in which it was down.
        let is_first = self.hub.claims.with_record(share, |record| record.began.is_none());
        for taken in waiting {
            let summary = self.hub.named.read(taken);
            let Some((guild, _)) = summary.guild else { continue };
            if summary.is_join()
                && (!taken.is_redelivered() || is_first && !self.hub.had_guild(guild))
            {
                kept.remove(&guild);
            }
        }
        kept
    }

    /// Updates the guilds that the session's process may have fetched from Discord's API, and that the bot is still in.
    pub(super) fn follow_fetched_guilds(&self, session: &mut PerNodeSession, total: ShardTotal) {
        let mut fetched = self.requests.fetched_guilds(session.login);
        fetched.retain(|guild| session.share().has(shard_for_guild(*guild, total)));
        let guilds = self.hub.guilds.now();
        session.fetched.follow(fetched, |guild| guilds.lacks(guild));
    }
}

/// The last login, if a process that connects `now` can have made it.
pub(super) fn recent_login(last_login: Option<Instant>, now: Instant) -> Option<Instant> {
    last_login.filter(|login| now < *login + LOGIN_TIME_MAX)
}

/// discord.js asks for the gateway's URL only when it logs in, and not when it identifies again. So a process is new if it
/// has logged in after the last session with its shards `began`.
fn own_login(recent_login: Option<Instant>, began: Option<Instant>) -> Option<Instant> {
    recent_login.filter(|login| began.is_none_or(|began| began < *login))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_new_only_right_after_a_login_that_no_session_has_followed() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let is_new = |login, began, now| own_login(recent_login(login, now), began).is_some();

        assert!(is_new(Some(at(5)), None, at(6)));
        assert!(is_new(Some(at(5)), Some(at(1)), at(6)));
        assert!(!is_new(None, None, at(6)), "it has outlived the node");
        assert!(!is_new(Some(at(5)), Some(at(6)), at(7)), "it identifies again");
        assert!(!is_new(Some(at(5)), None, at(35)), "the login was another's");
    }
}
