//! The startup check: decides whether the content of a data directory may be used. It only compares, and has no side
//! effects.

use std::mem;

use super::{
    Damage, DirectoryIdentity, LogPosition,
    database::DatabaseScan,
    frame::{self, Linked},
};

/// What may be used, and what has to be deleted first.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct StartupVerdict {
    /// The log after the purged part.
    pub(super) records: Vec<Linked>,
    /// The position of the last entry, purged or not.
    pub(super) last: Option<LogPosition>,
    /// The chained checksum up to it.
    pub(super) chain: u32,
    /// Delete all records from this index on. They are incomplete and were never acknowledged, or were truncated.
    pub(super) trim_from: Option<u64>,
    /// Delete all records up to this index. Their purge was interrupted.
    pub(super) purge_to: Option<u64>,
}

/// Compares the content of the database with what was acknowledged.
///
/// `snapshot` is the last entry in the snapshot, if there is an intact one. The records are moved from `scan` to the
/// result.
pub(super) fn judge(
    identity: &DirectoryIdentity,
    scan: &mut DatabaseScan,
    snapshot: Option<LogPosition>,
) -> Result<StartupVerdict, Damage> {
    owner(identity, scan)?;
    vote(identity, scan)?;
    if let Some(purged) = scan.purged
        && snapshot.is_none_or(|stored| stored.index < purged.position.index)
    {
        return Err(Damage::SnapshotLost { purged: purged.position });
    }
    let verdict = log(identity, scan)?;
    acknowledged(identity, scan, &verdict)?;
    Ok(verdict)
}

fn owner(identity: &DirectoryIdentity, scan: &DatabaseScan) -> Result<(), Damage> {
    let Some(owner) = scan.owner else { return Err(Damage::LogMissing) };
    if owner.node != identity.node {
        return Err(Damage::Disagree("node id"));
    }
    // The database is written first, so it may be one step ahead of the identity file, but never behind it.
    if identity.cluster.is_some() && owner.cluster != identity.cluster {
        return Err(Damage::Disagree("cluster id"));
    }
    if owner.boot < identity.boot || owner.boot > identity.boot.next() {
        return Err(Damage::Disagree("boot epoch"));
    }
    Ok(())
}

fn vote(identity: &DirectoryIdentity, scan: &DatabaseScan) -> Result<(), Damage> {
    let Some(acknowledged) = &identity.vote else { return Ok(()) };
    let lost = Damage::VoteLost { acknowledged: acknowledged.term };
    let Some(stored) = &scan.vote else { return Err(lost) };
    if stored.rank() < acknowledged.rank() {
        return Err(lost);
    }
    if stored.rank() == acknowledged.rank() && stored.bytes != acknowledged.bytes {
        return Err(Damage::Disagree("vote"));
    }
    Ok(())
}

/// Checks the log entry by entry. If an acknowledged entry is wrong, the directory is damaged. If an entry that was
/// never acknowledged is wrong, the log ends before it.
fn log(identity: &DirectoryIdentity, scan: &mut DatabaseScan) -> Result<StartupVerdict, Damage> {
    let mut verdict = StartupVerdict {
        records: Vec::with_capacity(scan.records.len()),
        last: scan.purged.map(|purged| purged.position),
        chain: scan.purged.map_or(0, |purged| purged.chain),
        trim_from: None,
        purge_to: match scan.purged {
            Some(purged) if scan.half_purged => Some(purged.position.index),
            _ => None,
        },
    };
    let is_truncating = has_truncated_entries(identity, scan);
    for linked in mem::take(&mut scan.records) {
        let position = linked.record.position;
        if is_truncating && identity.ends_before(position.index) {
            verdict.trim_from = Some(position.index);
            return Ok(verdict);
        }
        if let Err(damage) = follows(&verdict, &linked) {
            if !identity.ends_before(position.index) {
                return Err(damage);
            }
            verdict.trim_from = Some(position.index);
            return Ok(verdict);
        }
        verdict.last = Some(position);
        verdict.chain = linked.chain;
        verdict.records.push(linked);
    }
    if let Some(broken) = scan.broken {
        if !identity.ends_before(broken.index) {
            return Err(Damage::EntryBroken { index: broken.index });
        }
        verdict.trim_from = Some(broken.index);
    }
    Ok(verdict)
}

