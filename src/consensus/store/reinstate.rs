//! Restores quarantined data that turns out to be intact.
//!
//! It is safe to continue as the same member, because the data passes the same check as at every start: it is compared
//! with the last vote and the last entry that were acknowledged. There can be no newer data, because a node that starts
//! again in this directory creates a new identity file there first.

use std::path::Path;

use super::{
    OpenError, StoreOptions, Tombstone,
    check::check,
    directory::refused,
    identity::{FoundIdentity, IdentityFile},
    quarantine,
};
use apolo_base::log::{info, warn};

/// Moves the newest quarantine back into use if it is intact. Returns `false` if it is not; then nothing has changed.
pub(super) fn reinstate(
    path: &Path,
    options: &StoreOptions,
    tombstone: &Tombstone,
) -> Result<bool, OpenError> {
    if !tombstone.is_doubtful() {
        return Ok(false);
    }
    let told = |source| refused(path, "read the quarantined data", source);
    let Some(aside) = quarantine::all(path).map_err(told)?.pop() else { return Ok(false) };
    let FoundIdentity::Identity { identity, .. } = IdentityFile::read(&aside).map_err(told)? else {
        return Ok(false);
    };
    if (identity.cluster, Some(identity.node)) != (tombstone.cluster, tombstone.node) {
        return Ok(false);
    }
    match check(&aside, options, &identity, &mut Vec::new()) {
        // The checked database is closed here.
        Ok(Ok(_whole)) => {}
        Ok(Err(damage)) => {
            info!(aside = %aside.display(), %damage, "the quarantined data is really damaged");
            return Ok(false);
        }
        Err(error) => {
            warn!(aside = %aside.display(), %error, "can't check the quarantined data");
            return Ok(false);
        }
    }
    quarantine::take_back(path, &aside)
        .map_err(|source| refused(path, "take the quarantined data back into use", source))?;
    warn!(
        aside = %aside.display(),
        "an earlier start quarantined this data as damaged, but it is complete, so it is used again"
    );
    Ok(true)
}
