//! Watches one connection: closes it when the peer's certificate becomes invalid, replaces it when it is old, and
//! closes it after it has been replaced.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use apolo_base::log::info;
use apolo_base::model::UnixMillis;

use super::{
    CloseCode, dial,
    hello::ConnectionPurpose,
    limits::{BACKOFF_MAX, MEET_QUIET, VALIDITY_CHECK},
    link::PeerLink,
    peer::PeerSlot,
};

/// Runs until the connection has ended.
pub(super) async fn watch(slot: Option<Arc<PeerSlot>>, link: Arc<PeerLink>) {
    let mut credentials = link.shared.credentials.as_ref().map(|credentials| credentials.watch());
    let mut quiet = Quiet::new(&link);
    let mut refresh_at = None;
    link.shared.counters.connect();
    // Check the trusted CAs in the first round too, because they may have changed between the handshake and this point.
    let mut changed = true;
    loop {
        // 1. Close the connection if it is no longer valid or needed, or replace it if it is old.
        link.shared.clocks.keep(link.peer.node);
        if let Some(reason) = invalid(&link, changed) {
            info!(node = %link.peer.node, reason, "connection closed");
            link.connection.close(CloseCode::Certificate, &reason);
        } else if link.retired.is_cancelled() || link.purpose == ConnectionPurpose::Meet {
            if quiet.is_over(&link) {
                link.connection.close(CloseCode::Superseded, "no longer needed");
            }
        } else if let Some(slot) = &slot
            && wants_refresh(&link)
        {
            let now = Instant::now();
            let spread = || now + slot.jitter(link.shared.timings.refresh_spread, 0.0);
            if *refresh_at.get_or_insert_with(spread) <= now {
                // When to try again if this attempt fails.
                refresh_at = Some(now + BACKOFF_MAX);
                let shared = link.shared.clone();
                let slot = slot.clone();
                link.shared.spawn(async move { dial::refresh(&shared, &slot).await });
            }
        }
        // 2. Wait until it ends, the credentials change, or the next check is due.
        changed = tokio::select! {
            biased;
            ended = link.connection.ended() => {
                link.shared.counters.disconnect();
                if let Some(slot) = &slot {
                    slot.ended(&link, &ended);
                }
                return;
            }
            () = change(&mut credentials) => true,
            () = sleep(VALIDITY_CHECK) => false,
        };
    }
}

async fn change(credentials: &mut Option<watch::Receiver<u64>>) {
    let changed = match credentials {
        Some(credentials) => credentials.changed().await.is_ok(),
        None => false,
    };
    if !changed {
        std::future::pending::<()>().await;
    }
}

/// Why the peer's certificate is no longer valid. TLS checks it only once, during the handshake.
fn invalid(link: &PeerLink, changed: bool) -> Option<String> {
    let holder = link.connection.holder();
    let now = UnixMillis::now();
    if holder.validity.is_some_and(|validity| now >= validity.not_after) {
        return Some("the certificate has ended".to_owned());
    }
    if !changed {
        return None;
    }
    let credentials = link.shared.credentials.as_ref()?;
    let refusal = credentials.current().check_chain(&holder.chain, now).err()?;
    Some(refusal.to_string())
}

/// Whether a new connection should replace this one. The dialling side replaces an old connection. Either side replaces
/// one that was made with a certificate that it has renewed since, because the peer closes it when the old certificate
/// expires.
fn wants_refresh(link: &PeerLink) -> bool {
    let aged = link.dialled && link.since.elapsed() >= link.shared.timings.age_max;
    aged || link.certificate_number < link.shared.certificate_number()
}

/// How long a connection that is no longer needed has had no open streams.
struct Quiet {
    needed: Duration,
    since: Option<Instant>,
    retired: Option<Instant>,
}

impl Quiet {
    fn new(link: &PeerLink) -> Self {
        let needed = match link.purpose {
            ConnectionPurpose::Peer => link.shared.timings.retire_quiet,
            ConnectionPurpose::Meet => MEET_QUIET,
        };
        Self { needed, since: None, retired: None }
    }

    fn is_over(&mut self, link: &PeerLink) -> bool {
        let now = Instant::now();
        let retired = *self.retired.get_or_insert(now);
        if link.active() > 0 {
            self.since = None;
        } else {
            self.since.get_or_insert(now);
        }
        let quiet = self.since.is_some_and(|since| now - since >= self.needed);
        quiet || now - retired >= link.shared.timings.retire_max
    }
}
