//! Opens a data directory. The result is a store that certainly contains everything it has acknowledged, or an error
//! that says why not.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use rand::random_range;

use apolo_base::data_dir;
use apolo_base::log::{error, warn};
use apolo_base::model::{ClusterId, NodeId, UnixMillis};

use super::{
    Damage, DirectoryIdentity, DiskStore, OpenError, Promise, Recovered, Tombstone,
    check::{check, open_within},
    database::{Barrier, Database, DatabaseError, Owner},
    departure::{self, DepartureMarker},
    directory::{self, refused},
    identity::{FORMAT, FoundIdentity, IdentityFile},
    promise,
    quarantine::{self, quarantine},
    reinstate::reinstate,
    reserved_space, room,
    startup_check::StartupVerdict,
    sync,
};

/// How long the database may take to open. This is a little less than Kubernetes' startup probe allows, so that the
/// node itself can report why it doesn't start.
const OPEN_WITHIN: Duration = Duration::from_mins(9);

/// How to open a data directory.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The node id for a new directory. It must never have been used before.
    pub node: NodeId,
    /// The cluster that this node wants to join. A node that has lost its data may join only its former cluster.
    pub join: Option<ClusterId>,
    /// How long the database may take to open.
    pub open_within: Duration,
    /// What must happen before a write counts as durable. Only tests may change it.
    #[doc(hidden)]
    pub barrier: Barrier,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            node: NodeId(random_range(1..u64::MAX)),
            join: None,
            open_within: OPEN_WITHIN,
            barrier: Barrier::default(),
        }
    }
}

/// An open data directory.
#[derive(Debug)]
pub struct OpenStore<S = DiskStore> {
    /// The store for new writes.
    pub store: S,
    /// The identity of the directory. Its boot epoch is that of this start.
    pub identity: DirectoryIdentity,
    /// What the directory held.
    pub recovered: Recovered,
    /// What was repaired.
    pub repairs: Vec<Repair>,
}

/// A problem that was found and repaired at the start.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Repair {
    /// The first start had been interrupted. Nothing had been acknowledged by then.
    BegunAnew,
    /// sled had left an unfinished index, which prevents it from opening (sled#1527).
    StrayRemoved,
    /// sled's index or settings were unreadable. Both were rebuilt from its log.
    IndexRebuilt,
    /// The last entries were deleted: they were incomplete and never acknowledged, or left over from a truncation.
    Trimmed,
    /// A purge had been interrupted, and was completed.
    PurgeFinished,
    /// The snapshot was unreadable. It is not needed, because the log is complete.
    SnapshotDropped,
    /// The disk was full, so the reserved space was released.
    ReservedSpaceReleased,
    /// An earlier start had moved the content to quarantine, although nothing was missing. It was moved back.
    Reinstated,
}

/// Whether `path` is the data directory of a node. This creates nothing.
#[must_use]
pub fn is_begun(path: &Path) -> bool {
    path.join(data_dir::IDENTITY).exists()
}

/// Opens the data directory at `path`, and creates it if it doesn't exist. Blocks: usually for a few tens of
/// milliseconds, and at most for a little longer than [`StoreOptions::open_within`].
///
/// # Errors
///
/// [`OpenError`]. Each one says what to do. A damaged directory is moved to quarantine ([`OpenError::Quarantined`]).
pub fn open(path: &Path, options: &StoreOptions) -> Result<OpenStore, OpenError> {
    // 1. Lock the directory. If its node has left the cluster, empty it or refuse it.
    let lock = directory::enter(path)?;
    let left = departure::load(path)
        .map_err(|source| refused(path, "read the departure marker", source))?;
    if let Some(departure) = left.as_ref().filter(|departure| departure.returns) {
        empty(path, departure).map_err(|source| refused(path, "empty the directory", source))?;
    } else if let Some(departure) = left {
        return Err(OpenError::Left { path: path.to_owned(), departure });
    }
    // 2. Read the identity file, or create it.
    let mut repairs = Vec::new();
    let (mut file, mut identity) = identify(path, options, &mut repairs)?;
    if let (Some(found), Some(wanted)) = (identity.cluster, options.join)
        && found != wanted
    {
        return Err(OpenError::OtherCluster { path: path.to_owned(), found, wanted });
    }
    // 3. Reserve disk space. Then open the database, and check that nothing acknowledged is missing.
    let told = |source| refused(path, "reserve disk space", source);
    if reserved_space::load(path).map_err(told)? && !room::has_free(path, 2 * room::NEEDED_BYTES) {
        // Otherwise the first writes would wait for room, and no shard could start.
        reserved_space::release(path).map_err(told)?;
        repairs.push(Repair::ReservedSpaceReleased);
    }
    let checked = check(path, options, &identity, &mut repairs)?;
    let (log, scan, snapshot, verdict) = match checked {
        Ok(checked) => checked,
        Err(damage) => return Err(condemn(path, Some(owner(&identity)), damage)),
    };
    // 4. Read the promise to form a cluster, if there is no log yet.
    let logged = verdict.last.is_some() || snapshot.is_some();
    let promise = match promised(path, &identity, logged)? {
        Ok(promise) => promise,
        Err(damage) => {
            drop(log);
            return Err(condemn(path, Some(owner(&identity)), damage));
        }
    };
    // If the power fails after the promise was saved, the cluster's id may be missing.
    identity.cluster = identity.cluster.or_else(|| promise.as_ref().map(|promise| promise.cluster));
    // 5. Complete the repairs, and count this start.
    identity.ready = true;
    begin_boot(path, &log, &mut file, &mut identity, &verdict)
        .map_err(|error| refused(path, "write to the database", error.into()))?;
    repairs.extend(verdict.trim_from.map(|_| Repair::Trimmed));
    repairs.extend(verdict.purge_to.map(|_| Repair::PurgeFinished));
    if repairs.contains(&Repair::Reinstated) {
        sync::remove(&path.join(data_dir::TOMBSTONE))
            .map_err(|source| refused(path, "remove the tombstone file", source))?;
    }
    for repair in &repairs {
        warn!(path = %path.display(), ?repair, "data directory repaired");
    }
    tell_quarantines(path);
    // 6. Start the writer.
    let chains = verdict.records.iter().map(|linked| (linked.record.position, linked.chain));
    let chains = chains.collect();
    let recovered = Recovered {
        vote: scan.vote,
        committed: scan.committed.min(verdict.last),
        purged: scan.purged.map(|purged| purged.position),
        records: verdict.records.into_iter().map(|linked| linked.record).collect(),
        snapshot,
        promise,
    };
    let store = DiskStore::start(path, lock, log, file, identity.clone(), chains, scan.purged)
        .map_err(|source| refused(path, "start the writer", source))?;
    Ok(OpenStore { store, identity, recovered, repairs })
}

