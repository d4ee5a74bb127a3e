//! The task behind one copy of the bot: it does the action of each phase, until that ends or a request interrupts it.

use std::future::pending;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{
    BotEnd, BotState, CopyOptions, Supervisor,
    deploy::Deploy,
    life::EndsInARow,
    phase::{Action, Outcome, Phase, Step, after},
    process::StartedProcess,
    requests::Requests,
    start_trial::StartTrial,
};

/// The processes of one copy, and what its actions have to remember.
#[derive(Debug)]
pub(super) struct Supervision {
    pub(super) supervisor: Supervisor,
    pub(super) options: CopyOptions,
    pub(super) running: Option<StartedProcess>,
    /// During a deploy, the new process on trial, and then the one that has to end.
    pub(super) other: Option<StartedProcess>,
    /// Empty outside a deploy.
    pub(super) deploy: Deploy,
    /// The id of the last process that was started.
    pub(super) newest: Option<u32>,
    pub(super) ends: EndsInARow,
    pub(super) start_trial: StartTrial,
    /// Set from the beginning of a deploy or of `apolo start` until one has passed. A restart meanwhile runs that code.
    pub(super) has_unproved_code: bool,
    /// Whether the command has ever run. After that, a missing file may be part of an update.
    pub(super) has_run: bool,
    /// Whether the command has been ready since the node has started.
    pub(super) was_ready: bool,
    /// Warns if the bot does not connect after its first start.
    pub(super) advice: Option<AbortOnDropHandle<()>>,
    pub(super) state: watch::Sender<BotState>,
    /// Why the copy has ended, once the task is over.
    pub(super) end: BotEnd,
}

impl Supervision {
    /// Starts the first process, and returns the work of the task. `phases` shows how far that is.
    pub(super) fn start(
        supervisor: Supervisor,
        options: CopyOptions,
        state: watch::Sender<BotState>,
        start_trial: StartTrial,
        requests: Requests,
        phases: watch::Sender<Phase>,
    ) -> impl Future<Output = ()> + Send {
        let mut this = Self {
            supervisor,
            options,
            running: None,
            other: None,
            deploy: Deploy::default(),
            newest: None,
            ends: EndsInARow::default(),
            start_trial,
            has_unproved_code: false,
            has_run: false,
            was_ready: false,
            advice: None,
            state,
            end: BotEnd::Stopped,
        };
        let first = this.start_first_process();
        async move { this.run(first, requests, &phases).await }
    }

    async fn run(&mut self, mut step: Step, mut requests: Requests, phases: &watch::Sender<Phase>) {
        loop {
            let (phase, action) = step;
            phases.send_replace(phase);
            match phase {
                Phase::Ended => return,
                Phase::Planning => self.deploy.request = requests.next_deploy.take(),
                _ => {}
            }
            self.deploy.is_replaced = requests.next_deploy.is_some();
            self.apply_hang_rule(phase);
            step = tokio::select! {
                biased;
                step = requests.interrupt(phase) => step,
                outcome = Box::pin(self.perform(action)) => after(phase, outcome),
            };
        }
    }

    /// Each action may be cancelled at any `await`. The processes are fields, so a stop finds them all.
    async fn perform(&mut self, action: Action) -> Outcome {
        match action {
            Action::Follow => self.follow().await,
            Action::Restart => self.restart().await,
            Action::Suspend => {
                self.running.iter_mut().for_each(|process| process.tree.freeze());
                pending().await
            }
            Action::Resume => {
                self.running.iter_mut().for_each(|process| process.tree.thaw());
                Outcome::Done
            }
            Action::Rest => self.rest().await,
            Action::StartAgain => self.start_again(),
            Action::Plan => self.plan().await,
            Action::StartNew(trial) => self.start_new(trial).await,
            Action::Load(trial) => self.load(trial).await,
            Action::Prove(trial) => self.prove(trial).await,
            Action::Judge(trial, result) => Outcome::Judged(self.judge(trial, result).await),
            Action::AwaitCommands(successor) => self.await_commands(successor).await,
            Action::End(ending) => self.end_process(ending).await,
            Action::FallBack => self.fall_back().await,
            Action::Conclude => self.conclude().await,
            Action::Exit => Outcome::Done,
        }
    }

    fn apply_hang_rule(&mut self, phase: Phase) {
        let rules = &self.supervisor.rules;
        if let Some(newest) = self.other.as_mut().or(self.running.as_mut()) {
            newest.life.rule = if phase.has_fallback() { rules.trial } else { rules.hangs };
        }
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        self.running = None;
        self.other = None;
        self.state.send_replace(BotState::Ended(self.end.clone()));
    }
}
