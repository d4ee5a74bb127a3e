//! A bot beside each node, and everything that their processes have reported.

use std::collections::{BTreeMap, BTreeSet};

use harness::nodes::Nodes;

use super::nodes::NODES;
use crate::libraries::{
    bot::{Bot, Script},
    guilds::Guilds,
    stage::Port,
};

const EVENTS: [&str; 3] = ["message", "join", "leave"];

pub(super) struct Bots {
    script: Script,
    urls: [String; NODES],
    running: [Reader; NODES],
    /// The ids that were reported since the last comparison, by event.
    heard: BTreeMap<&'static str, BTreeSet<String>>,
}

/// A process, and how many of its reports of each event have been read.
struct Reader {
    bot: Bot,
    known: [usize; EVENTS.len()],
}

impl Bots {
    pub(super) fn start(script: Script, nodes: &Nodes) -> Self {
        let urls = std::array::from_fn(|nth| Port::PerNode.url(nodes, nth));
        let running = std::array::from_fn(|nth| Reader::start(script, &urls[nth]));
        Self { script, urls, running, heard: BTreeMap::new() }
    }

    /// Kills a process, and starts its successor.
    pub(super) async fn kill(&mut self, nth: usize) {
        let next = Reader::start(self.script, &self.urls[nth]);
        let mut killed = std::mem::replace(&mut self.running[nth], next);
        killed.bot.kill().await;
        killed.bot.has_ended().await;
        killed.read(&mut self.heard);
    }

    /// The ids of the events of a kind that were reported since [`Self::forget`].
    pub(super) fn heard(&mut self, event: &'static str) -> &BTreeSet<String> {
        for reader in &mut self.running {
            reader.read(&mut self.heard);
        }
        self.heard.entry(event).or_default()
    }

    pub(super) fn forget(&mut self) {
        self.heard.clear();
    }

    /// The guilds in all the bots' caches together, and the ids that more than one bot has.
    pub(super) async fn cache(&mut self) -> (Guilds, Vec<String>) {
        let (mut guilds, mut twice) = (Guilds::default(), Vec::new());
        for reader in &mut self.running {
            // A bot beside a node without shards is not ready: it waits for its first guilds.
            if reader.bot.is_ready() {
                twice.extend(guilds.add(reader.bot.cache().await));
            }
        }
        (guilds, twice)
    }
}

impl Reader {
    fn start(script: Script, url: &str) -> Self {
        Self { bot: script.start(url), known: [0; EVENTS.len()] }
    }

    fn read(&mut self, heard: &mut BTreeMap<&'static str, BTreeSet<String>>) {
        for (event, known) in EVENTS.into_iter().zip(&mut self.known) {
            let new = self.bot.ids_after(event, *known);
            *known += new.len();
            heard.entry(event).or_default().extend(new);
        }
    }
}
