//! Tests nodes and a bot under constant load, while processes are killed and sessions are lost.
//!
//! After each fault, the load pauses, and the bots are compared with Discord.

mod bots;
mod gateway;
mod load;
mod nodes;
mod tests;

use std::{collections::BTreeSet, io::Write as _, sync::Arc};

use apolo::{
    GuildId, ShardId,
    model::shard_for_guild,
    simulator::{Fault, Rule, When},
};
use harness::{DEADLINE, discord::quiet_discord, nodes::Nodes, until};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep};

use self::{
    bots::Bots,
    gateway::{Gateway, SCRIPTS},
    load::Load,
    nodes::NODES,
};
use super::{bot::LOOK_EVERY, guilds::Guilds};
use crate::consumer::guilds::comparable;

/// A fault that hits the cluster or its bots.
#[derive(Clone, Copy, Debug)]
enum Trouble {
    KillBot(usize),
    /// Kills a node, and starts it again at once or after its shards have moved.
    KillNode(usize, Returns),
    Drain(usize),
    /// Stops a node in order, and starts it again.
    Restart(usize),
    RestartAll,
    DropSession(ShardId),
    /// Changes the number of shards. No trouble may follow it.
    Reshard(u32),
}

#[derive(Clone, Copy, Debug)]
enum Returns {
    AtOnce,
    Later,
}

struct Trial {
    gateway: Gateway,
    nodes: Nodes,
    bots: Bots,
    load: Load,
    random: StdRng,
    /// The bot that the last fault has killed.
    last: Option<usize>,
    /// For each process, whether its entry node has ended since it was started.
    has_resumed: [bool; SCRIPTS.len()],
    /// The joins and leaves before the last comparison. A bot may report them a second time.
    before: [BTreeSet<String>; 2],
    /// The shards whose bot, or whose bot's node, the last fault has killed. Their unacknowledged events come once more.
    interrupted: Vec<ShardId>,
    /// Libraries count a join twice if a crash of their entry node repeats it.
    has_exact_counts: bool,
    /// Whether a fault may have cost lists of members, as a lost session does. Discord then gets a new process's request
    /// for them, and refuses one within 30 s of the last, as it would without apolo.
    may_lack_members: bool,
    /// How many identifies were unavoidable.
    identifies: u64,
    /// How many messages have reached a bot.
    messages: usize,
    /// How many have come again.
    repeats: usize,
}

impl Trial {
    /// `None` if a library is missing.
    async fn start(count: usize, seed: u64) -> Option<Self> {
        SCRIPTS.iter().all(|script| script.can_run()).then_some(())?;
        let nodes = nodes::start(quiet_discord(), count).await;
        let (gateway, bots) = Gateway::start(&nodes).await;
        let load = Load::start(Arc::clone(&nodes.discord), seed);
        let mut trial = Self {
            has_exact_counts: true,
            gateway,
            identifies: nodes::total().get().into(),
            nodes,
            bots,
            load,
            random: StdRng::seed_from_u64(seed),
            last: None,
            has_resumed: [false; SCRIPTS.len()],
            before: Default::default(),
            interrupted: Vec::new(),
            may_lack_members: false,
            messages: 0,
            repeats: 0,
        };
        trial.is_well().await;
        Some(trial)
    }

    /// Chooses the next fault at random. Nodes with many shards are hit more often.
    async fn draw(&mut self) -> Trouble {
        let shard = ShardId(self.random.random_range(0..nodes::total().get()));
        let owner = self.nodes.owner(shard).await;
        let bot = owner % self.bots.running().count();
        let reader = shard.0 as usize % SCRIPTS.len();
        match self.random.random_range(0..20) {
            // After crashes in a row, the node would blame the commands that have waited, and withhold them.
            0..7 if self.last != Some(bot) => Trouble::KillBot(bot),
            0..11 => Trouble::KillNode(owner, Returns::AtOnce),
            11..14 => Trouble::KillNode(owner, Returns::Later),
            14..16 => Trouble::Drain(owner),
            16 => Trouble::RestartAll,
            // A known limit: after its own RESUME, discord.py keeps the channels that are deleted during an outage.
            _ if self.has_resumed[reader] && SCRIPTS[reader].is_python() => {
                Trouble::KillBot(reader)
            }
            _ => Trouble::DropSession(shard),
        }
    }

