//! Requests the members of some guilds, and checks each list that a node has for a shard that it runs.

use std::{collections::BTreeSet, sync::Arc};

use apolo::{GuildId, ShardId, guilds::MemberList};
use serde_json::{Value, json};

use super::is_time_for_more;
use crate::simulation::checks::{Condition, check, states::session_of};
use crate::simulation::discord::members::Members;
use crate::simulation::record;
use crate::simulation::world::{StartedNode, World};

pub(crate) const MOVED_LISTS: &str = "a node has a list of members that it never requested";

/// For how many guilds of each shard the members are requested. Their chunks must leave room in Discord's buffer.
const LISTS_PER_SHARD: usize = 5;

pub(super) async fn run(world: &'static World, machine: usize) {
    let mut known = BTreeSet::new();
    while is_time_for_more(world).await {
        let Some(node) = world.node(machine) else { continue };
        for running in node.registry.shards() {
            check_shard(world, &node, running.shard, &mut known).await;
        }
    }
}

/// A list must be as the guild was at the shard's checkpoint, or at some time since. `known` has the guilds whose lists
/// this node has requested or found.
async fn check_shard(
    world: &World,
    node: &StartedNode,
    id: ShardId,
    known: &mut BTreeSet<GuildId>,
) -> Option<()> {
    let state = Arc::clone(&node.probe.raft.states().borrow());
    let shard = state.shard(id)?;
    let epoch = node.registry.epoch(id)?;
    shard.assignment().filter(|assignment| {
        assignment.epoch == epoch && assignment.node == node.probe.raft.id()
    })?;
    let reader = node.registry.guilds(id)?;
    let commands = node.registry.commands(id)?;
    let session = session_of(shard)?;
    let checkpoint = shard.checkpoint().sequence.0 as usize;
    let (guilds, since) = {
        let discord = world.discord.lock();
        let own =
            discord.guilds.keys().copied().filter(|guild| discord.sessions[session].has(*guild));
        let since = discord.member_changes_until(session, checkpoint);
        (own.take(LISTS_PER_SHARD).collect::<Vec<_>>(), since)
    };
    node.registry.is_connected(id).then_some(())?;
    for guild in guilds {
        let nonce = rand::random::<u32>().to_string();
        let found = reader.members_or_expect(guild, &format!("\"{nonce}\"")).await;
        let is_new = known.insert(guild);
        let Some(list) = found else {
            let data = json!({ "guild_id": guild.0.to_string(), "query": "", "nonce": nonce });
            commands.try_send(json!({ "op": 8, "d": data }).to_string()).ok()?;
            continue;
        };
        is_new.then(|| record::count(MOVED_LISTS));
        let list = read(&list);
        let discord = world.discord.lock();
        let history = &discord.member_history;
        let is_right = list.as_ref().is_some_and(|list| history.has_had(guild, since, list));
        check(Condition::ListsAreRight, is_right, || {
            format!("guild {guild} has the members {:?}, not {list:?}", history.now(guild))
        });
    }
    Some(())
}

fn read(list: &MemberList) -> Option<Members> {
    let mut members = Members::new();
    for block in 0..list.blocks() {
        for (user, member) in list.read(block).ok()? {
            let member: Value = serde_json::from_str(&member).ok()?;
            members.insert(user, member["nick"].as_str()?.parse().ok()?);
        }
    }
    Some(members)
}
