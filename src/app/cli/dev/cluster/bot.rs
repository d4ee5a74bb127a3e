//! Finds the bot among the nodes, and stops it before them.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{LOOK_EVERY, child::Child};
use crate::app::cli::{
    client::ApiClient,
    dev::{panel::client_at, poll::PolledNodes},
    stop::until_stopped,
};
use apolo_base::log::warn;
use apolo_ports::api::{CopiesView, CopyStatus, DeployOptions};

/// How long a node on this machine may take to say whether it runs the bot.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

/// The position of the node that runs the bot. In a move, this is the one whose process has yet to connect.
pub(super) async fn find_host(clients: &[ApiClient]) -> Option<usize> {
    let own_status = async |client: &ApiClient| {
        let view = timeout(ANSWERS_WITHIN, client.view()).await.ok()?.ok()?;
        let rows = view.gateway?.copies?.rows;
        Some(rows.iter().rfind(|row| row.node == view.node.name)?.status)
    };
    let statuses = join_all(clients.iter().map(own_status)).await;
    let wanted = [CopyStatus::Starting, CopyStatus::Crashed, CopyStatus::Ready];
    wanted.into_iter().find_map(|wanted| statuses.iter().position(|status| *status == Some(wanted)))
}

/// Stops the bot while the nodes still have their quorum. Otherwise it would move with each node that stops.
pub(super) async fn stop(children: &[Child]) {
    let Some(node) = children.iter().find(|child| child.pid().is_some()) else { return };
    let stopped = async {
        let client = client_at(&node.data_dir())?;
        client.change(&["stop"]).await?;
        until_stopped(&client).await
    };
    if let Err(failure) = stopped.await {
        warn!(
            reason = failure.message(),
            "the bot has not stopped before its nodes, so it ends with them"
        );
    }
}

/// Ends the stop that an earlier run has left in the data directory.
pub(super) async fn end_earlier_stop(
    clients: Arc<[ApiClient]>,
    mut seen: watch::Receiver<PolledNodes>,
) {
    let is_stopped = |seen: &PolledNodes| copies(seen).map(|copies| copies.stopped);
    for client in clients.iter().cycle() {
        let found = seen.wait_for(|seen| is_stopped(seen).is_some()).await;
        if found.map_or(None, |seen| is_stopped(&seen)) != Some(true)
            || client.start(DeployOptions::default()).await.is_ok()
        {
            return;
        }
        sleep(LOOK_EVERY).await;
    }
}

fn copies(seen: &PolledNodes) -> Option<&CopiesView> {
    seen.view.as_ref().filter(|view| view.lease)?.gateway.as_ref()?.copies.as_ref()
}
