//! The trial's bot on the cluster's gateway: a discord.js and a discord.py process, each with half of the guilds.

use std::collections::BTreeSet;

use apolo::{GuildId, ShardId, model::shard_for_guild, simulator::world::EventKind};
use harness::{discord::happen, nodes::Nodes, until};
use serde_json::json;

use super::{bots::Bots, nodes::total};
use crate::libraries::{
    bot::{Bot, Script},
    cluster::{DISCORD_JS, DISCORD_PY},
    guilds::Guilds,
    service::Service,
};

pub(super) const SCRIPTS: [Script; 2] = [DISCORD_JS, DISCORD_PY];

pub(super) struct Gateway {
    service: Service,
    /// The node that the processes are connected to.
    pub(super) entry: usize,
    /// The guilds in which the bot has a call, unless they have removed it.
    calls: BTreeSet<GuildId>,
    /// The shard whose session Discord has dropped since the last comparison.
    dropped: Option<ShardId>,
    /// How many calls a new process has been told to join since the last comparison.
    rejoined: usize,
}

impl Gateway {
    /// Starts the processes, which send a reminder and join a call in each guild.
    pub(super) async fn start(nodes: &Nodes) -> (Self, Bots) {
        let service = Service::start(vec![nodes.gateway(0)]).await;
        let stored = nodes.guilds();
        let calls = stored.iter().copied().collect();
        let gateway = Self { service, entry: 0, calls, dropped: None, rejoined: 0 };
        let mut bots = Bots::new((0..SCRIPTS.len()).map(|nth| gateway.start_bot(nth, &stored)));
        for bot in bots.running() {
            bot.ready().await;
        }
        until("a call in each guild", async || nodes.calls() == stored.len()).await;
        assert_eq!((bots.count("reminder"), bots.count("forgot")), (stored.len(), 0));
        bots.forget();
        (gateway, bots)
    }

    /// Calls end with their process, so the next one joins every other one again, and must not keep the rest.
    pub(super) fn start_successor(&mut self, nth: usize) -> Bot {
        let own = self.calls.extract_if(.., |guild| (guild.0 >> 22) % 2 == nth as u64);
        let stored: Vec<_> = own.collect::<Vec<_>>().into_iter().step_by(2).collect();
        self.calls.extend(&stored);
        self.rejoined = stored.len();
        self.start_bot(nth, &stored)
    }

    fn start_bot(&self, nth: usize, stored: &[GuildId]) -> Bot {
        let stored = json!(Vec::from_iter(stored.iter().map(GuildId::to_string))).to_string();
        let shards = format!("[{nth}]");
        let variables =
            [("STORED", &*stored), ("SHARDS", &shards), ("SHARD_COUNT", "2"), ("MEMBERS", "1")];
        SCRIPTS[nth].run(&self.service.url(), &variables)
    }

    /// Sends later connections to the next node, if this one is the entry node.
    pub(super) fn avoid(&mut self, nodes: &Nodes, nth: usize) {
        if nth == self.entry {
            self.entry = (nth + 1) % nodes.addresses.len();
            self.service.list(vec![nodes.gateway(self.entry)]);
        }
    }

    /// A shard's calls end with its session, and its guilds have an outage.
    pub(super) fn lose_session(&mut self, shard: ShardId) {
        self.calls.retain(|guild| shard_for_guild(*guild, total()) != shard);
        self.dropped = Some(shard);
    }

    /// Checks that each process has its own guilds, gets the clicks on its menus, and has lost nothing else.
    pub(super) async fn is_unharmed(&mut self, nodes: &Nodes, bots: &mut Bots) {
        let discord = &nodes.discord;
        let guilds = nodes.guilds();
        for (bot, nth) in bots.running().zip(0..) {
            let own = guilds.iter().filter(|guild| (guild.0 >> 22) % 2 == u64::from(nth));
            let click = |guild: &_| happen(discord, *guild, EventKind::InteractionCreate);
            bot.noticed("interaction", &own.map(click).collect()).await;
            let own = Guilds::real(discord, total().shards(), total()).of_shards(&[nth], 2);
            assert_eq!(own.without_members().difference(&bot.cache().await.without_members()), "");
        }
        let rejoined = std::mem::take(&mut self.rejoined);
        assert_eq!(bots.count("reminder") + bots.count("forgot"), rejoined);
        let forgot = bots.heard("forgot");
        assert!(!guilds.iter().any(|guild| forgot.contains(&guild.to_string())), "{forgot:?}");
        let dropped = self.dropped.take();
        for guild in bots.heard("outage") {
            let shard = shard_for_guild(GuildId(guild.parse().expect("an id")), total());
            assert_eq!(Some(shard), dropped, "guild {guild} had an outage");
        }
        let calls =
            total().shards().flat_map(|shard| discord.voice_channels(shard, total()).into_keys());
        self.calls.retain(|guild| guilds.contains(guild));
        assert_eq!(BTreeSet::from_iter(calls.filter(|guild| guilds.contains(guild))), self.calls);
    }
}
