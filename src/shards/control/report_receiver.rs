//! Receives the other nodes' reports. This does not happen in the leader's loop, which may be waiting for a commit.

use std::future::ready;

use bytes::Bytes;
use tokio::sync::mpsc;

use apolo_base::log::warn;
use apolo_base::model::NodeId;
use apolo_consensus::lease::{self, NodeReports};
use apolo_consensus::state::ShardReport;
use apolo_consensus::transport::{self, Peer, Protocol, StreamRefused, Transport};

/// Passes reports to the leader's loop for as long as the transport runs.
pub(super) fn serve(transport: &Transport, inbox: mpsc::Sender<Vec<ShardReport>>) {
    let answer = move |peer: Peer, request: Bytes| ready(receive(&inbox, peer.node, &request));
    transport.register(Protocol::Lease, transport::answer(answer));
}

/// The answer is empty. It only shows that the connection works.
fn receive(
    inbox: &mpsc::Sender<Vec<ShardReport>>,
    node: NodeId,
    request: &[u8],
) -> Result<Bytes, StreamRefused> {
    let NodeReports { reports, .. } = lease::decode(request).map_err(|error| {
        warn!(%node, %error, "received malformed reports");
        StreamRefused::Failed
    })?;
    if !reports.is_empty() {
        // If the loop is busy, these are dropped, because the next reports contain the same.
        let _ = inbox.try_send(reports);
    }
    Ok(Bytes::new())
}