    /// Injects a fault, and compares the bots with Discord.
    async fn survives(&mut self, trouble: Trouble) {
        say(&format!("{trouble:?}"));
        self.last = if let Trouble::KillBot(nth) = trouble { Some(nth) } else { None };
        self.may_lack_members |= self.last.is_none();
        let entry = self.gateway.entry;
        self.interrupted = match trouble {
            Trouble::KillNode(nth, _) if nth != entry => Vec::new(),
            Trouble::KillBot(_) | Trouble::KillNode(..) => nodes::total().shards().collect(),
            _ => Vec::new(),
        };
        if let Trouble::KillNode(nth, _) = trouble {
            self.has_exact_counts &= nth != entry;
        }
        let ends_connections = match trouble {
            Trouble::KillNode(nth, _) | Trouble::Restart(nth) => nth == entry,
            Trouble::RestartAll => true,
            _ => false,
        };
        if ends_connections {
            // Some libraries report no join right after they have identified again.
            self.load.settle();
        }
        // Events are unacknowledged when the fault hits, and flow again before they are compared.
        self.load.sends(50).await;
        let began = Instant::now();
        self.strike(trouble).await;
        let struck = began.elapsed();
        self.load.sends(100).await;
        self.is_well().await;
        say(&format!("took {struck:?}, all well after {:?}", began.elapsed()));
    }

    async fn strike(&mut self, trouble: Trouble) {
        match trouble {
            Trouble::KillBot(nth) => {
                let next = self.gateway.start_successor(nth);
                self.bots.kill(nth, next).await;
                self.has_resumed[nth] = false;
            }
            Trouble::KillNode(nth, returns) => {
                let shards = nodes::shards(&self.nodes).await.swap_remove(nth);
                self.prepare_for_end(nth);
                self.nodes.kill(nth);
                if matches!(returns, Returns::Later) {
                    nodes::are_moved(&self.nodes).await;
                    // The bot leaves a guild whose shard has just moved.
                    self.load.leave_one_of(&shards);
                }
                self.nodes.run(nth);
                nodes::stay_whole(&self.nodes).await;
            }
            Trouble::Drain(nth) => {
                self.nodes.drain(nth).await;
                self.nodes.ask("undrain", nth).await;
            }
            Trouble::Restart(nth) => self.restart(nth).await,
            Trouble::RestartAll => {
                for nth in 0..NODES {
                    self.restart(nth).await;
                }
            }
            Trouble::DropSession(shard) => self.drop_session(shard).await,
            Trouble::Reshard(total) => {
                self.nodes.shards = self.nodes.change_total(0, total).await;
                self.identifies += u64::from(total);
            }
        }
        self.nodes.are_whole().await;
        self.spread().await;
    }

    async fn restart(&mut self, nth: usize) {
        self.prepare_for_end(nth);
        self.nodes.stop(nth).await;
        self.nodes.run(nth);
        self.nodes.are_whole().await;
    }

    fn prepare_for_end(&mut self, nth: usize) {
        if nth == self.gateway.entry {
            self.has_resumed.fill(true);
        }
        self.gateway.avoid(&self.nodes, nth);
    }

    async fn drop_session(&mut self, shard: ShardId) {
        self.load.lose(Some(shard));
        self.gateway.lose_session(shard);
        let discord = &self.nodes.discord;
        let is_sent = async || {
            let truth = discord.truth();
            let session = truth
                .sessions
                .iter()
                .find(|session| session.shard == shard.0 && session.end.is_none());
            session.is_some_and(|session| session.sent == session.last)
        };
        until("every message is on its way", is_sent).await;
        let dropped = Fault::InvalidSession { resumable: false, when: When::Now };
        discord.inject(dropped.on([shard.0])).expect("it can strike");
        self.identifies += 1;
        let identifies = self.identifies;
        let begins = async || discord.truth().identifies_accepted == identifies;
        until("a new session begins", begins).await;
        self.load.lose(None);
        nodes::stay_whole(&self.nodes).await;
    }

