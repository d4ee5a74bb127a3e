//! Under `--repeats off`, decides where the doubt about Discord's replay ends. Pure.
//!
//! After a crash, a shard's next owner does not know which of the replayed events the bot has read. But it knows a time
//! from which on no process has got any: the end of the bot's last connection, or of this node's last process. Events are
//! in order, and many carry Discord's time. So the first event that is later ends the doubt.

use std::{collections::BTreeSet, time::Duration};

use apolo_base::model::{Epoch, Format, ShardId, UnixMillis};
use apolo_consensus::state::{
    State,
    claims::{Claim, ClaimRequest, ClaimStatus},
};
use apolo_discord::gateway::{DiscordClock, Interactions};

/// How often a node saves the time while the bot is served. Each save writes a block to its disk.
pub const SERVED_SAVED_EVERY: Duration = Duration::from_secs(2);

/// A node that has crashed may have sent events for this long after the saved time: until the next save, and during it.
const SERVED_AFTER_SAVE_MAX: Duration = Duration::from_secs(3);

/// What a node knows of the times at which the bot has got events.
#[derive(Debug)]
pub struct ServedTimes {
    /// The last time that this node's earlier processes have saved.
    saved: Option<UnixMillis>,
    /// The shards that have had no other owner since the node's last process, and have not started again.
    unmoved: BTreeSet<(ShardId, Epoch)>,
    /// Since when this node has seen that no process gets events.
    absent_since: Option<UnixMillis>,
    newest_claim: Epoch,
}

/// Where the doubt about a shard's replay ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum DoubtEnd {
    /// No event is in doubt.
    AtStart,
    /// At the first event that Discord has made after this time.
    After(UnixMillis),
}

impl ServedTimes {
    /// For a node that has just started, and sees this state.
    pub fn new(saved: Option<UnixMillis>, state: &State) -> Self {
        let shards = state.shards().iter();
        let unmoved = shards.filter_map(|(id, shard)| Some((*id, shard.epoch()?))).collect();
        Self { saved, unmoved, absent_since: None, newest_claim: Epoch::default() }
    }

    /// Takes the latest state. Call it several times a second.
    pub(super) fn follow(&mut self, state: &State, now: UnixMillis) {
        // A node that was cut off may learn of a claim only when that is lost.
        let newest = super::newest_claim(state);
        if is_served(state) {
            self.absent_since = None;
        } else if self.absent_since.is_none() || newest > self.newest_claim {
            self.absent_since = Some(now);
        }
        self.newest_claim = self.newest_claim.max(newest);
    }

    /// Decides for a shard that starts here now.
    pub(super) fn start(
        &mut self,
        shard: (ShardId, Epoch),
        state: &State,
        now: UnixMillis,
    ) -> DoubtEnd {
        self.follow(state, now);
        let is_unmoved = self.unmoved.remove(&shard);
        // Nodes before format 14 have saved no time, and have left waiting events as if they had crashed.
        let may_be_older =
            state.format() < Format::SERVED_TIMES || is_unmoved && self.saved.is_none();
        if may_be_older && !state.claims().granted().any(|claim| may_have_unhandled(claim)) {
            return DoubtEnd::AtStart;
        }
        DoubtEnd::After(match self.saved {
            Some(saved) if is_unmoved => saved.plus(SERVED_AFTER_SAVE_MAX),
            _ => self.absent_since.unwrap_or(now),
        })
    }
}

/// Whether any process of the bot may be getting events. A displaced one gets those that are lent to it.
pub fn is_served(state: &State) -> bool {
    let claims = state.claims();
    claims.granted().any(|claim| claim.status == ClaimStatus::Connected)
        || claims.waiting().iter().any(|waiter| waiter.request == ClaimRequest::Fallback)
}

