//! Opens the database of a data directory, repairs it where that is safe, and checks that nothing acknowledged is
//! missing.

use std::{fs, io, panic::catch_unwind, path::Path, sync::mpsc, thread, time::Duration};

use apolo_base::data_dir;
use apolo_base::log::warn;
use apolo_base::model::panic_text;

use super::{
    Damage, DirectoryIdentity, OpenError, Repair, StoreOptions, StoredSnapshot,
    database::{Barrier, Database, DatabaseError, DatabaseScan},
    directory::refused,
    identity::FORMAT,
    open::owner,
    reserved_space, snapshot,
    startup_check::{self, StartupVerdict},
    sync,
};

/// How often to try sled's lock. If the database was just closed in the same process, sled may still hold it for a
/// moment.
const BUSY_TRIES_MAX: u32 = 200;

const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// How often to log that the database is still opening.
const TELL_EVERY: Duration = Duration::from_secs(20);

/// The opened database and its content, if they may be used.
pub(super) type Checked = (Database, DatabaseScan, Option<StoredSnapshot>, StartupVerdict);

/// Opens the database, and compares it with the identity file and the snapshot.
pub(super) fn check(
    path: &Path,
    options: &StoreOptions,
    identity: &DirectoryIdentity,
    repairs: &mut Vec<Repair>,
) -> Result<Result<Checked, Damage>, OpenError> {
    let told = |source| refused(path, "read the snapshot", source);
    let snapshot = match snapshot::load(path).map_err(told)? {
        snapshot::FoundSnapshot::Nothing => None,
        snapshot::FoundSnapshot::Snapshot(snapshot) => Some(snapshot),
        snapshot::FoundSnapshot::Newer(found) => {
            return Err(OpenError::NewerFormat { path: path.to_owned(), found, known: FORMAT });
        }
        snapshot::FoundSnapshot::Unreadable => {
            repairs.push(Repair::SnapshotDropped);
            None
        }
    };
    let (log, mut scan) = match database(path, options, identity, repairs)? {
        Ok(opened) => opened,
        Err(damage) => return Ok(Err(damage)),
    };
    if !identity.ready {
        scan.owner = Some(owner(identity));
    }
    let stored = snapshot.as_ref().and_then(|snapshot| snapshot.last);
    Ok(startup_check::judge(identity, &mut scan, stored)
        .map(|verdict| (log, scan, snapshot, verdict)))
}

/// Opens sled, and repairs it where that is safe.
fn database(
    path: &Path,
    options: &StoreOptions,
    identity: &DirectoryIdentity,
    repairs: &mut Vec<Repair>,
) -> Result<Result<(Database, DatabaseScan), Damage>, OpenError> {
    let sled = path.join(data_dir::SLED);
    if identity.ready && !sled.join("db").exists() {
        return Ok(Err(Damage::LogMissing));
    }
    let told = |source| refused(path, "clean up the database", source);
    if discard(&sled, |name| name.starts_with("snap.") && name.ends_with(".generating"))
        .map_err(told)?
    {
        repairs.push(Repair::StrayRemoved);
    }
    let mut rebuilt = false;
    let mut released = false;
    loop {
        match open_within(path, options)? {
            Ok(opened) => return Ok(Ok(opened)),
            Err(DatabaseError::Full)
                if !released && reserved_space::release(path).map_err(told)? =>
            {
                released = true;
                repairs.push(Repair::ReservedSpaceReleased);
            }
            Err(DatabaseError::Full) => {
                return Err(OpenError::DiskFull { path: path.to_owned() });
            }
            Err(DatabaseError::Damaged(damage)) if rebuilt => return Ok(Err(damage)),
            Err(DatabaseError::Damaged(damage)) => {
                warn!(path = %path.display(), %damage, "the database can't be opened; rebuilding its index");
                rebuilt = true;
                discard(&sled, |name| name.starts_with("snap.") || name == "conf").map_err(told)?;
                repairs.push(Repair::IndexRebuilt);
            }
            Err(error) => return Err(refused(path, "open the database", error.into())),
        }
    }
}

/// Deletes those of sled's files that it can create again. Returns `true` if there were any.
fn discard(sled: &Path, is_doomed: impl Fn(&str) -> bool) -> io::Result<bool> {
    let entries = match fs::read_dir(sled) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    let mut found = false;
    for entry in entries {
        let entry = entry?;
        if is_doomed(&entry.file_name().to_string_lossy()) {
            sync::remove(&entry.path())?;
            found = true;
        }
    }
    Ok(found)
}

/// Opens sled on a separate thread, because it may panic or hang on damaged files.
pub(super) fn open_within(
    path: &Path,
    options: &StoreOptions,
) -> Result<Result<(Database, DatabaseScan), DatabaseError>, OpenError> {
    let sled = path.join(data_dir::SLED);
    let StoreOptions { open_within: within, barrier, .. } = *options;
    let (answer, answered) = mpsc::sync_channel(1);
    thread::Builder::new()
        .name("store-open".to_owned())
        .spawn(move || {
            let opened = catch_unwind(|| open_when_free(&sled, barrier)).unwrap_or_else(|panic| {
                let said = format!("it panicked: {}", panic_text(panic.as_ref()));
                Err(DatabaseError::Damaged(Damage::Database(said)))
            });
            // The caller may have given up waiting. The database is then closed here.
            let _unheard = answer.send(opened);
        })
        .map_err(|source| refused(path, "start a thread", source))?;
    let mut waited = Duration::ZERO;
    loop {
        let span = TELL_EVERY.min(within - waited);
        waited += span;
        match answered.recv_timeout(span) {
            Ok(opened) => return Ok(opened),
            Err(_) if waited < within => {
                warn!(path = %path.display(), ?waited, "the database is still opening; the disk is slow");
            }
            Err(_) => return Err(OpenError::Stalled { path: path.to_owned(), waited: within }),
        }
    }
}

fn open_when_free(
    sled: &Path,
    barrier: Barrier,
) -> Result<(Database, DatabaseScan), DatabaseError> {
    for _ in 0..BUSY_TRIES_MAX {
        match Database::open(sled, barrier) {
            Err(DatabaseError::Busy) => thread::sleep(BUSY_PAUSE),
            opened => return opened,
        }
    }
    Err(DatabaseError::Busy)
}
