//! Renews a node's certificate in time, and follows changes of the CA's files.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use apolo_base::hooks::spawn_blocking;
use apolo_base::log::{info, warn};
use apolo_base::model::UnixMillis;

use super::{AuthorityError, CertificateAuthority, Credentials, NODE_CERTIFICATE_LIFETIME};

/// The settings for renewals on a node that has the CA's key.
#[derive(Clone, Debug)]
pub struct CertificateRenewal {
    /// Where `ca.crt` and `ca.key` are.
    pub directory: PathBuf,
    /// The lifetime of each certificate.
    pub lifetime: Duration,
    /// How often the files are read. This need not be frequent, because a pod sees a changed Secret only after about a
    /// minute.
    pub check_every: Duration,
}

impl CertificateRenewal {
    /// Settings for the files in `directory`, with the usual lifetime.
    #[must_use]
    pub const fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            lifetime: NODE_CERTIFICATE_LIFETIME,
            check_every: Duration::from_secs(10),
        }
    }
}

/// Renews the certificate when [it is due](Credentials::is_due), and at once when the CA's files change. After a
/// change, the node first trusts the new CAs, and then gets a certificate of the CA that signs. Invalid files are
/// ignored.
pub async fn renew(
    renewal: CertificateRenewal,
    credentials: Arc<Credentials>,
    stop: CancellationToken,
) {
    let mut used: Option<CertificateAuthority> = None;
    let mut complained = None;
    while stop.run_until_cancelled(sleep(renewal.check_every)).await.is_some() {
        let directory = renewal.directory.clone();
        let now = UnixMillis::now();
        let read = spawn_blocking(move || CertificateAuthority::load(&directory, now)).await;
        let Ok(read) = read else { continue };
        match read.and_then(|found| renew_if_due(&renewal, &credentials, &mut used, found, now)) {
            Ok(()) => complained = None,
            Err(error) => complain(&mut complained, &error),
        }
    }
}

fn renew_if_due(
    renewal: &CertificateRenewal,
    credentials: &Credentials,
    used: &mut Option<CertificateAuthority>,
    found: CertificateAuthority,
    now: UnixMillis,
) -> Result<(), AuthorityError> {
    let changed = used.as_ref().is_none_or(|used| !used.is_same(&found));
    if changed {
        credentials.trust(found.roots()?)?;
    }
    if changed || credentials.is_due(now) {
        let certificate = found.mint(credentials.identity(), renewal.lifetime, now)?;
        credentials.install(certificate)?;
        metrics::counter!("apolo_transport_renewals_total").increment(1);
        // The first look can't tell whether the files have changed since the start, and renews in any case.
        if used.is_some() {
            info!(identity = %credentials.identity(), authority_changed = changed, "renewed the node certificate");
        }
    }
    *used = Some(found);
    Ok(())
}

/// Logs each new error once, because the files are read often.
fn complain(complained: &mut Option<String>, error: &AuthorityError) {
    let text = error.to_string();
    if complained.as_ref() != Some(&text) {
        warn!(%error, "can't renew the node certificate; the current one stays in use");
        *complained = Some(text);
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::transport::CertificateIdentity;
    use apolo_base::model::{ClusterId, NodeId};

    const HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn a_certificate_that_was_made_while_the_clock_was_ahead_is_renewed_once_the_clock_is_right() {
        let directory = tempfile::tempdir().unwrap();
        let now = UnixMillis::now();
        let identity = CertificateIdentity::server(ClusterId(Uuid::from_u128(7)), NodeId(1));
        let authority = || CertificateAuthority::load(directory.path(), now).unwrap();
        CertificateAuthority::create(directory.path(), now).unwrap();
        let ahead = now.plus(3 * HOUR);
        let credentials = Credentials::from_authority(&authority(), &identity, ahead).unwrap();
        let renewal = CertificateRenewal::new(directory.path().to_owned());
        let mut used = Some(authority());
        let mut look_at = |now| {
            renew_if_due(&renewal, &credentials, &mut used, authority(), now).unwrap();
            credentials.validity()
        };

        let made = look_at(ahead);
        assert!(made.0 > now, "nobody knows yet that the clock is wrong");
        let renewed = look_at(now);

        assert!(renewed.0 <= now && now < renewed.1, "{renewed:?}");
        assert_eq!(look_at(now.plus(15 * HOUR)), renewed, "and then it is as young as any");
        assert_ne!(look_at(now.plus(17 * HOUR)), renewed);
    }
}