    /// If a node has no shards, moves one there from the node with the most.
    async fn spread(&mut self) {
        let shards = nodes::shards(&self.nodes).await;
        let empty = shards.iter().position(Vec::is_empty);
        let fullest = shards.iter().max_by_key(|shards| shards.len());
        if let Some((empty, shard)) = empty.zip(fullest.and_then(|shards| shards.first())) {
            self.nodes.ask(&format!("move/{shard}"), empty).await;
            let nodes = &self.nodes;
            until("it has the shard", async || !nodes::shards(nodes).await[empty].is_empty()).await;
            self.nodes.are_whole().await;
        }
    }

    /// Pauses the load, and compares the bots with Discord.
    async fn is_well(&mut self) {
        let happened = self.load.pause();
        self.messages += happened.messages.len();
        let deadline = Instant::now() + DEADLINE;
        loop {
            let heard = self.bots.heard("message");
            let missing = happened.messages.iter().filter(|(id, _)| !heard.contains(*id));
            let missing: Vec<_> = missing.collect();
            if missing.is_empty() {
                break;
            }
            assert!(Instant::now() < deadline, "no bot has got {missing:?}");
            sleep(LOOK_EVERY).await;
        }
        self.know_their_guilds().await;
        self.gateway.is_unharmed(&self.nodes, &mut self.bots).await;
        // discord.py reports no join in its first two seconds, also when connected to Discord itself.
        let may_miss_joins = self.last.is_some_and(|nth| SCRIPTS[nth].is_python());
        let may_repeat = !self.interrupted.is_empty();
        let repeats = self.bots.count("message") - happened.messages.len();
        assert!(may_repeat || repeats == 0, "{repeats} messages came again");
        self.repeats += repeats;
        let moves = [("join", happened.joins), ("leave", happened.leaves)];
        for ((event, happened), before) in moves.into_iter().zip(&mut self.before) {
            let heard = self.bots.heard(event);
            assert!(
                heard.is_superset(&happened) || event == "join" && may_miss_joins,
                "{event}: {heard:?}, not all of {happened:?}"
            );
            if !may_repeat {
                before.clear();
            }
            let wrong: Vec<_> = heard.difference(&(&happened | before)).cloned().collect();
            assert!(wrong.is_empty(), "a {event} that did not happen: {wrong:?}");
            // An event that was just delivered again is not acknowledged yet, so the next fault may repeat it too.
            before.retain(|guild| {
                let guild = GuildId(guild.parse().expect("an id"));
                self.interrupted.contains(&shard_for_guild(guild, nodes::total()))
            });
            before.extend(happened);
        }
        let mut truth = self.nodes.discord.truth();
        if self.may_lack_members {
            truth.broken.remove(&Rule::RequestMembers);
        }
        assert!(truth.broken.is_empty(), "{:?}", truth.broken);
        let identifies = (truth.identifies_accepted, truth.identifies_refused);
        assert_eq!(identifies, (self.identifies, 0), "identifies were wasted");
        self.bots.forget();
        self.load.go_on();
    }

    /// Checks that exactly one bot has each guild in its cache, as it is at Discord, and that a node has the whole
    /// guild.
    async fn know_their_guilds(&mut self) {
        let discord = Arc::clone(&self.nodes.discord);
        let all = || (0..nodes::total().get()).map(ShardId);
        let real = Guilds::real(&discord, all(), nodes::total());
        for guild in all().flat_map(|shard| discord.guild_ids(shard, nodes::total())) {
            let real = discord.guild(guild).map(comparable);
            // While a shard moves, no node shows its guilds.
            let is_whole = async || nodes::guild(&self.nodes, guild).await.map(comparable) == real;
            until(&format!("a node has all of guild {guild}"), is_whole).await;
        }
        let deadline = Instant::now() + DEADLINE;
        loop {
            let (cached, twice) = self.bots.cache().await;
            let difference = if self.has_exact_counts {
                real.difference(&cached)
            } else {
                real.clone().without_members().difference(&cached.without_members())
            };
            if difference.is_empty() && twice.is_empty() {
                break;
            }
            assert!(
                Instant::now() < deadline,
                "the bots' caches are wrong: {difference}; two bots have {twice:?}"
            );
            sleep(LOOK_EVERY).await;
        }
    }
}

pub(super) fn say(line: &str) {
    // Writes to stderr directly, so that the line appears even if the tests' output is captured.
    let _ = writeln!(std::io::stderr(), "{line}");
}
