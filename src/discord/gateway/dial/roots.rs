//! The root certificates that this machine adds to Mozilla's, which are built in.

use std::{path::Path, sync::LazyLock};

use reqwest::{Certificate, ClientBuilder};
use rustls::{RootCertStore, pki_types::CertificateDer};
use rustls_native_certs::{load_certs_from_paths, load_native_certs};

use apolo_base::log::warn;

/// With `SSL_CERT_FILE`, the library reads nothing else. OpenSSL still reads this folder, and users expect that.
const SYSTEM_FOLDER: &str = "/etc/ssl/certs";

/// The roots of the system, `SSL_CERT_FILE` and `SSL_CERT_DIR`. There may be none.
#[derive(Debug)]
pub struct MachineRoots {
    pub usable: Vec<Certificate>,
    /// The first error in reading them.
    pub problem: Option<String>,
}

/// Reads the roots at the first call.
pub fn machine_roots() -> &'static MachineRoots {
    static ROOTS: LazyLock<MachineRoots> = LazyLock::new(|| {
        let mut found = load_native_certs();
        found.certs.extend(load_certs_from_paths(None, Some(Path::new(SYSTEM_FOLDER))).certs);
        let roots = MachineRoots::new(found.certs, found.errors.first().map(ToString::to_string));
        if let Some(error) = &roots.problem {
            warn!(%error, "some root certificates can't be read: check SSL_CERT_FILE and SSL_CERT_DIR");
        }
        roots
    });
    &ROOTS
}

impl MachineRoots {
    /// Leaves out malformed certificates. Systems have such ones, and a single one would fail the whole client.
    pub(super) fn new(mut found: Vec<CertificateDer<'static>>, problem: Option<String>) -> Self {
        found.sort_unstable_by(|one, other| one[..].cmp(&other[..]));
        found.dedup();
        found.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());
        let usable = found.iter().filter_map(|root| Certificate::from_der(root).ok()).collect();
        Self { usable, problem }
    }

    pub(super) fn add_to(&self, client: ClientBuilder) -> ClientBuilder {
        self.usable.iter().cloned().fold(client, ClientBuilder::add_root_certificate)
    }
}
