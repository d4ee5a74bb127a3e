//! Decides from the scripts' reports whether a deploy's new process may replace the old one.

use std::{fmt, time::Duration};

use tokio::time::sleep;

use super::DeployError;
use crate::app::supervisor::{ProcessReport, ReportReader, process::StartedProcess};
use apolo_base::hooks::spawn_blocking;

/// How often a deploy reads the reports. A new process that should not run may get events for this long.
const REPORTS_EVERY: Duration = Duration::from_millis(100);

/// The reports of a process, also after its end. Without the process, or without scripts, they are empty.
#[derive(Clone, Default)]
pub(in crate::app::supervisor) struct Reports(Option<ReportReader>);

/// What a new process is compared with.
#[derive(Debug, Default)]
pub(super) struct Predecessor {
    pub(super) reports: Reports,
    /// The reports of the last ready process whose code was accepted. `None` if that code was broken already.
    pub(super) precedent: Option<Reports>,
}

impl Predecessor {
    /// Why a new process has failed, although it may still run.
    pub(super) async fn obstacle(&self, new: &Reports) -> Option<DeployError> {
        let port = taken_port(&self.reports.read().await, &new.read().await);
        match port {
            Some(port) => Some(DeployError::TakenPort(port)),
            None => self.broken_code(new).await,
        }
    }

    pub(super) async fn until_obstacle(&self, new: &Reports) {
        while self.obstacle(new).await.is_none() {
            sleep(REPORTS_EVERY).await;
        }
    }

    pub(super) async fn broken_code(&self, new: &Reports) -> Option<DeployError> {
        let precedent = self.precedent.as_ref()?.read().await;
        new_code_error(&precedent, &new.read().await).map(DeployError::BrokenListener)
    }
}

/// A port of the old process that the new one has asked for in vain. A bot that catches the error would lose its port.
fn taken_port(old: &ProcessReport, new: &ProcessReport) -> Option<u16> {
    new.refused.iter().copied().find(|port| old.bound.contains(port) && !new.bound.contains(port))
}

/// The error with which broken code has ended a ready listener. If the old process has one too, the bot works despite it.
fn new_code_error(old: &ProcessReport, new: &ProcessReport) -> Option<String> {
    if old.code_error.is_some() { None } else { new.code_error.clone() }
}

impl Reports {
    pub(in crate::app::supervisor) fn of(process: Option<&StartedProcess>) -> Self {
        Self(process.and_then(|process| process.tree.process.reports()))
    }

    pub(in crate::app::supervisor) async fn read(&self) -> ProcessReport {
        let Some(read) = self.0.clone() else { return ProcessReport::default() };
        spawn_blocking(move || read()).await.unwrap_or_default()
    }
}

impl fmt::Debug for Reports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reports").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(bound: u16, refused: [u16; 2]) -> ProcessReport {
        ProcessReport { bound: vec![bound], refused: refused.to_vec(), ..ProcessReport::default() }
    }

    #[test]
    fn only_a_port_of_the_old_process_that_the_new_one_has_not_got_is_taken() {
        let taken = |new| taken_port(&ports(80, [81, 83]), &new);

        assert_eq!(taken(ports(84, [81, 82])), None);
        assert_eq!(taken(ports(80, [81, 80])), None);
        assert_eq!(taken(ports(84, [81, 80])), Some(80));
    }

    #[test]
    fn broken_code_counts_unless_the_old_process_has_some_too() {
        let error = Some("NameError".to_owned());
        let broken = ProcessReport { code_error: error.clone(), ..ProcessReport::default() };
        let unlucky = ProcessReport { other_error: error.clone(), ..ProcessReport::default() };

        assert_eq!(new_code_error(&unlucky, &broken), error);
        assert_eq!(new_code_error(&broken, &broken), None);
        assert_eq!(new_code_error(&ProcessReport::default(), &unlucky), None);
    }
}
