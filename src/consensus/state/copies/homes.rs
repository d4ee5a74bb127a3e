//! The home of each copy: the node that it never leaves by itself. Needs format 14.
//!
//! apolo does not know what a bot keeps on its machine, and a wrong move splits that data for good. So a copy's node
//! becomes its home, unless that node has `--bot-moves always`. Only `apolo start --on` changes a home.
//!
//! Format 13 stores no homes. They follow from its copies and its record of data, and are stored when the format changes.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{BotCopy, CopyStep, HomeCommand, StartReason};
use crate::state::{NodePresence, Stale, State};
use apolo_base::model::{BootEpoch, BotShard, Format, NodeId};

/// Where the copy of one bot shard, or of the whole bot, belongs. New variants go to the end.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Home {
    /// It has never run in this cluster.
    New,
    /// It runs on this member, or waits for it.
    On(NodeId),
    /// Its last node had `--bot-moves always`.
    Anywhere,
    /// Its node was removed, or is not known.
    Cleared,
    /// A recovery has forgotten its node, which had this name.
    Forgotten(String),
}

/// Why a copy can't start.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HomeWait {
    /// Its home is lost, stops, or lacks the bot's command.
    Away(NodeId),
    /// Its home is drained, and may be leaving.
    Drained(NodeId),
    /// The cluster is new, and another node may still turn out to have the bot's command.
    Reports,
    /// The cluster is new, and several nodes have the bot's command.
    Choice,
    /// See [`Home::Cleared`].
    Cleared,
    /// See [`Home::Forgotten`].
    Forgotten(String),
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::state) struct Homes {
    /// One for each wanted copy, in the order of the bot shards. Empty until a host has reported.
    by_copy: Vec<Home>,
    /// Counts the uses of `apolo start --on`.
    choices: u32,
    /// The processes that have said that they lack the bot's command.
    declined: BTreeMap<NodeId, BootEpoch>,
}

