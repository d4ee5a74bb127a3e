//! Decides whether a resharding may begin, and what it costs. Pure.

use apolo_base::model::{
    DISCORD_GUILDS_PER_SHARD_MAX, ShardTotal, shard_for_guild, shard_multiple, whole_millis,
};
use apolo_consensus::state::{ClusterConfig, State};
use apolo_ports::api::ReshardPlan;
use apolo_shards::identify::limiter::identify_time;
use apolo_shards::reshard::{NodeFacts, needs_other_intents};

/// How much of a disk must stay free. With less, a node suspends its copies of guilds.
const FREE_MIN: u64 = 256 << 20;

/// What an operator must know if [`replaces`] holds.
pub(super) const REPLACED: &str = "Discord has closed a shard with 4010 or 4011, so every session and voice call ends, and events are missing until the new shards have identified";

/// Whether the new shards replace the old ones at once, because Discord has closed one of those.
pub(super) fn replaces(state: &State, to: ClusterConfig) -> bool {
    state.is_mended_by(to.total)
}

/// The plan, or the reason for a refusal. `nodes` has the name of each running node, and its answer.
pub(super) fn plan(
    state: &State,
    to: ClusterConfig,
    nodes: &[(String, Option<NodeFacts>)],
) -> Result<ReshardPlan, String> {
    let resharding = state.resharding();
    let needed = to.total.get();
    let from = state.cluster_config().unwrap_or(to);
    let mut plan = ReshardPlan {
        from: from.total.get(),
        to: needed,
        intents: to.intents,
        ..ReshardPlan::default()
    };
    let replaces = replaces(state, to);
    match &resharding.side {
        _ if replaces => plan.warnings.push(REPLACED.to_owned()),
        Some(side) if side.attempt.is_some() && side.config == to => {
            return Ok(ReshardPlan { set: Some(side.set.0), ..plan });
        }
        Some(side) if side.attempt.is_some() => {
            return Err(format!(
                "a change to {} shards is in progress; `apolo reshard --abort` ends it",
                side.config.total
            ));
        }
        _ if from == to => return Ok(ReshardPlan { set: Some(resharding.live.0), ..plan }),
        Some(old) => {
            return Err(format!(
                "{} voice calls still use the sessions from before the last change; wait for their end, or run `apolo reshard --end-calls`",
                old.calls.len()
            ));
        }
        None => {}
    }
    check_total(state, to.total)?;
    if let Some(problem) = needs_other_intents(state, to.intents) {
        return Err(format!("{problem}; deploy the bot without it first"));
    }
    plan.identifies = needed;
    plan.identifies_left = identifies_left(state, needed, replaces)?;
    plan.connect_ms = connect_ms(state, needed);
    for (name, facts) in nodes {
        let facts = facts
            .as_ref()
            .ok_or_else(|| format!("{name} does not answer; try again when it is back or lost"))?;
        // The old guild copies are deleted at once.
        let facts =
            &NodeFacts { copy_bytes: if replaces { 0 } else { facts.copy_bytes }, ..facts.clone() };
        check_node(name, facts)?;
        plan.disk_bytes = plan.disk_bytes.max(facts.copy_bytes);
        if facts.renews_sessions {
            plan.warnings.push(format!(
                "{name} was started with --new-sessions: remove the flag, or its next start will undo this change and drop every session"
            ));
        }
    }
    Ok(plan)
}

/// Refuses a total with which Discord would close a shard.
fn check_total(state: &State, total: ShardTotal) -> Result<(), String> {
    let mut sizes = vec![0_u64; total.get() as usize];
    for size in state.guild_counts().values().flat_map(|counts| counts.guilds()) {
        sizes[shard_for_guild(size.guild, total).0 as usize] += 1;
    }
    let guilds = sizes.iter().sum();
    let fullest = sizes.iter().copied().max().unwrap_or_default();
    if fullest > DISCORD_GUILDS_PER_SHARD_MAX {
        return Err(format!(
            "one of {total} shards would have {fullest} guilds, and Discord allows 2,500; choose more shards"
        ));
    }
    let multiple = state.gateway().map_or(1, |gateway| {
        shard_multiple(guilds, gateway.recommended, gateway.limits.max_concurrency)
    });
    if !total.get().is_multiple_of(multiple) {
        let next = total.get().next_multiple_of(multiple);
        return Err(format!(
            "Discord requires a multiple of {multiple} shards for this bot, such as {next}"
        ));
    }
    Ok(())
}

/// How many identifies are left today. An error if fewer than `needed` can be spent.
pub(in crate::app::node) fn identifies_left(
    state: &State,
    needed: u32,
    replaces: bool,
) -> Result<u32, String> {
    let ledger = state.ledger();
    if state.has_outgrown_shards() && !state.has_refused_total() && !replaces {
        return Err("a shard has too many guilds: choose more shards".to_owned());
    }
    if !replaces && let Some(halt) = ledger.halted() {
        return Err(format!(
            "identifies are halted after close code {}; `apolo status` says what to do",
            halt.code
        ));
    }
    let left = ledger.limits().map_or(0, |limits| limits.remaining);
    let reserve = ledger.reserve();
    let sessionless =
        state.shards().values().filter(|shard| !replaces && shard.session().is_none()).count()
            as u32;
    if needed + sessionless + reserve > left {
        return Err(format!(
            "this takes {} identifies, but only {left} are left today, and {reserve} of them are kept for shards that lose their session",
            needed + sessionless
        ));
    }
    Ok(left)
}

pub(super) fn connect_ms(state: &State, shards: u32) -> u64 {
    whole_millis(identify_time(
        shards,
        state.ledger().limits().map_or(1, |limits| limits.max_concurrency),
    ))
}

fn check_node(name: &str, facts: &NodeFacts) -> Result<(), String> {
    let needed = facts.copy_bytes + FREE_MIN;
    match facts.free_bytes.filter(|free| facts.copy_bytes > 0 && *free < needed) {
        Some(free) => Err(format!(
            "{name} needs {} MiB of free disk for a second copy of its guilds, and has {} MiB",
            needed >> 20,
            free >> 20
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::ApplicationId;
    use apolo_consensus::state::fixtures::{with_limits, with_side_set};

    #[test]
    fn a_plan_is_refused_with_its_cause() {
        let fine =
            NodeFacts { free_bytes: Some(1 << 30), copy_bytes: 1 << 20, ..NodeFacts::default() };
        let refusal = |state: &State, total, facts: Option<NodeFacts>| {
            let total = ShardTotal::new(total).unwrap();
            let to = ClusterConfig { application: ApplicationId(42), total, intents: 1 };
            plan(state, to, &[("node-1".to_owned(), facts)]).err().unwrap_or_default()
        };
        let state = with_limits(900);
        assert_eq!(refusal(&state, 3, Some(fine.clone())), "");

        for (said, cause) in [
            (refusal(&with_side_set(), 4, None), "--abort"),
            (refusal(&with_limits(4), 3, None), "only 4 are left"),
            (refusal(&state, 3, None), "node-1 does not answer"),
            (refusal(&state, 3, Some(NodeFacts { free_bytes: Some(1), ..fine })), "free disk"),
        ] {
            assert!(said.contains(cause), "{cause}: {said}");
        }
    }
}
