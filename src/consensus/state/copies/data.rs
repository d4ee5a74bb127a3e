//! The notes of a deploy, and the record of the bot's data that format 13 has in place of homes.
//!
//! Version 0.7.0 lists the bot's files, and keeps a copy with them. The record remains so that stored logs open, and so
//! that a leader of that version leaves the bot where it is during an upgrade. Format 14 empties it.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{CopyStep, StartReason};
use crate::state::{Stale, State};
use apolo_base::model::{BootEpoch, Format, NodeId};

/// The most notes of one deploy. A copy adds three at most, and equal ones of a node count once.
const DEPLOY_NOTES_MAX: usize = 32;

/// What a host says about the bot's data on its machine.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct HostData {
    /// The number of the last handover that the host has followed.
    pub handover: u32,
    /// The first files of its list, the most important first.
    pub files: Vec<DataFile>,
    /// Whether a copy there has to stay with these files.
    pub stays: bool,
    /// Whether a copy there has to end before its successor starts, because it holds a file.
    pub stops_first: bool,
}

/// An entry of a host's list.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct DataFile {
    /// Its path. That of a file within the bot's folder is relative.
    pub path: String,
    /// How the bot uses it.
    pub kind: DataKind,
}

/// How the bot uses a data file. The kind that matters most comes first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DataKind {
    /// It has read and replaced the file, so two processes would overwrite each other's changes.
    Held,
    /// It changes this SQLite database.
    Database,
    /// It writes the file, but may never read it.
    Written,
}

/// Something about a deploy that its caller should know.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum DeployNote {
    /// The old process is stopped before the new one has passed its trial.
    StopsFirst(StopFirstCause),
    /// Both processes have had this file, so one may have overwritten the other's changes.
    MayLoseChanges(String),
    /// The new process has passed, and the old one may finish its commands.
    AwaitsCommands {
        /// The node's `--stop-delay`.
        delay_ms: u64,
    },
}

/// Why a deploy stops the old process first.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum StopFirstCause {
    /// The node has `--deploy stop-first`.
    Setting,
    /// The old process holds this file.
    File(String),
    /// The new process needs this port of the old one.
    Port(u16),
    /// The old process has never connected to the gateway.
    Unconnected,
    /// The old process hangs.
    Hang,
}

/// The records outlast a restart of their nodes.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::state) struct BotData {
    hosts: BTreeMap<NodeId, HostData>,
    /// Counts the uses of `apolo start --on`.
    handover: u32,
    pub(super) deploy_notes: Vec<(NodeId, DeployNote)>,
}

impl BotData {
    pub(super) fn forget_hosts(&mut self) {
        self.hosts.clear();
    }
}

impl State {
    /// What the node has last said about the bot's data, or what was handed to it.
    #[must_use]
    pub fn data_of(&self, node: NodeId) -> Option<&HostData> {
        if !self.nodes.contains_key(&node) {
            return None;
        }
        self.bot_data.hosts.get(&node)
    }

    /// The number of the last `apolo start --on` in format 13.
    #[must_use]
    pub fn handover(&self) -> u32 {
        self.bot_data.handover
    }

    /// The notes of the last deploy, each with its node.
    #[must_use]
    pub fn deploy_notes(&self) -> &[(NodeId, DeployNote)] {
        &self.bot_data.deploy_notes
    }

    /// Whether the node has the bot's copy, and data with which that has to stay. The list of an idle node, or of a
    /// successor on trial, holds nothing back.
    pub(super) fn stays_with_data(&self, node: NodeId) -> bool {
        let copies = &self.copies;
        self.data_of(node).is_some_and(|data| data.stays)
            && copies.placed.iter().any(|(id, copy)| {
                copy.node == node && !copy.is_stopping && copies.predecessor(*id).is_none()
            })
    }

    /// The record that this host must report in format 13, if the state has another.
    ///
    /// A leader of version 0.7.0 lets a drain move even a copy with `--bot-moves never`, unless the record says that it
    /// stays. The record also outlasts a copy that ends while the bot is stopped.
    #[must_use]
    pub fn data_to_report(&self, node: NodeId) -> Option<HostData> {
        if self.format >= Format::HOMES {
            return None;
        }
        let known = self.data_of(node).cloned().unwrap_or_default();
        let stays = self.findings_of(node)?.keeps_copies && (known.stays || self.is_home(node));
        (stays != known.stays).then_some(HostData { handover: self.handover(), stays, ..known })
    }

    /// Whether the node's copies must end before their successors start.
    #[must_use]
    pub fn stops_first(&self, node: NodeId) -> bool {
        self.offer_of(node).is_some_and(|offer| {
            offer.stops_first || self.data_of(node).is_some_and(|data| data.stops_first)
        })
    }

    pub(super) fn note_data(
        &mut self,
        node: NodeId,
        boot: BootEpoch,
        data: HostData,
    ) -> Result<(), Stale> {
        if self.nodes.get(&node).ok_or(Stale)?.boot != boot
            || data.handover != self.bot_data.handover
        {
            return Err(Stale);
        }
        self.bot_data.hosts.retain(|id, _| self.nodes.contains_key(id));
        let has_stayed = self.stays_with_data(node);
        self.bot_data.hosts.insert(node, data);
        if !has_stayed && self.stays_with_data(node) {
            // A plan that is on its way could still move the bot.
            Arc::make_mut(&mut self.copies).revision += 1;
        }
        Ok(())
    }

    pub(super) fn note_deploy(
        &mut self,
        number: u32,
        node: NodeId,
        note: DeployNote,
    ) -> Result<(), Stale> {
        let noted = (node, note);
        if number != self.copies.deploy || self.deploy_notes().len() >= DEPLOY_NOTES_MAX {
            return Err(Stale);
        }
        if !self.deploy_notes().contains(&noted) {
            self.bot_data.deploy_notes.push(noted);
        }
        Ok(())
    }

    /// Starts the bot on `to`, which gets the list of the bot's last machine.
    pub(super) fn hand_over(&mut self, to: NodeId, handover: u32) -> Result<(), Stale> {
        if handover == self.bot_data.handover {
            // The command may have been proposed twice, but another one may have had its number too.
            let is_there = self.copies.placed.values().any(|copy| copy.node == to);
            return if is_there { Ok(()) } else { Err(Stale) };
        }
        let is_host = self.staying_hosts().any(|(id, _)| id == to);
        let is_next = handover == self.bot_data.handover + 1;
        let bot_shard = self.copies.wanted().next().ok_or(Stale)?;
        if !is_next
            || !is_host
            || self.running_host(None).is_some()
            || self.copies.wanted().count() > 1
        {
            return Err(Stale);
        }

        let mut former = self.copies.placed.values().filter_map(|copy| self.data_of(copy.node));
        let handed = former.find(|data| !data.files.is_empty()).or_else(|| self.data_of(to));
        let handed = HostData { handover, ..handed.cloned().unwrap_or_default() };
        self.bot_data.hosts = BTreeMap::from([(to, handed)]);
        self.bot_data.handover = handover;

        let copies = Arc::make_mut(&mut self.copies);
        copies.revision += 1;
        copies.placed.retain(|_, copy| copy.node == to && !copy.is_stopping);
        if copies.placed.is_empty() {
            copies.take(CopyStep::Start(to, bot_shard, StartReason::Missing));
        }
        if self.bot_stop.is_stopped() {
            self.switch_bot(self.bot_stop.switches.wrapping_add(1))?;
        }
        self.allow_takeovers();
        Ok(())
    }
}