impl State {
    /// The home of each wanted copy, in the order of the bot shards.
    #[must_use]
    pub fn homes(&self) -> Cow<'_, [Home]> {
        if self.format < Format::HOMES {
            return Cow::Owned(self.homes_of_format_13());
        }
        Cow::Borrowed(&self.homes.by_copy)
    }

    /// Whether the node is the home of any copy.
    #[must_use]
    pub fn is_home(&self, node: NodeId) -> bool {
        self.homes().contains(&Home::On(node))
    }

    /// Whether the node's copies wait for it instead of moving.
    #[must_use]
    pub fn keeps_copies(&self, node: NodeId) -> bool {
        self.findings_of(node).is_some_and(|findings| findings.keeps_copies)
            || self.homes.by_copy.contains(&Home::On(node))
            || self.stays_with_data(node)
    }

    /// Whether the owner has allowed the bot to move, on every node that could run it now.
    #[must_use]
    pub fn may_start_anywhere(&self) -> bool {
        self.staying_hosts().all(|(id, _)| !self.keeps_copies(id))
    }

    /// The nodes whose latest process has the bot's command. They may be lost.
    pub fn nodes_with_command(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|id| self.offer_of(*id).is_some())
    }

    /// Whether the node's latest process has said that it has the bot's command, or that it lacks it.
    #[must_use]
    pub fn has_reported(&self, node: NodeId) -> bool {
        let Some(record) = self.nodes.get(&node) else { return false };
        self.offer_of(node).is_some() || self.homes.declined.get(&node) == Some(&record.boot)
    }

    /// The copies that wait for their home, or for one to be chosen.
    #[must_use]
    pub fn home_waits(&self) -> Vec<(Option<BotShard>, HomeWait)> {
        let placed = self.oldest_copies();
        let is_free = self.may_start_anywhere();
        let has_choice = self.copies.wanted().count() == 1 && self.nodes_with_command().count() > 1;
        let mut waits = Vec::new();
        for (bot_shard, home) in self.copies.wanted().zip(self.homes().iter()) {
            let has_copy = placed.contains_key(&bot_shard);
            let wait = match home {
                Home::On(node) if !self.is_host(*node) || !self.nodes[node].takes_orphans() => {
                    HomeWait::Away(*node)
                }
                _ if has_copy => continue,
                Home::On(node) if self.nodes[node].stays_drained() => HomeWait::Drained(*node),
                Home::On(_) | Home::Anywhere => continue,
                _ if is_free => continue,
                Home::New if has_choice => HomeWait::Choice,
                Home::New => HomeWait::Reports,
                Home::Cleared => HomeWait::Cleared,
                Home::Forgotten(name) => HomeWait::Forgotten(name.clone()),
            };
            waits.push((bot_shard, wait));
        }
        waits
    }

    /// A node on which a process with guilds of this bot shard may run, although the cluster can reach it.
    #[must_use]
    pub fn running_host(&self, bot_shard: Option<BotShard>) -> Option<NodeId> {
        let mut running = self.copies.placed.iter().filter(|(id, copy)| {
            copy.overlaps(bot_shard) && !self.bot_stop.ended.contains(id) && self.is_host(copy.node)
        });
        running.next().map(|(_, copy)| copy.node)
    }

    /// The command that makes this node the home of a copy.
    #[must_use]
    pub fn choice_of(&self, node: NodeId, bot_shard: Option<BotShard>) -> HomeCommand {
        HomeCommand::Choose { number: self.homes.choices + 1, node, bot_shard }
    }

    pub(super) fn change_homes(&mut self, command: &HomeCommand) -> Result<(), Stale> {
        match *command {
            _ if self.format < Format::HOMES => Err(Stale),
            HomeCommand::Choose { number, node, bot_shard } => {
                self.choose_home(number, node, bot_shard)
            }
            HomeCommand::Decline(node, boot) => {
                self.nodes.get(&node).filter(|record| record.boot == boot).ok_or(Stale)?;
                self.homes.declined.retain(|id, _| self.nodes.contains_key(id));
                self.homes.declined.insert(node, boot);
                Ok(())
            }
        }
    }

    fn choose_home(
        &mut self,
        number: u32,
        to: NodeId,
        bot_shard: Option<BotShard>,
    ) -> Result<(), Stale> {
        let is_there =
            |copy: &BotCopy| copy.node == to && copy.bot_shard == bot_shard && !copy.is_stopping;
        if number == self.homes.choices {
            // The command may have been proposed twice, but another one may have had its number too.
            return if self.copies.placed.values().any(is_there) { Ok(()) } else { Err(Stale) };
        }
        let index = self.copies.wanted().position(|wanted| wanted == bot_shard).ok_or(Stale)?;
        let is_host = self.staying_hosts().any(|(id, _)| id == to);
        if number != self.homes.choices + 1 || !is_host || self.running_host(bot_shard).is_some() {
            return Err(Stale);
        }

        *self.homes.by_copy.get_mut(index).ok_or(Stale)? = Home::On(to);
        self.homes.choices = number;
        let copies = Arc::make_mut(&mut self.copies);
        copies.revision += 1;
        copies.placed.retain(|_, copy| is_there(copy) || !copy.overlaps(bot_shard));
        if !copies.placed.values().any(is_there) {
            copies.take(CopyStep::Start(to, bot_shard, StartReason::Missing));
        }
        self.allow_takeovers();
        Ok(())
    }

    /// Lets the homes follow the copies, the hosts' settings and `--bot-shards`. Call this after a change of any of them.
    pub(in crate::state) fn settle_homes(&mut self) {
        if self.format < Format::HOMES || self.copies.revision == 0 {
            return;
        }
        let placed = self.oldest_copies();
        // More copies than before share the homes that exist.
        let mut former = self.homes.by_copy.iter().cycle();
        let settled: Vec<_> = (self.copies.wanted())
            .map(|bot_shard| {
                let home = former.next().cloned().unwrap_or(Home::New);
                self.settled(home, placed.get(&bot_shard).copied())
            })
            .collect();
        if settled != self.homes.by_copy {
            self.homes.by_copy = settled;
            // A plan that is on its way could still move the bot.
            Arc::make_mut(&mut self.copies).revision += 1;
        }
    }

    /// What becomes of a home whose copy is on this node.
    fn settled(&self, home: Home, copy_on: Option<NodeId>) -> Home {
        let keeps = |node| self.findings_of(node).is_some_and(|findings| findings.keeps_copies);
        match (home, copy_on) {
            // A host describes itself before it offers. Without an offer, the findings may be those of an earlier process.
            (Home::On(node), _) if self.offer_of(node).is_some() && !keeps(node) => Home::Anywhere,
            (Home::On(node), _) => Home::On(node),
            (_, Some(node)) if keeps(node) => Home::On(node),
            (_, Some(_)) => Home::Anywhere,
            (Home::Forgotten(name), None) => {
                let namesake = self.nodes.iter().find(|(_, node)| node.name == name);
                namesake.map_or(Home::Forgotten(name), |(id, _)| Home::On(*id))
            }
            (home, None) => home,
        }
    }

    /// The node is about to be removed. If it is lost, a member with its name has replaced it.
    pub(in crate::state) fn remove_home(&mut self, id: NodeId) {
        let Some(old) = self.nodes.get(&id) else { return };
        let mut others = self.nodes.iter().filter(|(other, _)| **other != id);
        let heir = others.find(|(_, node)| {
            node.name == old.name
                && (old.presence, node.presence) == (NodePresence::Lost, NodePresence::Present)
        });
        self.replace_home(id, &heir.map_or(Home::Cleared, |(heir, _)| Home::On(*heir)));
    }

    /// A recovery is about to forget the node. Its machine may join again.
    pub(in crate::state) fn forget_home(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get(&id) {
            self.replace_home(id, &Home::Forgotten(node.name.clone()));
        }
    }

    fn replace_home(&mut self, node: NodeId, by: &Home) {
        if self.homes.by_copy.contains(&Home::On(node)) {
            let homes = self.homes.by_copy.iter_mut();
            homes.filter(|home| **home == Home::On(node)).for_each(|home| home.clone_from(by));
            Arc::make_mut(&mut self.copies).revision += 1;
        }
    }

    /// The format has just changed to one with homes.
    pub(in crate::state) fn begin_homes(&mut self) {
        if self.copies.revision > 0 {
            self.homes.by_copy = self.homes_of_format_13();
            self.bot_data.forget_hosts();
            self.settle_homes();
        }
    }

    fn homes_of_format_13(&self) -> Vec<Home> {
        let placed = self.oldest_copies();
        let has_data = |id: &NodeId| self.data_of(*id).is_some_and(|data| data.stays);
        let without_copy = match self.nodes.keys().copied().find(has_data) {
            Some(node) if self.copies.wanted().count() == 1 => Home::On(node),
            // After a recovery, the only node may not be the one that had the bot.
            _ if self.nodes.len() == 1 && self.generation == 1 => Home::New,
            _ => Home::Cleared,
        };
        let homes = self.copies.wanted().map(|bot_shard| match placed.get(&bot_shard) {
            Some(&node) if self.keeps_copies(node) => Home::On(node),
            Some(_) => Home::Anywhere,
            None => without_copy.clone(),
        });
        homes.collect()
    }

    /// The member that has each bot shard's copy. A successor counts once its predecessor is told to stop.
    fn oldest_copies(&self) -> BTreeMap<Option<BotShard>, NodeId> {
        let newest_first = self.copies.placed.values().rev();
        let staying =
            newest_first.filter(|copy| !copy.is_stopping && self.nodes.contains_key(&copy.node));
        staying.map(|copy| (copy.bot_shard, copy.node)).collect()
    }
}
