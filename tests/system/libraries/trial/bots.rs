//! The bot's processes, and everything that they have reported.

use std::collections::{BTreeMap, BTreeSet};

use crate::libraries::{bot::Bot, guilds::Guilds};

const EVENTS: [&str; 6] = ["message", "join", "leave", "outage", "reminder", "forgot"];

/// The ids that were reported since the last comparison, by event and with repeats.
type Heard = BTreeMap<&'static str, Vec<String>>;

pub(super) struct Bots {
    running: Vec<Reader>,
    heard: Heard,
}

/// A process, and how many of its reports of each event have been read.
struct Reader {
    bot: Bot,
    known: [usize; EVENTS.len()],
}

impl Bots {
    pub(super) fn new(bots: impl Iterator<Item = Bot>) -> Self {
        Self { running: bots.map(Reader::new).collect(), heard: Heard::new() }
    }

    pub(super) fn running(&mut self) -> impl Iterator<Item = &mut Bot> {
        self.running.iter_mut().map(|reader| &mut reader.bot)
    }

    /// Kills a process, and puts its successor in its place.
    pub(super) async fn kill(&mut self, nth: usize, next: Bot) {
        let mut killed = std::mem::replace(&mut self.running[nth], Reader::new(next));
        killed.bot.kill().await;
        killed.bot.has_ended().await;
        killed.read(&mut self.heard);
    }

    /// The ids of the events of a kind that were reported since [`Self::forget`].
    pub(super) fn heard(&mut self, event: &str) -> BTreeSet<String> {
        self.reports(event).iter().cloned().collect()
    }

    /// How many such reports there were, with repeats.
    pub(super) fn count(&mut self, event: &str) -> usize {
        self.reports(event).len()
    }

    pub(super) fn forget(&mut self) {
        self.heard.clear();
    }

    /// The guilds in all the bots' caches together, and the ids that more than one bot has.
    pub(super) async fn cache(&mut self) -> (Guilds, Vec<String>) {
        let mut guilds = Guilds::default();
        let mut twice = Vec::new();
        // A process that has just replaced another one is not ready yet.
        for bot in self.running().filter(|bot| bot.is_ready()) {
            twice.extend(guilds.add(bot.cache().await));
        }
        (guilds, twice)
    }

    fn reports(&mut self, event: &str) -> &[String] {
        for reader in &mut self.running {
            reader.read(&mut self.heard);
        }
        &self.heard[event]
    }
}

impl Reader {
    const fn new(bot: Bot) -> Self {
        Self { bot, known: [0; EVENTS.len()] }
    }

    fn read(&mut self, heard: &mut Heard) {
        for (event, known) in EVENTS.into_iter().zip(&mut self.known) {
            let new = self.bot.ids_after(event, *known);
            *known += new.len();
            heard.entry(event).or_default().extend(new);
        }
    }
}
