//! Connecting to peers, and accepting their connections.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, timeout};

use super::{
    CloseCode, ConnectionEnded, greet, guard,
    hello::{ConnectionPurpose, Mismatch},
    limits::{ADDRESSES_MAX, CONNECT_PATIENT_FACTOR, RESOLVE, SETTLED},
    link::PeerLink,
    network::{Connected, DialTarget, IncomingHandshake, NetworkConnection},
    peer::PeerSlot,
    router,
    shared::Shared,
};
use apolo_base::log::debug;

/// Keeps a peer connected: dials whenever there is no connection, with back-off and jitter.
pub(super) async fn keep(shared: Arc<Shared>, slot: Arc<PeerSlot>) {
    let mut failures = 0_u32;
    while slot.is_kept() {
        // While connected, only wait for the end. A connection that ended quickly counts as a failure.
        if slot.link().is_some() {
            let up = Instant::now();
            slot.wait_for(|link| link.is_none()).await;
            failures = if up.elapsed() >= SETTLED { 0 } else { failures + 1 };
            continue_after(&shared, failures, &slot).await;
        } else if let Err(ended) = attempt(&shared, &slot, failures).await {
            shared.note_refusal(&ended);
            slot.note_failure(ended.to_string());
            failures += 1;
            continue_after(&shared, failures, &slot).await;
        }
    }
}

/// Waits before the next attempt. The wait ends early if the peer connects to this node.
async fn continue_after(shared: &Shared, failures: u32, slot: &PeerSlot) {
    if failures == 0 {
        return;
    }
    let timings = &shared.timings;
    let doubled = timings.backoff_min.saturating_mul(1 << (failures - 1).min(16));
    let wait = slot.jitter(doubled.min(timings.backoff_max), 0.5);
    tokio::select! {
        biased;
        _ = slot.wait_for(|link| link.is_some()) => {}
        () = sleep(wait) => {}
    }
}

/// Makes a new connection beside the present one. The new one takes over once its hello is complete.
pub(super) async fn refresh(shared: &Arc<Shared>, slot: &Arc<PeerSlot>) {
    if let Err(ended) = attempt(shared, slot, 0).await {
        debug!(node = %slot.node, reason = %ended, "the connection was not replaced; trying again soon");
    }
}

async fn attempt(
    shared: &Arc<Shared>,
    slot: &Arc<PeerSlot>,
    failures: u32,
) -> Result<(), ConnectionEnded> {
    let within = shared.timings.connect * CONNECT_PATIENT_FACTOR.pow(failures % 2);
    let certificate_number = shared.certificate_number();
    let addresses = addresses(slot).await;
    shared.counters.dial();
    let connection = race(shared, addresses, DialTarget::Node(slot.node), within).await?;
    let serial = slot.next_serial();
    let hello = greet::dialled(
        shared,
        connection.clone(),
        ConnectionPurpose::Peer,
        serial,
        certificate_number,
    );
    let link = in_time(shared, &connection, hello).await?;
    install(slot, &link).map_err(|mismatch| greet::give_up(&connection, &mismatch))
}

/// Accepts a new connection to a peer, and starts the tasks that serve and watch it.
fn install(slot: &Arc<PeerSlot>, link: &Arc<PeerLink>) -> Result<(), Mismatch> {
    slot.install(link)?;
    link.shared.spawn(router::accept(link.clone()));
    // Started outside `Shared::spawn`, which a stop would cancel: this task must see the connection's end.
    link.shared.tasks.spawn(guard::watch(Some(slot.clone()), link.clone()));
    Ok(())
}

/// Where to look for the peer: at its configured addresses. If it has none, at the address of its present connection,
/// which works because a node uses one port for everything.
async fn addresses(slot: &PeerSlot) -> Vec<SocketAddr> {
    let mut found = match slot.addresses() {
        Some(addresses) => timeout(RESOLVE, addresses.resolve()).await.unwrap_or_default(),
        None => slot.link().iter().map(|link| link.peer.address).collect(),
    };
    let mut seen = std::collections::BTreeSet::new();
    found.retain(|address| seen.insert(*address));
    found.truncate(ADDRESSES_MAX);
    found
}

/// Dials all addresses at once and takes the first connection that succeeds.
async fn race(
    shared: &Shared,
    addresses: Vec<SocketAddr>,
    target: DialTarget,
    within: Duration,
) -> Connected {
    let dials = addresses.iter().map(|address| shared.network.connect(*address, target));
    let mut dials: FuturesUnordered<_> = dials.collect();
    let mut last = ConnectionEnded::Failed { reason: "it has no address".to_owned() };
    let first = timeout(within, async {
        while let Some(connected) = dials.next().await {
            match connected {
                Ok(connection) => return Ok(connection),
                Err(ended) => last = ended,
            }
        }
        Err(last)
    });
    let silent = |_| ConnectionEnded::Failed { reason: format!("no answer from {addresses:?}") };
    first.await.map_err(silent)?
}

/// Completes the hello within its deadline, or closes the connection.
async fn in_time(
    shared: &Shared,
    connection: &Arc<dyn NetworkConnection>,
    hello: impl Future<Output = Result<Arc<PeerLink>, ConnectionEnded>>,
) -> Result<Arc<PeerLink>, ConnectionEnded> {
    let late = || Mismatch::new(CloseCode::Late, "the hello took too long".to_owned());
    match timeout(shared.timings.handshake, hello).await {
        Ok(greeted) => greeted,
        Err(_) => Err(greet::give_up(connection, &late())),
    }
}

/// Connects to the node at `address`, whichever it is, to send it a request.
pub(super) async fn meet(
    shared: &Arc<Shared>,
    address: SocketAddr,
) -> Result<Arc<PeerLink>, ConnectionEnded> {
    let certificate_number = shared.certificate_number();
    let connection =
        race(shared, vec![address], DialTarget::Anyone, shared.timings.handshake).await?;
    let hello =
        greet::dialled(shared, connection.clone(), ConnectionPurpose::Meet, 0, certificate_number);
    let link = in_time(shared, &connection, hello).await?;
    shared.tasks.spawn(guard::watch(None, link.clone()));
    Ok(link)
}

/// Accepts handshakes until the network is closed.
pub(super) async fn listen(shared: Arc<Shared>) {
    while let Some(arrival) = shared.network.accept().await {
        let greeting = shared.clone();
        shared.spawn(async move { arrive(&greeting, arrival).await });
    }
}

async fn arrive(shared: &Arc<Shared>, IncomingHandshake { handshake, place }: IncomingHandshake) {
    let certificate_number = shared.certificate_number();
    let connection = match timeout(shared.timings.handshake, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(ended)) => return debug!(reason = %ended, "a handshake failed"),
        Err(_) => return debug!("a handshake took too long"),
    };
    let hello = greet::accepted(shared, connection.clone(), certificate_number);
    let link = match in_time(shared, &connection, hello).await {
        Ok(link) => link,
        Err(ended) => {
            let node = connection.holder().identity.node;
            return debug!(%node, reason = %ended, "no hello");
        }
    };
    drop(place);
    if link.purpose == ConnectionPurpose::Meet {
        shared.spawn(router::accept(link.clone()));
        shared.tasks.spawn(guard::watch(None, link));
        return;
    }
    let crowded =
        || Mismatch::new(CloseCode::NotAdmitted, "too many nodes are known here".to_owned());
    let installed =
        shared.slot(link.peer.node).ok_or_else(crowded).and_then(|slot| install(&slot, &link));
    if let Err(mismatch) = installed {
        greet::give_up(&connection, &mismatch);
    }
}
