//! The one action that ends processes.

use futures_util::future::join_all;

use super::Deploy;
use crate::app::supervisor::{
    Signal,
    phase::{Ending, Outcome},
    process::StartedProcess,
    stop_delay::finish_commands,
    task::Supervision,
};
use apolo_base::log::info;

impl Supervision {
    /// Returns when the process has ended.
    pub(in crate::app::supervisor) async fn end_process(&mut self, ending: Ending) -> Outcome {
        if let (Some(new), Some(overlap)) = (&self.other, &mut self.deploy.overlap) {
            overlap.taken = new.claims.sessions();
        }
        match ending {
            Ending::Old => self.stop_old().await,
            Ending::Replaced => self.end_replaced().await,
            Ending::New { works } => discard(&mut self.other, works).await,
            Ending::FailedCopy { works } => discard(&mut self.running, works).await,
            Ending::All => self.stop_all().await,
            Ending::Paused => self.kill_paused().await,
        }
        Outcome::Done
    }

    async fn stop_old(&mut self) {
        let has_rival = self.other.is_some();
        let delay = self.delay_without_successor();
        if let Some(old) = &mut self.running {
            let _lent = if has_rival { old.finish_lent_events().await } else { None };
            let _stopped = finish_commands(old, delay).await;
            old.end(Signal::TERM).await;
        }
        self.running = None;
    }

    async fn end_replaced(&mut self) {
        info!("the new process of the bot takes over, and the old one is stopped");
        std::mem::swap(&mut self.running, &mut self.other);
        if let Some(old) = &mut self.other {
            stop(old).await;
        }
        self.other = None;
        self.review_overlap().await;
    }

    /// Stops the running process and, during a deploy, the other one. Either may have displaced the other.
    async fn stop_all(&mut self) {
        self.abandon_work();
        self.note_precedent().await;
        let received = self.supervisor.signals.ending.get().copied();
        if received.is_some() {
            self.supervisor.node.prepare_stop().await;
        }
        let is_deploying = self.other.is_some();
        let delay = self.delay_without_successor();
        let finish = async |process: &mut StartedProcess| {
            let _lent = if is_deploying { process.finish_lent_events().await } else { None };
            let _stopped = finish_commands(process, delay).await;
            process.end(received.unwrap_or(Signal::TERM)).await;
        };
        join_all(self.running.iter_mut().chain(&mut self.other).map(finish)).await;
        self.running = None;
        self.other = None;
    }

    /// A frozen process can finish no events, and its timers must not run beside those of its successor.
    async fn kill_paused(&mut self) {
        self.abandon_work();
        if let Some(paused) = &mut self.running {
            paused.bar_claims();
            paused.tree.kill().await;
        }
        self.running = None;
    }

    fn abandon_work(&mut self) {
        self.deploy = Deploy::default();
        self.advice = None;
    }
}

/// Ends a process that has not passed its trial.
async fn discard(place: &mut Option<StartedProcess>, works: bool) {
    if let Some(process) = place {
        let _stopped = process.finish_lent_events().await;
        if works { stop(process).await } else { process.end(Signal::TERM).await }
    }
    *place = None;
}

/// Lets the process handle the events that it has, and then ends it. So the next one repeats none of them.
async fn stop(process: &mut StartedProcess) {
    process.bar_claims();
    let _stopped = process.claims.stop_events().await;
    process.end(Signal::TERM).await;
}
