//! The CA's files, `ca.crt` and `ca.key`.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::Path,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::AuthorityError;
use apolo_base::data_dir::replace_file;
use apolo_base::log::debug;
use apolo_base::model::text;

/// The trusted CA certificates in PEM format. There is more than one while the CA is being replaced.
pub(super) const CERTIFICATES: &str = "ca.crt";
/// The private key that belongs to one of them.
pub(super) const KEY: &str = "ca.key";

/// Only the owner may read the key.
pub(super) const KEY_MODE: u32 = 0o600;
pub(super) const CERTIFICATES_MODE: u32 = 0o644;
const DIRECTORY_MODE: u32 = 0o700;
/// The permissions that a key must not have. Its group may read it, because that is how Kubernetes mounts a Secret.
const EXPOSED: u32 = 0o027;
/// The most that is read of a file. This is far more than a few CA certificates need, and protects from reading a huge
/// file if the path is wrong.
const FILE_MAX: u64 = 256 * 1024;

/// The certificate of a CA that is being created. It is renamed to `ca.crt` once the key is in place.
const CERTIFICATES_NEW: &str = "ca.crt.new";

/// Writes both files durably to a directory that has neither. `ca.crt` gets its name last. So if the process is killed,
/// there is either no CA yet, or one that [`finish`] completes.
pub(super) fn create(directory: &Path, certificate: &str, key: &str) -> Result<(), AuthorityError> {
    if !directory.is_dir() {
        let made = fs::DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(directory);
        made.map_err(|reason| file_error(directory, reason))?;
    }
    finish(directory)?;
    for name in [CERTIFICATES, KEY] {
        let path = directory.join(name);
        if path.symlink_metadata().is_ok() {
            return Err(AuthorityError::Exists { path });
        }
    }
    replace(directory, CERTIFICATES_NEW, certificate, CERTIFICATES_MODE)?;
    replace(directory, KEY, key, KEY_MODE)?;
    finish(directory)
}

/// Whether there is a CA. The last step of its creation may still be missing.
pub(super) fn is_authority(directory: &Path) -> bool {
    let has = |name| directory.join(name).exists();
    has(CERTIFICATES) || has(KEY) && has(CERTIFICATES_NEW)
}

/// Does the last step of an interrupted creation.
pub(super) fn finish(directory: &Path) -> Result<(), AuthorityError> {
    let certificates = directory.join(CERTIFICATES);
    if certificates.exists() || !is_authority(directory) {
        return Ok(());
    }
    fs::rename(directory.join(CERTIFICATES_NEW), &certificates)
        .and_then(|()| File::open(directory)?.sync_all())
        .map_err(|reason| file_error(&certificates, reason))
}

/// Removes the key that an interrupted creation has left without a certificate.
pub(super) fn discard(directory: &Path) -> Result<(), AuthorityError> {
    let key = directory.join(KEY);
    match fs::remove_file(&key) {
        Err(reason) if reason.kind() != io::ErrorKind::NotFound => Err(file_error(&key, reason)),
        _ => Ok(()),
    }
}

/// Reads the key in PEM format. Fails if other users could read the file.
pub(super) fn read_key(path: &Path) -> Result<String, AuthorityError> {
    let mut file = File::open(path).map_err(|reason| file_error(path, reason))?;
    let metadata = file.metadata().map_err(|reason| file_error(path, reason))?;
    let mode = metadata.mode() & 0o7777;
    if mode & EXPOSED != 0 {
        return Err(AuthorityError::Exposed { path: path.to_owned(), mode });
    }
    read(path, &mut file)
}

/// Reads the CA certificates. Fails if there are none.
pub(super) fn read_certificates(
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, AuthorityError> {
    let mut file = File::open(path).map_err(|reason| file_error(path, reason))?;
    let text = read(path, &mut file)?;
    let not_pem = || AuthorityError::NotPem { path: path.to_owned(), wanted: "certificate" };
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|error| {
        debug!(%error, path = %path.display(), "no PEM");
        not_pem()
    })?;
    if certificates.is_empty() { Err(not_pem()) } else { Ok(certificates) }
}

fn read(path: &Path, file: &mut File) -> Result<String, AuthorityError> {
    let mut bytes = Vec::new();
    let read = file.take(FILE_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|reason| file_error(path, reason))?;
    if bytes.len() as u64 > FILE_MAX {
        return Err(AuthorityError::TooLarge { path: path.to_owned(), max: FILE_MAX });
    }
    text::decode(&bytes).map_err(|reason| file_error(path, io::Error::other(reason)))
}

/// Replaces a file atomically and durably.
pub(super) fn replace(
    directory: &Path,
    name: &str,
    text: &str,
    mode: u32,
) -> Result<(), AuthorityError> {
    let path = directory.join(name);
    replace_file(&path, text.as_bytes(), mode).map_err(|reason| file_error(&path, reason))
}

/// Encodes data in PEM format (RFC 7468).
pub(super) fn pem(label: &str, der: &[u8]) -> String {
    const LINE: usize = 64;
    let digits = BASE64_STANDARD.encode(der);
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in digits.as_bytes().chunks(LINE) {
        text.extend(line.iter().map(|byte| char::from(*byte)));
        text.push('\n');
    }
    text + &format!("-----END {label}-----\n")
}

pub(super) fn file_error(path: &Path, reason: io::Error) -> AuthorityError {
    AuthorityError::File { path: path.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::CertificateAuthority;
    use apolo_base::model::UnixMillis;

    const NOW: UnixMillis = UnixMillis(1_790_000_000_000);

    /// A directory in which the creation of a CA was killed after `steps` steps.
    fn killed_after(steps: usize) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let (certificate, key) = CertificateAuthority::generate(NOW).unwrap();
        let files = [
            (CERTIFICATES_NEW, &certificate[..40], CERTIFICATES_MODE),
            (CERTIFICATES_NEW, &certificate, CERTIFICATES_MODE),
            ("ca.key.new", &key[..40], KEY_MODE),
            (KEY, &key, KEY_MODE),
        ];
        for (name, text, mode) in files.into_iter().take(steps) {
            replace(directory.path(), name, text, mode).unwrap();
        }
        directory
    }

    #[test]
    fn a_ca_whose_creation_was_killed_at_any_step_is_created_or_completed() {
        for steps in 0..4 {
            let directory = killed_after(steps);
            assert!(!is_authority(directory.path()), "after {steps}");
            CertificateAuthority::create(directory.path(), NOW).unwrap();
        }
        let directory = killed_after(4);
        assert!(is_authority(directory.path()));
        CertificateAuthority::load(directory.path(), NOW).unwrap();
        assert!(directory.path().join(CERTIFICATES).exists());
    }

    #[test]
    fn a_key_without_its_certificate_is_replaced_only_where_no_node_relies_on_it() {
        let directory = tempfile::tempdir().unwrap();
        // In version 0.1, a first start that was killed could leave this.
        replace(directory.path(), KEY, "half a k", KEY_MODE).unwrap();

        let refused = CertificateAuthority::create(directory.path(), NOW);
        let replaced = CertificateAuthority::create_anew(directory.path(), NOW);
        let again = CertificateAuthority::create_anew(directory.path(), NOW);

        assert!(matches!(refused, Err(AuthorityError::Exists { .. })), "{refused:?}");
        replaced.unwrap();
        assert!(matches!(again, Err(AuthorityError::Exists { .. })), "{again:?}");
    }
}
