//! Tests of the cluster's gateway: nodes in their own processes, and a client that records what a bot's process gets.

pub(crate) mod damage;
mod deploys;
mod growth;
mod handshake;
mod health;
mod intents;
mod lookup;
mod new_sessions;
mod outages;
mod reshard;
mod rest;
mod resumes;
mod routes;
mod sessions;
mod status;
mod voice;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use apolo::{GuildId, simulator::world::EventKind};
use harness::{discord::happen, nodes::Nodes, process::Process, until};
use tokio::time::interval;
use tokio_util::task::AbortOnDropHandle;

/// Causes a message in one guild after the other, and now and then a new role, until it is stopped.
pub(crate) struct Chat {
    messages: Arc<Mutex<Vec<String>>>,
    guilds: usize,
    task: AbortOnDropHandle<()>,
}

impl Chat {
    pub(crate) fn start(nodes: &Nodes) -> Self {
        Self::at(nodes, 100)
    }

    pub(crate) fn at(nodes: &Nodes, per_second: u32) -> Self {
        let discord = Arc::clone(&nodes.discord);
        let guilds = nodes.guilds();
        let messages = Arc::<Mutex<Vec<String>>>::default();
        let written = Arc::clone(&messages);
        let task = tokio::spawn(async move {
            let mut ticks = interval(Duration::from_secs(1) / per_second);
            for (nth, guild) in guilds.into_iter().cycle().enumerate() {
                ticks.tick().await;
                written.lock().expect("no panic").push(happen(
                    &discord,
                    guild,
                    EventKind::MessageCreate,
                ));
                if nth % 7 == 0 {
                    // A guild that has reached its limit refuses the change.
                    let _ = discord.happen(guild, EventKind::RoleCreate);
                }
            }
        });
        Self { messages, guilds: nodes.guilds().len(), task: AbortOnDropHandle::new(task) }
    }

    /// Waits until there have been this many more messages.
    pub(crate) async fn goes_on(&self, more: usize) {
        let count = || self.messages.lock().expect("no panic").len();
        let enough = count() + more;
        until("more messages", async || count() >= enough).await;
    }

    /// Waits until `got` has a whole round of messages, one of each guild. Earlier processes then get no more.
    pub(crate) async fn reaches(&self, got: impl Fn() -> BTreeSet<String>) {
        let has_round = async || {
            let got = got();
            let messages = self.messages.lock().expect("no panic");
            messages.split(|id| !got.contains(id)).any(|run| run.len() >= self.guilds)
        };
        until("a message of each guild", has_round).await;
    }

    /// The ids of the messages so far.
    pub(crate) fn messages(&self) -> Vec<String> {
        self.messages.lock().expect("no panic").clone()
    }

    /// Returns the ids of all messages.
    pub(crate) async fn stop(self) -> Vec<String> {
        self.task.abort();
        let _ = self.task.await;
        std::mem::take(&mut self.messages.lock().expect("no panic"))
    }
}

/// Waits until the processes together have got all these messages. Returns how many they have got more than once.
async fn repeated(processes: &[&Process], messages: &[String]) -> usize {
    let got =
        || processes.iter().flat_map(|process| process.got().messages.clone()).collect::<Vec<_>>();
    let has_all = async || {
        let got: BTreeSet<_> = got().into_iter().collect();
        messages.iter().all(|id| got.contains(id))
    };
    until("every message has arrived", has_all).await;
    let got = got();
    got.len() - got.iter().collect::<BTreeSet<_>>().len()
}

/// Causes messages in a guild, with a new role after each hundred, no faster than its shard takes them.
pub(crate) async fn flood(nodes: &Nodes, guild: GuildId, count: usize) -> Vec<String> {
    let mut messages = Vec::new();
    while messages.len() < count {
        let taken = nodes.metric(r#"apolo_events_total{type="MESSAGE_CREATE""#).await;
        for _ in 0..5 {
            messages
                .extend((0..100).map(|_| happen(&nodes.discord, guild, EventKind::MessageCreate)));
            // A guild that has reached its limit refuses the change.
            let _ = nodes.discord.happen(guild, EventKind::RoleCreate);
        }
        let is_taken = async || {
            nodes.metric(r#"apolo_events_total{type="MESSAGE_CREATE""#).await >= taken + 500.0
        };
        until("the shard takes them", is_taken).await;
    }
    messages
}
