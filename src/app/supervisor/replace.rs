//! Replaces the process of one copy on request, for `apolo deploy --bot-shard` and `apolo ship`.
//!
//! The copy's task does that as in any deploy, so the order and the trial are the same.

use std::future::pending;

use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use super::{SupervisedBot, Supervisor, copies::NOTES_MAX, deploy};
use crate::app::node::{CopyHost, Replacement};
use apolo_consensus::state::{State, copies::CopyId};

impl Supervisor {
    /// Follows the requests for this copy. A newer one replaces one that is under way.
    pub(super) async fn replace_on_request(
        &self,
        host: &CopyHost,
        id: CopyId,
        bot: &SupervisedBot,
    ) -> ! {
        let bot_shard = host.copies().placed.get(&id).and_then(|copy| copy.bot_shard);
        let (shown, mut requests) = self.node.signs.deploys().listen(id, bot_shard);
        let mut number = 0;
        loop {
            let work = async {
                if number > 0 {
                    self.replace(host, bot, &shown, number).await;
                }
                pending::<!>().await
            };
            let next = async { requests.wait_for(|last| last.number > number).await.is_ok() };
            tokio::select! {
                biased;
                _ = next => {}
                never = Box::pin(work) => never,
            }
            number = shown.borrow().number;
        }
    }

    /// Fails if the deploy with this number must replace no more processes, because its new ones keep crashing.
    pub(super) fn check_crashes(&self, number: u32) -> Result<(), deploy::DeployError> {
        self.node.signs.deploys().judge_crashes(number).map_err(|crashes| {
            self.code.send_modify(|code| code.failed_process = None);
            let reason = deploy::DeployError::KeepsCrashing(crashes);
            deploy::failed("the remaining processes keep the old code", reason)
        })
    }

    /// Returns once the result no longer says anything about the folder's code.
    async fn replace(
        &self,
        host: &CopyHost,
        bot: &SupervisedBot,
        shown: &watch::Sender<Replacement>,
        number: u32,
    ) {
        let options = shown.borrow().options;
        let chances = |state: &State| (state.copies().deploy, state.bot_stop().switches);
        let chances_before = chances(&host.state());
        self.replacements.send_modify(|count| *count += 1);

        let (sender, mut notes) = mpsc::channel(NOTES_MAX);
        let pass_notes = async {
            while let Some(note) = notes.recv().await {
                update(shown, number, |last| last.notes.push(note));
            }
        };
        let (result, ()) = tokio::join!(bot.deploy_with_notes(sender, options), pass_notes);
        let failed_pid = self.code.borrow().failed_process;
        update(shown, number, |last| {
            last.is_over = true;
            last.ended_at = Some(Instant::now());
            last.failure = result.err().map(|error| error.to_string());
            last.failed_pid = failed_pid;
        });

        host.until(|state| chances(state) != chances_before).await;
        update(shown, number, |last| last.is_outdated = true);
    }
}

/// Changes the replacement, unless a newer one has been requested.
fn update(shown: &watch::Sender<Replacement>, number: u32, change: impl FnOnce(&mut Replacement)) {
    shown.send_if_modified(|last| {
        if last.number == number {
            change(last);
        }
        // Only a request has to wake the supervisor.
        false
    });
}
