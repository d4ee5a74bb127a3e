//! Reads a certificate's identity and validity.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use apolo_base::model::UnixMillis;

use super::{CertificateIdentity, NODE_CERTIFICATE_LIFETIME, PeerRefusal};

/// The contents of a certificate. They prove nothing until its chain has been verified.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::transport) struct Inspected {
    pub(crate) identity: CertificateIdentity,
    pub(crate) validity: Validity,
}

/// The time during which a certificate is valid.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::transport) struct Validity {
    pub(crate) not_before: UnixMillis,
    pub(crate) not_after: UnixMillis,
}

impl Validity {
    /// Whether a peer's certificate is valid at `now`. A certificate that becomes valid within the next day is accepted
    /// too, because it only shows that one of the clocks is wrong. It is then accepted for at most twice the usual
    /// lifetime.
    pub(in crate::transport) fn check(self, now: UnixMillis) -> Result<(), PeerRefusal> {
        if now >= self.not_after {
            return Err(PeerRefusal::Expired);
        }
        if self.not_before > now.plus(NODE_CERTIFICATE_LIFETIME) {
            Err(PeerRefusal::NotYetValid)
        } else {
            Ok(())
        }
    }
}

/// Reads a certificate. It must contain exactly one URI, which is an apolo identity, and the DNS name of that identity,
/// and no other names.
///
/// If more names were allowed, two checks could read two different identities from one certificate (as in Consul's
/// CVE-2022-40716).
pub(in crate::transport) fn inspect(
    certificate: &CertificateDer<'_>,
) -> Result<Inspected, PeerRefusal> {
    let (rest, certificate) =
        X509Certificate::from_der(certificate).map_err(|_| PeerRefusal::Malformed)?;
    if !rest.is_empty() {
        return Err(PeerRefusal::Malformed);
    }
    let names = certificate.subject_alternative_name().map_err(|_| PeerRefusal::Malformed)?;
    let names = names.map_or(&[][..], |names| &names.value.general_names);
    let mut uris = names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    let identity: CertificateIdentity = uris.next().ok_or(PeerRefusal::UriMissing)?.parse()?;
    if uris.next().is_some() {
        return Err(PeerRefusal::UriMany);
    }
    let expected = identity.dns_name();
    let mut others = names.iter().filter(|name| !matches!(name, GeneralName::URI(_)));
    let dns = matches!(others.next(), Some(GeneralName::DNSName(name)) if *name == expected);
    if !dns || others.next().is_some() {
        return Err(PeerRefusal::ForeignName);
    }
    let validity = certificate.validity();
    let validity = Validity {
        not_before: millis(validity.not_before.timestamp()),
        not_after: millis(validity.not_after.timestamp()),
    };
    Ok(Inspected { identity, validity })
}

/// Converts a time in a certificate. Times before 1970 become 0.
pub(super) fn millis(seconds: i64) -> UnixMillis {
    UnixMillis(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000))
}
