//! The chat, as `apolo dev` and `apolo simulate` see it.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use serde_json::{Value, json};

use super::EntryKind;
use crate::{
    Simulator,
    core::{SimulatorCore, lock},
    rest::offer,
    world::{HOME, HOME_CHANNEL, bot_id, owner_id},
};
use apolo_base::model::GuildId;

/// A command's access to the chat of its simulator.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct ChatLink {
    core: Arc<SimulatorCore>,
    warnings_taken: usize,
}

impl ChatLink {
    pub const GUILD: GuildId = HOME;

    pub fn of(simulator: &Simulator) -> Self {
        Self { core: simulator.core.clone(), warnings_taken: 0 }
    }

    pub fn url(&self) -> String {
        self.core.edge.origin("http") + "/simulator/chat"
    }

    /// The ids of the chat's guild, channel and user, and of the bot.
    pub fn ids(&self) -> [u64; 4] {
        [HOME.0, HOME_CHANNEL, owner_id(), bot_id(self.core.options.seed).0]
    }

    /// Keeps the registered commands in this file. Call it before the first IDENTIFY.
    pub fn keep_commands_in(&self, file: &Path) {
        let read = lock(&self.core.rest.commands).keep_in(file.to_owned());
        if let Err(error) = read {
            self.core
                .chat
                .warn_once(format!("can't read the commands in {}: {error}", file.display()));
        }
    }

    pub fn command_count(&self) -> usize {
        offer(&self.core).len()
    }

    pub fn has_changed_commands(&self) -> bool {
        lock(&self.core.rest.commands).are_changed
    }

    /// Shows the processes of `apolo dev`, and returns the buttons that were pressed since the last call.
    pub fn show(&self, stage: Value, awaits_bot: bool) -> BTreeSet<String> {
        let mut pressed = BTreeSet::new();
        self.core.chat.0.send_if_modified(|chat| {
            let is_new = chat.stage != stage || chat.awaits_bot != awaits_bot;
            chat.revision += u64::from(is_new);
            chat.stage = stage;
            chat.awaits_bot = awaits_bot;
            pressed = std::mem::take(&mut chat.pressed);
            is_new
        });
        pressed
    }

    /// Adds a line to the chat, in the colour of one of the dashboard's states.
    pub fn note(&self, state: &str, text: &str) {
        let note = json!({ "text": text, "state": state });
        self.core.chat.0.send_modify(|transcript| transcript.push(EntryKind::Note, note, None));
    }

    /// The warnings since the last call, for the terminal.
    pub fn take_warnings(&mut self) -> Vec<String> {
        let new = self.core.chat.0.borrow().warnings[self.warnings_taken..].to_vec();
        self.warnings_taken += new.len();
        new
    }
}
