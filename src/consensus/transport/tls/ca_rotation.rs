//! Replaces the CA in three steps, so that every node trusts both CAs before any node certificate changes.
//!
//! The files in the CA's directory show which step comes next, so an interrupted rotation can be continued at any time:
//!
//! ```text
//!  ca.crt        ca.key   ca.next.key
//!  old           old      -            no rotation is in progress
//!  old, new      old      new          both are trusted, the old one signs
//!  old, new      new      -            both are trusted, the new one signs
//!  new           new      -            done
//! ```

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use rcgen::{KeyPair, PublicKeyData as _};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use apolo_base::model::UnixMillis;

use super::{
    AuthorityError, CertificateAuthority, NODE_CERTIFICATE_LIFETIME,
    files::{self, file_error, pem, replace},
};

/// The private key of the next CA. It exists only on the operator's machine.
const NEXT_KEY: &str = "ca.next.key";

/// How long all nodes take at most to see a changed file. A mounted Secret takes up to two minutes, and a node without
/// the CA's key asks every 30 s.
const SETTLE: Duration = Duration::from_mins(5);

/// The stage of a rotation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CaRotationStage {
    /// One CA is trusted, and signs.
    Single,
    /// Both are trusted, and the old one signs.
    Both,
    /// Both are trusted, and the new one signs.
    Switched,
}

/// The state of the CA rotation in a directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CaRotation {
    /// The stage.
    pub stage: CaRotationStage,
    /// When this stage began.
    pub since: UnixMillis,
}

impl CaRotation {
    /// Reads the state from the files in `directory`.
    ///
    /// # Errors
    ///
    /// As [`CertificateAuthority::load`]. Files that are not valid are never changed.
    pub fn look(directory: &Path, now: UnixMillis) -> Result<Self, AuthorityError> {
        let authority = CertificateAuthority::load(directory, now)?;
        let stage = match authority.certificates() {
            [_] => CaRotationStage::Single,
            trusted => match next_key(directory)? {
                Some(next) if names(trusted, &next) && !is(authority.certificate(), &next) => {
                    CaRotationStage::Both
                }
                _ => CaRotationStage::Switched,
            },
        };
        let changed = match stage {
            CaRotationStage::Single | CaRotationStage::Both => files::CERTIFICATES,
            CaRotationStage::Switched => files::KEY,
        };
        Ok(Self { stage, since: modified(&directory.join(changed))? })
    }

    /// How long to wait before the next step.
    #[must_use]
    pub fn wait(&self, now: UnixMillis) -> Duration {
        let span = match self.stage {
            CaRotationStage::Single => Duration::ZERO,
            CaRotationStage::Both => SETTLE,
            // By then, every certificate of the old CA has been replaced or has expired.
            CaRotationStage::Switched => NODE_CERTIFICATE_LIFETIME + SETTLE,
        };
        span.saturating_sub(now.since(self.since))
    }

    /// Does the next step and returns the new state. The caller must [wait](Self::wait) first.
    ///
    /// # Errors
    ///
    /// [`AuthorityError`]. After an interruption, the step is repeated or has been completed.
    pub fn step(&self, directory: &Path, now: UnixMillis) -> Result<Self, AuthorityError> {
        match self.stage {
            CaRotationStage::Single => introduce(directory, now)?,
            CaRotationStage::Both => switch(directory)?,
            CaRotationStage::Switched => finish(directory, now)?,
        }
        Self::look(directory, now)
    }
}

/// The key is written first: a trusted certificate whose key is lost would be useless.
fn introduce(directory: &Path, now: UnixMillis) -> Result<(), AuthorityError> {
    let certificates = directory.join(files::CERTIFICATES);
    let (certificate, key) = CertificateAuthority::generate(now)?;
    let old =
        fs::read_to_string(&certificates).map_err(|reason| file_error(&certificates, reason))?;
    let separator = if old.ends_with('\n') { "" } else { "\n" };
    replace(directory, NEXT_KEY, &key, files::KEY_MODE)?;
    let both = format!("{old}{separator}{certificate}");
    replace(directory, files::CERTIFICATES, &both, files::CERTIFICATES_MODE)
}

/// The file is written again rather than renamed, so that its modification time is the time of the switch.
fn switch(directory: &Path) -> Result<(), AuthorityError> {
    let next = directory.join(NEXT_KEY);
    replace(directory, files::KEY, &files::read_key(&next)?, files::KEY_MODE)?;
    fs::remove_file(&next).map_err(|reason| file_error(&next, reason))
}