/// Whether the claim's process, or the one before it, may have read events that are not acknowledged.
fn may_have_unhandled(claim: &Claim) -> bool {
    match claim.status {
        ClaimStatus::Lost => true,
        ClaimStatus::Released => false,
        ClaimStatus::Connected | ClaimStatus::Broken => claim.is_resumable || claim.follows_loss,
    }
}

/// When Discord has made an event, if its id tells that.
pub(super) fn made_at(name: &str, payload: &str) -> Option<UnixMillis> {
    match name {
        "MESSAGE_CREATE" | "INTERACTION_CREATE" | "GUILD_AUDIT_LOG_ENTRY_CREATE" => {
            Interactions::id_in(payload).map(DiscordClock::made_at)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{BootEpoch, LogIndex, NodeId};
    use apolo_consensus::state::{
        Command,
        claims::{ClaimChange, fixtures::Cluster},
    };

    const SHARD: (ShardId, Epoch) = (ShardId(0), Epoch { generation: 1, index: LogIndex(1) });

    const fn second(nth: u64) -> UnixMillis {
        UnixMillis(nth * 1_000)
    }

    /// A cluster whose bot is connected to node 1.
    fn serving(format: Format) -> Cluster {
        let mut cluster = Cluster::new();
        cluster.apply(Command::RaiseFormat(format));
        cluster.identify(1, (0, 1), ClaimRequest::Takeover);
        cluster.change(1, ClaimChange::Resumable);
        cluster
    }

    fn lose_claim(cluster: &mut Cluster) {
        let node = NodeId(1);
        let name = "node-1".to_owned();
        cluster.apply(Command::StartNode { node, name, boot: BootEpoch(9) });
    }

    fn owning_the_shard(saved: Option<UnixMillis>) -> ServedTimes {
        ServedTimes { unmoved: [SHARD].into(), ..ServedTimes::new(saved, &State::default()) }
    }

    #[test]
    fn after_a_failover_the_doubt_ends_when_the_bot_was_last_served() {
        let mut cluster = serving(Format::SERVED_TIMES);
        let mut times = ServedTimes::new(Some(second(1)), &cluster.0);
        assert_eq!(times.start(SHARD, &cluster.0, second(10)), DoubtEnd::After(second(10)));

        lose_claim(&mut cluster);
        times.follow(&cluster.0, second(20));

        assert_eq!(times.start(SHARD, &cluster.0, second(60)), DoubtEnd::After(second(20)));
    }

    #[test]
    fn a_claim_that_was_never_seen_connected_counts_as_served() {
        let mut times = ServedTimes::new(None, &State::default());
        times.follow(&State::default(), second(10));
        let mut cluster = serving(Format::SERVED_TIMES);

        lose_claim(&mut cluster);

        assert_eq!(times.start(SHARD, &cluster.0, second(60)), DoubtEnd::After(second(60)));
    }

    #[test]
    fn the_saved_time_counts_only_for_the_first_start_of_an_unmoved_shard() {
        let mut cluster = serving(Format::SERVED_TIMES);
        lose_claim(&mut cluster);
        let mut times = owning_the_shard(Some(second(10)));

        let ends = [(); 2].map(|()| times.start(SHARD, &cluster.0, second(60)));

        assert_eq!(ends, [second(13), second(60)].map(DoubtEnd::After));
    }

    #[test]
    fn the_replay_of_an_older_version_is_in_doubt_only_if_the_bot_was_lost() {
        let older = [Format::MIN, Format::SERVED_TIMES];
        for (format, saved) in older.into_iter().zip([Some(second(57)), None]) {
            let [mut stopped, mut lost] = [(); 2].map(|()| serving(format));
            stopped.change(1, ClaimChange::Release { is_resumable: true });
            lose_claim(&mut lost);

            let ends = [stopped, lost]
                .map(|cluster| owning_the_shard(saved).start(SHARD, &cluster.0, second(60)));

            assert_eq!(ends, [DoubtEnd::AtStart, DoubtEnd::After(second(60))]);
        }
    }
}
