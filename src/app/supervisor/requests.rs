//! Waits for the requests that reach a copy of the bot from outside.

use std::future::pending;

use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::{
    handle::DeployRequest,
    phase::{Phase, Request, Step, on_request},
};
use crate::app::node::OwnBotLink;

/// The sources of the requests.
#[derive(Debug)]
pub(super) struct Requests {
    pub(super) end: CancellationToken,
    pub(super) moved: CancellationToken,
    /// Knows whether `apolo stop` is in effect.
    pub(super) node: OwnBotLink,
    pub(super) is_cut_off: watch::Receiver<bool>,
    pub(super) deploys: mpsc::Receiver<DeployRequest>,
    /// A deploy that has been received, and has not begun.
    pub(super) next_deploy: Option<DeployRequest>,
}

impl Requests {
    /// Waits for a request that interrupts this phase, and returns what follows. Cancel safe.
    pub(super) async fn interrupt(&mut self, phase: Phase) -> Step {
        let Self { end, moved, node, is_cut_off, deploys, next_deploy } = self;
        let until_cut_off = async |wanted| {
            let mut changes = is_cut_off.clone();
            if changes.wait_for(|is_cut_off| *is_cut_off == wanted).await.is_err() {
                pending().await
            }
        };
        let until_deploy = async {
            if next_deploy.is_none() {
                *next_deploy = deploys.recv().await;
            }
            if next_deploy.is_none() {
                pending().await
            }
        };
        tokio::select! {
            biased;
            step = taken(phase, Request::End, end.cancelled()) => step,
            step = taken(phase, Request::Moved, moved.cancelled()) => step,
            step = taken(phase, Request::Stop, node.until_stopped(true)) => step,
            step = taken(phase, Request::Start, node.until_stopped(false)) => step,
            step = taken(phase, Request::CutOff, until_cut_off(true)) => step,
            step = taken(phase, Request::Return, until_cut_off(false)) => step,
            step = taken(phase, Request::Deploy, until_deploy) => step,
        }
    }
}

/// Never returns if the phase does not take the request.
async fn taken(phase: Phase, request: Request, arrival: impl Future<Output = ()>) -> Step {
    let Some(step) = on_request(phase, request) else { return pending().await };
    arrival.await;
    step
}
