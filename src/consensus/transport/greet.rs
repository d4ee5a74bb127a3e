//! Exchanges the hellos on a new connection, on the dialling and on the accepting side.

use std::sync::Arc;

use tokio::time::{Instant, timeout};

use apolo_base::model::{Ahead, CLOCK_OFF_MIN, UnixMillis, Unpoisoned as _};

use super::{
    CloseCode, ConnectionEnded, Peer, StreamError,
    frame::{FrameReader, FrameWriter},
    hello::{ConnectionPurpose, Mismatch, NodeHello},
    limits::{HANDSHAKE, HELLO_MAX, REASON},
    link::{ConnectionRank, PeerLink, SettledHello},
    network::{NetworkConnection, Pipe},
    protocol::HELLO,
    shared::Shared,
};

/// The hello is sent before everything else.
const PRIORITY: i32 = 20;

/// Closes a connection whose hello was not accepted.
pub(super) fn give_up(
    connection: &Arc<dyn NetworkConnection>,
    mismatch: &Mismatch,
) -> ConnectionEnded {
    connection.close(mismatch.code, &mismatch.reason);
    ConnectionEnded::Handshake { reason: mismatch.reason.clone() }
}

/// Sends this node's hello on a connection that it has dialled, and checks the reply. The caller sets the deadline.
pub(super) async fn dialled(
    shared: &Arc<Shared>,
    connection: Arc<dyn NetworkConnection>,
    purpose: ConnectionPurpose,
    serial: u64,
    certificate_number: u64,
) -> Result<Arc<PeerLink>, ConnectionEnded> {
    let (send, receive) = connection.open().await?;
    let mut writer = FrameWriter::new(send, Some(HELLO), HELLO_MAX, PRIORITY);
    let mut reader = FrameReader::new(receive, HELLO_MAX);
    let own = shared.hello(purpose, serial);
    let exchanged = async {
        writer.send(&own.encode(), HANDSHAKE).await?;
        writer.finish();
        reader.next(HANDSHAKE).await?.ok_or(StreamError::Truncated)
    };
    let reply = match exchanged.await {
        Ok(reply) => reply,
        // The peer gives its reason when it closes the connection, and that may arrive after the end of the stream.
        Err(error) => {
            let ended = timeout(REASON, connection.ended()).await;
            return Err(ended.unwrap_or_else(|_| broken(&error)));
        }
    };
    let settled = NodeHello::decode(&reply).and_then(|hello| {
        check_dates(shared, &connection, &hello)?;
        check_hello(shared, &connection, &hello, purpose, serial, true)
    });
    match settled {
        Ok(settled) => Ok(PeerLink::new(
            shared.clone(),
            connection,
            SettledHello { certificate_number, ..settled },
        )),
        Err(mismatch) => Err(give_up(&connection, &mismatch)),
    }
}

/// Reads the hello on a connection that the peer has dialled, and replies. The caller sets the deadline.
pub(super) async fn accepted(
    shared: &Arc<Shared>,
    connection: Arc<dyn NetworkConnection>,
    certificate_number: u64,
) -> Result<Arc<PeerLink>, ConnectionEnded> {
    let pipe = connection.accept().await?;
    match heard(shared, &connection, pipe).await {
        Ok(Ok(settled)) => Ok(PeerLink::new(
            shared.clone(),
            connection,
            SettledHello { certificate_number, ..settled },
        )),
        Ok(Err(mismatch)) => Err(give_up(&connection, &mismatch)),
        Err(error) => Err(connection.has_ended().unwrap_or_else(|| broken(&error))),
    }
}