/// Logs how much space old quarantines take up. They are never deleted automatically, because they may be all that is
/// left of a cluster.
fn tell_quarantines(path: &Path) {
    let Ok(all) = quarantine::quarantines(path) else { return };
    if let Some((newest, older)) = all.split_last()
        && !older.is_empty()
    {
        let mib = older.iter().map(|quarantine| quarantine.bytes).sum::<u64>() >> 20;
        let newest = newest.path.display();
        let older = older.len();
        warn!(%newest, older, mib, "older quarantined data takes up space; delete it once the cluster is healthy");
    }
}

/// Reads the identity file, or creates it in a new directory.
fn identify(
    path: &Path,
    options: &StoreOptions,
    repairs: &mut Vec<Repair>,
) -> Result<(IdentityFile, DirectoryIdentity), OpenError> {
    let told = |source| refused(path, "read the identity file", source);
    match IdentityFile::read(path).map_err(told)? {
        FoundIdentity::Newer(found) => {
            Err(OpenError::NewerFormat { path: path.to_owned(), found, known: FORMAT })
        }
        FoundIdentity::Unreadable => {
            let witness = witness(path, options)?;
            Err(condemn(path, witness, Damage::IdentityUnreadable))
        }
        FoundIdentity::Identity { identity, sequence } if identity.ready => {
            IdentityFile::resume(path, sequence).map(|file| (file, identity)).map_err(told)
        }
        FoundIdentity::Identity { identity, .. } => {
            repairs.push(Repair::BegunAnew);
            begin(path, options.node, identity.cluster.or(options.join))
        }
        FoundIdentity::Nothing => {
            let left = quarantine::tombstone(path)
                .map_err(|source| refused(path, "read the tombstone file", source))?;
            if let Some(tombstone) = left {
                quarantine::finish(path, &tombstone)
                    .map_err(|source| refused(path, "quarantine the damaged data", source))?;
                if options.join.is_none() && reinstate(path, options, &tombstone)? {
                    repairs.push(Repair::Reinstated);
                    return identify(path, options, repairs);
                }
                if tombstone.cluster.is_none() || tombstone.cluster != options.join {
                    let tombstone = Box::new(tombstone);
                    return Err(OpenError::Lost { path: path.to_owned(), tombstone });
                }
            } else if [data_dir::SLED, data_dir::SNAPSHOT, data_dir::PROMISE]
                .iter()
                .any(|name| path.join(name).exists())
            {
                let witness = witness(path, options)?;
                return Err(condemn(path, witness, Damage::IdentityMissing));
            }
            begin(path, options.node, options.join)
        }
    }
}

/// Prepares a new directory. The identity file is created first. So if there is a log without one, data was lost.
fn begin(
    path: &Path,
    node: NodeId,
    cluster: Option<ClusterId>,
) -> Result<(IdentityFile, DirectoryIdentity), OpenError> {
    let told = |source| refused(path, "initialize the data directory", source);
    sync::remove_all(&path.join(data_dir::SLED)).map_err(told)?;
    sync::remove(&path.join(data_dir::SNAPSHOT)).map_err(told)?;
    let identity = DirectoryIdentity::new(node, cluster);
    let file = IdentityFile::create(path, &identity).map_err(told)?;
    sync::parent(path).map_err(told)?;
    Ok((file, identity))
}

