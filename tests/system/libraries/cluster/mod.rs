//! Tests bots on the cluster's gateway. Most use a bot with habits: at READY it cleans up, sends its reminders and joins
//! voice channels.

mod deploys;
mod harms;
mod members;
mod reshard;

use std::collections::BTreeSet;

use apolo::GuildId;
use harness::{nodes::Nodes, until};
use serde_json::json;

use super::{
    bot::{Bot, Script},
    guilds::Guilds,
    service,
};

pub(super) const DISCORD_JS: Script = Script("habits_discordjs.mjs");
pub(super) const DISCORD_PY: Script = Script("habits_discordpy.py");

/// A process with some of the bot's shards.
#[derive(Clone, Copy)]
struct Share<'a> {
    shards: &'a [u32],
    total: u32,
}

impl Share<'static> {
    const ALL: Self = Self { shards: &[0], total: 1 };
}

impl Share<'_> {
    /// Starts a bot with habits, whose database has settings and a reminder for each of the `stored` guilds.
    fn start(self, script: Script, url: &str, stored: &[GuildId]) -> Bot {
        let stored = json!(texts(stored)).to_string();
        let shards = json!(self.shards).to_string();
        let total = self.total.to_string();
        script.run(url, &[("STORED", &stored), ("SHARDS", &shards), ("SHARD_COUNT", &total)])
    }

    /// Its guilds as Discord has them.
    fn guilds(self, nodes: &Nodes) -> Guilds {
        let all = Guilds::real(&nodes.discord, nodes.shards.shards(), nodes.shards);
        all.of_shards(self.shards, self.total)
    }
}

fn texts(guilds: &[GuildId]) -> BTreeSet<String> {
    guilds.iter().map(GuildId::to_string).collect()
}

/// The sorted ids of all reports of a kind, with repeats.
fn reported(bots: &[Bot], event: &str) -> Vec<String> {
    let mut ids: Vec<_> = bots.iter().flat_map(|bot| bot.ids_after(event, 0)).collect();
    ids.sort();
    ids
}

/// Waits until the bots together have reported all these messages. Returns how many they have reported again.
async fn repeated(bots: &[Bot], messages: &[String]) -> usize {
    let has_all = async || {
        let got: BTreeSet<_> = bots.iter().flat_map(|bot| bot.ids("message")).collect();
        messages.iter().all(|id| got.contains(id))
    };
    until("every message has arrived", has_all).await;
    reported(bots, "message").windows(2).filter(|pair| pair[0] == pair[1]).count()
}

/// Checks that no bot has forgotten a guild, or noticed anything that has not happened at Discord.
fn assert_undisturbed(bots: &[Bot]) {
    let counts =
        ["forgot", "join", "leave", "outage"].map(|name| (name, reported(bots, name).len()));
    assert!(counts.iter().all(|(_, count)| *count == 0), "{counts:?}");
}
