//! The agent's part in a resharding: it passes the cluster's orders on to the shards, and notices the switch.

use std::collections::BTreeSet;

use super::{Agent, shard::RunningShard};
use crate::bot::Notice;
use apolo_base::log::warn;
use apolo_base::model::{ShardId, ShardSet, ShardTotal};
use apolo_consensus::state::{Command, Shard, State, resharding::ReshardCommand};
use apolo_discord::gateway::{FatalClose, Intents};
use apolo_discord::guilds::OpenSets;

/// The close code for which a resharding was aborted, if that is its `reason`. Released nodes store only the reason's
/// text, so the words of `reason_for` are data.
pub fn aborting_close(reason: &str) -> Option<FatalClose> {
    let (_shard, rest) = reason.strip_prefix("Discord closed new shard ")?.split_once(" with ")?;
    FatalClose::from_code(rest.split_once(':')?.0.parse().ok()?)
}

/// Why a resharding is aborted, if this close code concerns only the total or the intents of the side set.
fn reason_for(shard: ShardId, FatalClose(code): FatalClose) -> Option<String> {
    let cause = match code {
        4010 => "it does not accept this number of shards",
        4011 => "a shard would have more than 2,500 guilds",
        4013 => "it does not know these intents",
        4014 => "a privileged intent is not enabled in the developer portal",
        _ => return None,
    };
    Some(format!("Discord closed new shard {} with {code}: {cause}", shard.number()))
}

/// The sets of shards, as this process has last seen them.
#[derive(Debug, Default)]
pub(super) struct KnownSets {
    open: Option<OpenSets>,
    /// The total of the live set.
    total: Option<ShardTotal>,
    switch: Option<SeenSwitch>,
}

/// The last switch that this process has seen.
#[derive(Debug)]
struct SeenSwitch {
    /// The total before it.
    from: ShardTotal,
    /// The shards that have told the bot of it.
    told: BTreeSet<ShardId>,
}

impl KnownSets {
    /// What a shard that starts here has to tell the bot first.
    pub(super) fn notice_for(&mut self, shard: ShardId) -> Option<Notice> {
        let SeenSwitch { from, told } = self.switch.as_mut()?;
        let to = self.total?;
        (!shard.is_side() && told.insert(shard)).then_some(Notice::Resharded { from: *from, to })
    }
}

impl Agent {
    pub(super) fn follow_resharding(&mut self, state: &State) {
        let (resharding, Some(config)) = (state.resharding(), state.cluster_config()) else {
            return;
        };
        let next = resharding.pending().map(|(side, _)| side.set);
        let open = OpenSets { live: resharding.live, next, last: resharding.last };
        let before = self.sets.open.replace(open);
        let total = self.sets.total.replace(config.total);
        if before.is_some_and(|before| before.live != open.live) {
            self.sets.switch = total.map(|from| SeenSwitch { from, told: BTreeSet::new() });
        }
        if let Some(guilds) = &self.options.guilds {
            // An operator may have changed the intents on another node.
            guilds.note_intents(config.intents);
            let is_on_gateway = state.claims().total().is_some();
            guilds.note_late_checkpoints(is_on_gateway && resharding.side.is_none());
            if before != Some(open) {
                guilds.note_sets(open);
            }
        }
        self.running.iter().for_each(|(shard, running)| running.follow_resharding(state, *shard));
    }

    /// This node's shards that must not start yet. After the switch, a shard may still run under its former id.
    pub(super) fn waiting_for_resharding(&self, state: &State) -> BTreeSet<ShardId> {
        let renamed = self
            .running
            .iter()
            .filter_map(|(id, running)| state.id_of(running.key).filter(|now| now != id));
        let owned = state.all_owned_by(self.options.me).map(|(id, _)| id);
        owned.filter(|id| state.awaits_proof(*id)).chain(renamed).collect()
    }

    /// Gives each copy of guilds a standby.
    pub(super) fn arrange_copies(&mut self, state: &State) {
        let has_copy = |id: ShardId| !id.is_side() || state.resharding().pending().is_some();
        let with_copy = self.running.iter().filter(|(id, _)| has_copy(**id));
        if let Some(copies) = &mut self.copies {
            copies.arrange(state, with_copy.map(|(_, running)| running.key));
        }
    }

    /// The command that aborts a resharding, if a close code concerns only the total or the intents of the side set.
    pub(super) fn abort_for(&self, shard: ShardId, fatal: FatalClose) -> Option<Command> {
        if !shard.is_side() {
            return None;
        }
        let reason = reason_for(shard, fatal)?;
        warn!(reason, "aborting the resharding");
        let set = ShardSet::of_key(self.running.get(&shard)?.key);
        Some(Command::Resharding(ReshardCommand::Close(set, reason)))
    }
}

impl RunningShard {
    /// A shard that has been replaced gets no new orders, so that it stays paused until it has stopped.
    pub(super) fn follow_resharding(&self, state: &State, shard: ShardId) {
        if state.shard(shard).and_then(Shard::epoch) != Some(self.epoch) {
            return;
        }
        let sets = state.cluster_config().zip(state.resharding().pending());
        let compared = sets.map(|(old, (new, _))| {
            [old, new.config].map(|config| Intents::from_bits_truncate(config.intents))
        });
        let pause = if shard.is_side() { None } else { state.resharding().pause() };
        self.tap.orders.send_if_modified(|orders| {
            let before = *orders;
            orders.compared = compared;
            orders.pause = pause;
            *orders != before
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_reason_of_an_abort_is_written_and_read() {
        let released = "Discord closed new shard 3 with 4014: a privileged intent is not enabled in the developer portal";

        assert_eq!(reason_for(ShardId(3), FatalClose(4014)).unwrap(), released);
        assert_eq!(aborting_close(released), Some(FatalClose(4014)));
    }

    #[test]
    fn a_number_in_another_reason_is_no_close_code() {
        let too_many = reason_for(ShardId(4014), FatalClose(4010)).unwrap();

        assert_eq!(aborting_close(&too_many), Some(FatalClose(4010)));
        assert_eq!(aborting_close("the old shards are behind with 4014 events"), None);
    }
}