/// The promise to form a cluster, if there is no log yet. Once there is a log, the cluster has been formed.
fn promised(
    path: &Path,
    identity: &DirectoryIdentity,
    logged: bool,
) -> Result<Result<Option<Promise>, Damage>, OpenError> {
    let told = |source| refused(path, "read the agreement to form a cluster", source);
    match promise::load(path).map_err(told)? {
        _ if logged => Ok(Ok(None)),
        promise::FoundPromise::Nothing => Ok(Ok(None)),
        promise::FoundPromise::Newer(found) => {
            let path = path.to_owned();
            let found = u16::from(found);
            Err(OpenError::NewerFormat { path, found, known: FORMAT })
        }
        promise::FoundPromise::Unreadable => Ok(Err(Damage::PromiseUnreadable)),
        promise::FoundPromise::Promise(promise) => match identity.cluster {
            Some(cluster) if cluster != promise.cluster => {
                Ok(Err(Damage::Disagree("cluster to form")))
            }
            _ => Ok(Ok(Some(promise))),
        },
    }
}

/// Deletes what the startup check has rejected, increments the boot epoch, and makes both durable.
fn begin_boot(
    path: &Path,
    log: &Database,
    file: &mut IdentityFile,
    identity: &mut DirectoryIdentity,
    verdict: &StartupVerdict,
) -> Result<(), DatabaseError> {
    if let Some(index) = verdict.trim_from {
        while log.delete_from(index)? {
            log.barrier()?;
        }
    }
    if let Some(index) = verdict.purge_to {
        while log.delete_to(index)? {
            log.barrier()?;
        }
    }
    identity.boot = identity.boot.next();
    identity.last = verdict.last;
    identity.chain = verdict.chain;
    identity.truncated = None;
    log.note("owner", &owner(identity))?;
    log.barrier()?;
    let sled = path.join(data_dir::SLED);
    File::open(sled.join("conf"))
        .and_then(|conf| conf.sync_all())
        .and_then(|()| sync::directory(&sled.join("blobs")))
        .and_then(|()| sync::directory(&sled))
        .and_then(|()| sync::directory(path))
        .and_then(|()| file.write(identity))
        .map_err(DatabaseError::Io)
}

pub(super) const fn owner(identity: &DirectoryIdentity) -> Owner {
    Owner { cluster: identity.cluster, node: identity.node, boot: identity.boot }
}

/// The owner according to the database, for a directory without a readable identity file. This is used only for the
/// tombstone.
fn witness(path: &Path, options: &StoreOptions) -> Result<Option<Owner>, OpenError> {
    if !path.join(data_dir::SLED).join("db").exists() {
        return Ok(None);
    }
    let opened = open_within(path, options)?;
    Ok(opened.ok().and_then(|(_, scan)| scan.owner))
}

/// The cluster according to the promise, for a tombstone if no other source knows it.
fn promised_cluster(path: &Path) -> Option<ClusterId> {
    promise::load(path).ok()?.promise().map(|promise| promise.cluster)
}

/// Moves the content of a directory to quarantine, because another node has found it outdated. No process may have the
/// directory open. The next [`open`] may join the same cluster as a new node.
///
/// # Errors
///
/// [`OpenError`], if the directory is in use or can't be moved.
pub fn set_aside(
    path: &Path,
    cluster: ClusterId,
    node: NodeId,
    reason: String,
) -> Result<PathBuf, OpenError> {
    let _lock = directory::enter(path)?;
    let cluster = Some(cluster);
    let node = Some(node);
    let tombstone = Tombstone { cluster, node, at: UnixMillis::now(), damage: reason };
    quarantine(path, &tombstone).map_err(|source| refused(path, "quarantine the data", source))
}

/// Empties the directory of a node that has left its cluster and may join it again as a new node. Nothing is lost,
/// because the other nodes have the data. The tombstone prevents the directory from ever forming a new cluster.
fn empty(path: &Path, departure: &DepartureMarker) -> io::Result<()> {
    let tombstone = Tombstone {
        cluster: departure.cluster,
        node: departure.node,
        at: UnixMillis::now(),
        damage: "its node left the cluster".to_owned(),
    };
    quarantine::clear(path, &tombstone)?;
    // The marker is deleted last, so that an interrupted attempt is repeated.
    departure::take_back(path)
}

/// Moves the content of a damaged directory to quarantine.
fn condemn(path: &Path, owner: Option<Owner>, damage: Damage) -> OpenError {
    let tombstone = Box::new(Tombstone {
        cluster: owner.and_then(|owner| owner.cluster).or_else(|| promised_cluster(path)),
        node: owner.map(|owner| owner.node),
        at: UnixMillis::now(),
        damage: damage.to_string(),
    });
    error!(path = %path.display(), %damage, "data directory is damaged");
    match quarantine(path, &tombstone) {
        Ok(moved) => OpenError::Quarantined { path: path.to_owned(), moved, damage, tombstone },
        Err(source) => refused(path, "quarantine the damaged data", source),
    }
}