async fn heard(
    shared: &Arc<Shared>,
    connection: &Arc<dyn NetworkConnection>,
    (send, receive): Pipe,
) -> Result<Result<SettledHello, Mismatch>, StreamError> {
    let mut reader = FrameReader::new(receive, HELLO_MAX);
    let mut writer = FrameWriter::new(send, None, HELLO_MAX, PRIORITY);
    let not_apolo = |text: &str| Ok(Err(Mismatch::new(CloseCode::NotApolo, text.to_owned())));
    // 1. Read the hello.
    if reader.byte(HANDSHAKE).await? != Some(HELLO) {
        return not_apolo("the first stream is not a hello");
    }
    let frame = match reader.next(HANDSHAKE).await {
        Ok(Some(frame)) => frame,
        Ok(None) | Err(StreamError::TooLarge { .. }) => return not_apolo("the hello is malformed"),
        Err(error) => return Err(error),
    };
    let hello = match NodeHello::decode(&frame) {
        Ok(hello) => hello,
        Err(mismatch) => return Ok(Err(mismatch)),
    };
    let purpose = hello.purpose;
    let serial = hello.serial;
    // 2. Check the certificates by both clocks.
    if let Err(mismatch) = check_dates(shared, connection, &hello) {
        // The reply tells the peer this node's clock. The peer must read it before the connection is closed.
        writer.send(&shared.hello(purpose, serial).encode(), HANDSHAKE).await?;
        writer.finish();
        let _ = timeout(REASON, connection.ended()).await;
        return Ok(Err(mismatch));
    }
    // 3. Check everything else in the hello.
    let settled = check_hello(shared, connection, &hello, purpose, serial, false);
    let mut settled = match settled {
        Ok(settled) => settled,
        Err(mismatch) => return Ok(Err(mismatch)),
    };
    if settled.purpose == ConnectionPurpose::Meet {
        let Ok(place) = shared.meetings.clone().try_acquire_owned() else {
            let text = "too many nodes are joining at once; try again".to_owned();
            return Ok(Err(Mismatch::new(CloseCode::NotAdmitted, text)));
        };
        settled.meeting = Some(place);
    }
    // 4. Reply with this node's hello.
    let reply = shared.hello(settled.purpose, settled.rank.serial);
    writer.send(&reply.encode(), HANDSHAKE).await?;
    writer.finish();
    Ok(Ok(settled))
}

/// Records the peer's clock. Refuses the peer if either certificate is not valid by the other node's clock. Both sides
/// make the same checks and come to the same result.
fn check_dates(
    shared: &Shared,
    connection: &Arc<dyn NetworkConnection>,
    hello: &NodeHello,
) -> Result<(), Mismatch> {
    let holder = connection.holder();
    let now = UnixMillis::now();
    // A node that searches for others may also connect to itself.
    let is_other = holder.identity.node != shared.identity.node;
    if is_other && let Some(theirs) = hello.clock {
        shared.clocks.note(holder.identity, connection.remote(), theirs, now);
    }
    let of_peer = holder.validity.map_or(Ok(()), |validity| validity.check(now));
    let of_peer = of_peer.inspect_err(|refusal| shared.counters.refuse(*refusal));
    let own = shared.credentials.as_ref().map(|credentials| credentials.current().validity);
    let own = own.zip(hello.clock).map_or(Ok(()), |(validity, theirs)| validity.check(theirs));
    of_peer.and(own).map_err(|refusal| {
        let apart = hello.clock.map(|theirs| Ahead::between(theirs, now));
        let apart =
            apart.filter(|ahead| ahead.0.unsigned_abs() >= CLOCK_OFF_MIN.as_millis() as u64);
        let reason = apart.map_or_else(
            || refusal.to_string(),
            |ahead| {
                let peer = holder.identity.node;
                let own = shared.identity.node;
                format!("the clock of node {peer} is {ahead}, compared with that of node {own}")
            },
        );
        Mismatch::new(CloseCode::Certificate, reason)
    })
}

/// Checks the peer's hello, and derives the connection's rank and the description of the peer.
fn check_hello(
    shared: &Shared,
    connection: &Arc<dyn NetworkConnection>,
    hello: &NodeHello,
    purpose: ConnectionPurpose,
    serial: u64,
    dialled: bool,
) -> Result<SettledHello, Mismatch> {
    let holder = connection.holder();
    if holder.identity.node == shared.identity.node && hello.process != shared.process {
        *shared.twin.lock().unpoisoned() = Some((Instant::now(), connection.remote()));
    }
    let version = hello.check(&shared.identity, &holder.identity)?;
    hello.check_profile(shared.profile)?;
    hello.check_format(shared.local.formats())?;
    let own = shared.identity.node;
    let node = holder.identity.node;
    if purpose == ConnectionPurpose::Peer
        && let Some(slot) = shared.known(node)
    {
        slot.check_boot(hello.boot)?;
    }
    shared
        .local
        .admit(node, hello.process, hello.standing)
        .map_err(|reason| Mismatch::new(CloseCode::OldCopy, reason))?;
    let boots = [shared.boot.0, hello.boot.0];
    let rank = ConnectionRank {
        boots: if own < node { boots } else { [boots[1], boots[0]] },
        serial,
        by_lower: dialled == (own < node),
    };
    let peer = Peer {
        node,
        boot: hello.boot,
        role: holder.identity.role,
        address: connection.remote(),
        version,
        standing: hello.standing,
        reads: hello.reads,
        allows: hello.allows,
        build: hello.build.as_str().into(),
    };
    Ok(SettledHello { peer, purpose, rank, dialled, certificate_number: 0, meeting: None })
}

fn broken(error: &StreamError) -> ConnectionEnded {
    match error {
        StreamError::Ended(ended) => ended.clone(),
        other => ConnectionEnded::Handshake { reason: format!("no hello: {other}") },
    }
}
