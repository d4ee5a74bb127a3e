//! `apolo stop` and `apolo start`. Needs format 12.
//!
//! The copies keep their places, so the bot finds its files again. Their hosts run no process meanwhile.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{CopyId, CopyReport};
use crate::state::earlier;
use crate::state::{Stale, State};

/// Whether the operator has stopped the bot.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct BotStop {
    /// Counts the stops and starts, so that a command that is committed late changes nothing.
    pub switches: u32,
    /// The copies whose processes have ended since the stop.
    pub ended: BTreeSet<CopyId>,
}

impl BotStop {
    /// Whether no process may run.
    #[must_use]
    pub const fn is_stopped(&self) -> bool {
        self.switches % 2 == 1
    }
}

impl State {
    /// Whether the operator has stopped the bot.
    #[must_use]
    pub fn bot_stop(&self) -> &BotStop {
        &self.bot_stop
    }

    pub(super) fn switch_bot(&mut self, switches: u32) -> Result<(), Stale> {
        // The command may have been proposed twice.
        if switches == self.bot_stop.switches {
            return Ok(());
        }
        if switches != self.bot_stop.switches.wrapping_add(1) {
            return Err(Stale);
        }
        *self.bot_stop = BotStop { switches, ended: BTreeSet::new() };
        let copies = Arc::make_mut(&mut self.copies);
        if copies.deploying().is_some() {
            copies.deploy_failure = Some("the bot was stopped".to_owned());
        }
        if !self.bot_stop.is_stopped() {
            // Each copy starts with the code that it finds.
            for copy in copies.placed.values_mut() {
                copy.deployed = copies.deploy;
                // The host goes on counting the ends. If the state began at 0, its next report would look like a crash.
                if !earlier::forgets_ends_at_start(self.format) {
                    copy.report.is_ready = false;
                    copy.report.ends_since_ready = 0;
                } else {
                    copy.report = CopyReport::default();
                }
            }
            self.allow_takeovers();
        }
        Ok(())
    }

    pub(super) fn note_stopped(&mut self, id: CopyId, switches: u32) -> Result<(), Stale> {
        if switches != self.bot_stop.switches {
            return Err(Stale);
        }
        self.bot_stop.ended.insert(id);
        Ok(())
    }
}
