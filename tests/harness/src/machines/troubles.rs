//! Causes troubles at set times. A trouble does not wait for the end of the one before it.

use std::{
    collections::BTreeSet,
    process::{Output, Stdio},
    time::Duration,
};

use tokio::{process::Command, task::JoinHandle, time::Instant};

use super::{Machines, network};
use crate::{DEADLINE, binary::send_signal, until, until_within};

/// What happens to the bot's processes that have printed `ready`, or to a machine with this index.
#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    /// The event loop of each process of the bot blocks for good.
    BotHangs,
    /// Each process of the bot gets SIGKILL.
    BotCrashes,
    /// `apolo deploy` is typed on this machine.
    Deploy(usize),
    /// The node gets SIGTERM, and starts again when it has ended.
    Restart(usize),
    /// The machine's packets vanish, and its processes go on.
    Cut(usize),
    /// The machine's packets vanish, and all its processes end.
    PowerOff(usize),
    /// Ends a cut, or switches the machine on.
    Return(usize),
}

/// What earlier troubles have begun.
#[derive(Default)]
pub struct PendingTroubles {
    restarts: BTreeSet<usize>,
    deploys: Vec<JoinHandle<Output>>,
}

impl PendingTroubles {
    pub fn has_restarts(&self) -> bool {
        !self.restarts.is_empty()
    }

    pub fn has_deploys(&self) -> bool {
        !self.deploys.iter().all(JoinHandle::is_finished)
    }
}

impl Machines {
    /// Causes each trouble so many seconds after the one before it. Waits for the end of all restarts and deploys, and
    /// returns what each `apolo deploy` has said.
    pub async fn suffer(&mut self, troubles: &[(u64, Trouble)]) -> Vec<Output> {
        let mut pending = PendingTroubles::default();
        let mut due = Instant::now();
        for &(seconds, trouble) in troubles {
            let pause = Duration::from_secs(seconds);
            due += pause;
            let is_due = async || {
                self.continue_restarts(&mut pending);
                Instant::now() >= due
            };
            until_within(pause + DEADLINE, "the next trouble", is_due).await;
            self.cause(trouble, &mut pending);
        }
        let have_ended = async || {
            self.continue_restarts(&mut pending);
            !pending.has_restarts() && !pending.has_deploys()
        };
        until("the restarts and deploys end", have_ended).await;
        futures_util::future::try_join_all(pending.deploys).await.expect("no panic")
    }

    /// Causes one trouble, for a test that keeps the time itself. It must also call [`Self::continue_restarts`].
    pub fn cause(&mut self, trouble: Trouble, pending: &mut PendingTroubles) {
        let is_running = |nth| self.nodes.running().any(|running| running == nth);
        match trouble {
            Trouble::BotHangs => self.signal_bots("USR2"),
            Trouble::BotCrashes => self.signal_bots("KILL"),
            Trouble::Deploy(nth) => {
                let mut deploy = Command::from(self.typed(nth, "apolo deploy"));
                let child = deploy.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
                let output = child.expect("it starts").wait_with_output();
                pending.deploys.push(tokio::spawn(async { output.await.expect("it ends") }));
            }
            // A second signal would hurry the node.
            Trouble::Restart(nth) => {
                if is_running(nth) && pending.restarts.insert(nth) {
                    self.nodes.signal(nth, "TERM");
                }
            }
            Trouble::Cut(nth) => network::set_silent(nth, true),
            Trouble::PowerOff(nth) => {
                network::set_silent(nth, true);
                if is_running(nth) {
                    self.nodes.kill(nth);
                }
                network::kill_all(nth);
                pending.restarts.remove(&nth);
            }
            Trouble::Return(nth) => {
                network::set_silent(nth, false);
                if !is_running(nth) {
                    self.nodes.run(nth);
                }
            }
        }
    }

    fn signal_bots(&self, signal: &str) {
        for process in (0..3).flat_map(|nth| self.bots(nth)) {
            send_signal(process.parse().expect("a process id"), signal);
        }
    }

    /// Starts the nodes again that have ended for a restart.
    pub fn continue_restarts(&mut self, pending: &mut PendingTroubles) {
        let ended = pending.restarts.extract_if(.., |nth| self.nodes.take_exit(*nth).is_some());
        ended.collect::<Vec<_>>().into_iter().for_each(|nth| self.nodes.run(nth));
    }
}
