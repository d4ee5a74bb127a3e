//! Compares what the bot has kept and done with what it would have alone.

use std::collections::BTreeSet;

use apolo::simulator::ChatLink;
use harness::until;

use super::{case::Storage, file, postgres, rig::Rig};

impl Rig {
    /// Checks what only a running bot can show, and then goes on with [`Self::stop_and_judge`].
    pub(super) async fn judge_after_chore(&mut self) -> Result<usize, String> {
        self.stop_users();
        let written = self.written.borrow().clone();
        if !self.case.chore.is_sudden() {
            let has_all = async || {
                let booked = self.reported("booked");
                written.iter().all(|message| booked.contains(message))
            };
            until("the bot has got every message", has_all).await;
        }
        if ChatLink::of(&self.machines.nodes.discord).command_count() != 1 {
            return Err("the bot's slash command is gone".to_owned());
        }
        if self.has_left_home() {
            return Err("the bot has started on another machine".to_owned());
        }
        self.stop_and_judge().await
    }

    /// Stops the bot. Returns the number of the coins that it would have kept alone, or the harm.
    pub(super) async fn stop_and_judge(&mut self) -> Result<usize, String> {
        let place = self.place().await;
        self.stop_users();
        self.apolo(place, "apolo stop", 0).await;

        if let Some(torn) = self.reported("torn").first() {
            return Err(format!("the bot has read a torn {torn}"));
        }
        self.check_once("booked")?;
        self.check_once("interest")?;
        let kept = self.coins_on(place).map_err(|error| format!("the file is torn: {error}"))?;
        let due = self.coins_kept_alone();
        let lost: Vec<_> = due.difference(&kept).collect();
        match lost.first() {
            None => Ok(due.len()),
            Some(first) => Err(format!(
                "{} lacks {} of {} coins, such as {first}",
                self.file(place).display(),
                lost.len(),
                due.len(),
            )),
        }
    }

    /// The bot must have reported such payments, and none of them twice.
    fn check_once(&self, word: &str) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        let mut repeats = self.reported(word);
        repeats.retain(|payment| !seen.insert(payment.clone()));
        if seen.is_empty() || !repeats.is_empty() {
            return Err(format!("of {} lines `{word}`, these came again: {repeats:?}", seen.len()));
        }
        Ok(())
    }

    fn coins_on(&self, nth: usize) -> Result<BTreeSet<String>, String> {
        match self.case.storage {
            Storage::Postgres => Ok(postgres::query(nth, "SELECT id FROM coins")),
            storage => file::read(&self.file(nth), storage),
        }
    }

    /// Alone, the bot keeps what it has saved. It keeps all that it has answered too, except what it has not saved at a crash,
    /// or at any end if it has only a timer.
    fn coins_kept_alone(&self) -> BTreeSet<String> {
        let mut coins = BTreeSet::new();
        if self.case.storage != Storage::Timer {
            let unsaved = self.reported("unsaved");
            coins.extend(
                self.reported("answered").into_iter().filter(|coin| !unsaved.contains(coin)),
            );
        }
        coins.extend(self.reported("saved"));
        coins.extend(file::earlier_coins());
        coins
    }
}