fn finish(directory: &Path, now: UnixMillis) -> Result<(), AuthorityError> {
    let authority = CertificateAuthority::load(directory, now)?;
    let text = pem("CERTIFICATE", authority.certificate());
    replace(directory, files::CERTIFICATES, &text, files::CERTIFICATES_MODE)?;
    let next = directory.join(NEXT_KEY);
    match fs::remove_file(&next) {
        Err(reason) if reason.kind() != io::ErrorKind::NotFound => Err(file_error(&next, reason)),
        _ => Ok(()),
    }
}

/// The public key of the next CA.
fn next_key(directory: &Path) -> Result<Option<Vec<u8>>, AuthorityError> {
    let path = directory.join(NEXT_KEY);
    if !path.exists() {
        return Ok(None);
    }
    let key = KeyPair::from_pem(&files::read_key(&path)?);
    let key = key.map_err(|_| AuthorityError::NotPem { path, wanted: "private key" })?;
    Ok(Some(key.subject_public_key_info()))
}

fn names(trusted: &[CertificateDer<'_>], key: &[u8]) -> bool {
    trusted.iter().any(|certificate| is(certificate, key))
}

fn is(certificate: &CertificateDer<'_>, key: &[u8]) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, found)| found.public_key().raw == key)
}

fn modified(path: &Path) -> Result<UnixMillis, AuthorityError> {
    let metadata = fs::metadata(path).map_err(|reason| file_error(path, reason))?;
    let seconds = metadata.mtime();
    let nanos = metadata.mtime_nsec();
    let millis = seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000);
    Ok(UnixMillis(u64::try_from(millis).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority() -> (tempfile::TempDir, std::path::PathBuf, UnixMillis) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca");
        let now = UnixMillis::now();
        CertificateAuthority::create(&path, now).unwrap();
        (directory, path, now)
    }

    fn stage(path: &Path, now: UnixMillis) -> CaRotationStage {
        CaRotation::look(path, now).unwrap().stage
    }

    #[test]
    fn each_step_waits_for_what_nodes_need() {
        let (_directory, path, now) = authority();
        let single = CaRotation::look(&path, now).unwrap();
        assert_eq!((single.stage, single.wait(now)), (CaRotationStage::Single, Duration::ZERO));

        let both = single.step(&path, now).unwrap();
        assert_eq!(both.stage, CaRotationStage::Both);
        assert!(!both.wait(both.since).is_zero() && both.wait(both.since.plus(SETTLE)).is_zero());
        let switched = both.step(&path, now).unwrap();
        assert_eq!(switched.stage, CaRotationStage::Switched);
        assert!(!switched.wait(switched.since.plus(NODE_CERTIFICATE_LIFETIME)).is_zero());
        assert!(switched.wait(switched.since.plus(NODE_CERTIFICATE_LIFETIME + SETTLE)).is_zero());
        assert_eq!(switched.step(&path, now).unwrap().stage, CaRotationStage::Single);
    }

    #[test]
    fn a_rotation_trusts_both_cas_before_the_new_one_signs() {
        let (_directory, path, now) = authority();
        let load = || CertificateAuthority::load(&path, now).unwrap();
        let old = load().certificate().clone();

        let both = CaRotation::look(&path, now).unwrap().step(&path, now).unwrap();
        let trusted = load().certificates().to_vec();
        assert_eq!((trusted.len(), load().certificate()), (2, &old));
        let switched = both.step(&path, now).unwrap();
        assert_eq!(load().certificates(), trusted);
        assert_ne!(load().certificate(), &old);
        switched.step(&path, now).unwrap();
        assert_eq!(load().certificates(), [trusted[1].clone()]);
    }

    #[test]
    fn a_step_that_was_interrupted_is_done_again_or_whole() {
        let (_directory, path, now) = authority();
        let (_, stray) = CertificateAuthority::generate(now).unwrap();
        replace(&path, NEXT_KEY, &stray, files::KEY_MODE).unwrap();
        assert_eq!(stage(&path, now), CaRotationStage::Single, "a key that nobody trusts yet");

        CaRotation::look(&path, now).unwrap().step(&path, now).unwrap();
        assert_eq!(stage(&path, now), CaRotationStage::Both);
        fs::copy(path.join(NEXT_KEY), path.join(files::KEY)).unwrap();
        assert_eq!(
            stage(&path, now),
            CaRotationStage::Switched,
            "the key is there, and its copy too"
        );

        CaRotation::look(&path, now).unwrap().step(&path, now).unwrap();
        assert_eq!(stage(&path, now), CaRotationStage::Single);
        assert!(!path.join(NEXT_KEY).exists());
    }

    #[test]
    fn files_that_do_not_fit_are_not_rolled() {
        let (_one, path, now) = authority();
        let (_two, other, _) = authority();
        fs::copy(other.join(files::KEY), path.join(files::KEY)).unwrap();

        assert!(matches!(CaRotation::look(&path, now), Err(AuthorityError::Mismatch { .. })));
    }
}