/// Whether the database has missed the last truncation. Entries that replace truncated ones have another term.
fn has_truncated_entries(identity: &DirectoryIdentity, scan: &DatabaseScan) -> bool {
    let found = scan.records.last().map(|linked| linked.record.position);
    identity.truncated.zip(found).is_some_and(|(end, found)| found.term == end.term)
}

fn follows(verdict: &StartupVerdict, linked: &Linked) -> Result<(), Damage> {
    let position = linked.record.position;
    let expected = verdict.last.map_or(0, |last| last.index + 1);
    if position.index != expected {
        return Err(Damage::Hole { expected, found: position.index });
    }
    if verdict.last.is_some_and(|last| position.term < last.term) {
        return Err(Damage::TermFell { index: position.index });
    }
    if frame::link(verdict.chain, &linked.record) != linked.chain {
        return Err(Damage::Unchained { index: position.index });
    }
    Ok(())
}

/// Checks that the last acknowledged entry still exists, or was purged.
fn acknowledged(
    identity: &DirectoryIdentity,
    scan: &DatabaseScan,
    verdict: &StartupVerdict,
) -> Result<(), Damage> {
    let Some(last) = identity.last else { return Ok(()) };
    if scan.purged.is_some_and(|purged| purged.position.index >= last.index) {
        return Ok(());
    }
    let first = verdict.records.first().map_or(u64::MAX, |linked| linked.record.position.index);
    let offset = last.index.checked_sub(first).and_then(|offset| usize::try_from(offset).ok());
    match offset.and_then(|offset| verdict.records.get(offset)) {
        Some(linked) if linked.record.position == last && linked.chain == identity.chain => Ok(()),
        _ => Err(Damage::EntryLost { acknowledged: last }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{
        Record, StoredVote,
        database::{Owner, Purged},
        frame::BrokenRecord,
    };
    use apolo_base::model::{BootEpoch, ClusterId, NodeId};

    fn chained(seed: u32, positions: &[(u64, u64)]) -> Vec<Linked> {
        let mut chain = seed;
        positions
            .iter()
            .map(|&(term, index)| {
                let record = Record { position: LogPosition { term, index }, bytes: vec![1, 2, 3] };
                chain = frame::link(chain, &record);
                Linked { record, chain }
            })
            .collect()
    }

    /// A directory that has acknowledged entries 0 to 4 and a vote in term 2.
    fn healthy() -> (DirectoryIdentity, DatabaseScan) {
        let records = chained(0, &[(1, 0), (1, 1), (1, 2), (2, 3), (2, 4)]);
        let vote = StoredVote { term: 2, committed: true, bytes: vec![2] };
        let cluster = Some(ClusterId::mint());
        let mut identity = DirectoryIdentity::new(NodeId(7), cluster);
        identity.boot = BootEpoch(3);
        identity.vote = Some(vote.clone());
        identity.last = Some(LogPosition { term: 2, index: 4 });
        identity.chain = records[4].chain;
        let owner = Owner { cluster, node: NodeId(7), boot: BootEpoch(3) };
        let scan = DatabaseScan {
            owner: Some(owner),
            vote: Some(vote),
            records,
            ..DatabaseScan::default()
        };
        (identity, scan)
    }

    fn judged(
        change: impl FnOnce(&mut DirectoryIdentity, &mut DatabaseScan),
    ) -> Result<StartupVerdict, Damage> {
        let (mut identity, mut scan) = healthy();
        change(&mut identity, &mut scan);
        judge(&identity, &mut scan, None)
    }

    #[test]
    fn an_intact_acknowledged_log_passes() {
        let verdict = judged(|_, _| {}).unwrap();

        assert_eq!(verdict.last, Some(LogPosition { term: 2, index: 4 }));
        assert_eq!((verdict.trim_from, verdict.purge_to), (None, None));
    }

    #[test]
    fn a_lost_tail_is_damage() {
        let judged = judged(|_, scan| scan.records.truncate(4));

        let acknowledged = LogPosition { term: 2, index: 4 };
        assert_eq!(judged, Err(Damage::EntryLost { acknowledged }));
    }

    #[test]
    fn an_empty_database_is_damage() {
        assert_eq!(judged(|_, scan| *scan = DatabaseScan::default()), Err(Damage::LogMissing));
    }

    #[test]
    fn a_hole_is_damage() {
        let judged = judged(|_, scan| drop(scan.records.remove(2)));

        assert_eq!(judged, Err(Damage::Hole { expected: 2, found: 3 }));
    }

    #[test]
    fn an_entry_from_before_a_truncation_is_damage() {
        let judged = judged(|_, scan| {
            scan.records[3] = chained(scan.records[2].chain, &[(1, 3)]).remove(0);
        });

        assert_eq!(judged, Err(Damage::Unchained { index: 4 }));
    }

    #[test]
    fn a_falling_term_is_damage() {
        let judged = judged(|identity, scan| {
            scan.records = chained(0, &[(1, 0), (2, 1), (1, 2), (2, 3), (2, 4)]);
            identity.chain = scan.records[4].chain;
        });

        assert_eq!(judged, Err(Damage::TermFell { index: 2 }));
    }

    #[test]
    fn an_older_vote_is_damage_and_a_newer_one_is_not() {
        let older = judged(|_, scan| scan.vote.as_mut().unwrap().term = 1);
        let uncommitted = judged(|_, scan| scan.vote.as_mut().unwrap().committed = false);
        let gone = judged(|_, scan| scan.vote = None);
        let other = judged(|_, scan| scan.vote.as_mut().unwrap().bytes = vec![3]);
        let newer = judged(|_, scan| scan.vote.as_mut().unwrap().term = 3);

        assert_eq!(older, Err(Damage::VoteLost { acknowledged: 2 }));
        assert_eq!(uncommitted, Err(Damage::VoteLost { acknowledged: 2 }));
        assert_eq!(gone, Err(Damage::VoteLost { acknowledged: 2 }));
        assert_eq!(other, Err(Damage::Disagree("vote")));
        assert!(newer.is_ok());
    }

    #[test]
    fn another_nodes_or_clusters_database_is_damage() {
        let node = judged(|_, scan| scan.owner.as_mut().unwrap().node = NodeId(8));
        let cluster = judged(|_, scan| scan.owner.as_mut().unwrap().cluster = None);
        let older = judged(|_, scan| scan.owner.as_mut().unwrap().boot = BootEpoch(2));
        let begun = judged(|_, scan| scan.owner.as_mut().unwrap().boot = BootEpoch(4));

        assert_eq!(node, Err(Damage::Disagree("node id")));
        assert_eq!(cluster, Err(Damage::Disagree("cluster id")));
        assert_eq!(older, Err(Damage::Disagree("boot epoch")));
        assert!(begun.is_ok(), "a start that was cut short has counted in the database alone");
    }

    #[test]
    fn unacknowledged_entries_are_kept_if_intact_and_trimmed_if_not() {
        let extra = |scan: &mut DatabaseScan| {
            let chain = scan.records[4].chain;
            scan.records.extend(chained(chain, &[(2, 5), (2, 6)]));
        };
        let whole = judged(|_, scan| extra(scan)).unwrap();
        let torn = judged(|_, scan| {
            extra(scan);
            scan.records.pop();
            scan.broken = Some(BrokenRecord { index: 6 });
        });
        let holed = judged(|_, scan| {
            extra(scan);
            scan.records.remove(5);
        });

        assert_eq!((whole.records.len(), whole.trim_from), (7, None));
        let torn = torn.unwrap();
        assert_eq!((torn.records.len(), torn.trim_from), (6, Some(6)));
        let holed = holed.unwrap();
        assert_eq!((holed.records.len(), holed.trim_from), (5, Some(6)));
    }

    #[test]
    fn a_broken_entry_that_was_acknowledged_is_damage() {
        let judged = judged(|_, scan| {
            scan.records.truncate(3);
            scan.broken = Some(BrokenRecord { index: 3 });
        });

        assert_eq!(judged, Err(Damage::EntryBroken { index: 3 }));
    }

    #[test]
    fn a_purge_needs_its_snapshot_and_may_be_unfinished() {
        let (identity, mut scan) = healthy();
        let position = LogPosition { term: 1, index: 2 };
        scan.purged = Some(Purged { position, chain: scan.records[2].chain });
        scan.records.drain(..3);
        scan.half_purged = true;

        let without = judge(&identity, &mut scan, None);
        let older = judge(&identity, &mut scan, Some(LogPosition { term: 1, index: 1 }));
        let verdict = judge(&identity, &mut scan, Some(LogPosition { term: 2, index: 3 })).unwrap();

        assert_eq!((verdict.records.len(), verdict.purge_to), (2, Some(2)));
        assert_eq!(without, Err(Damage::SnapshotLost { purged: position }));
        assert_eq!(older, Err(Damage::SnapshotLost { purged: position }));
    }
}
