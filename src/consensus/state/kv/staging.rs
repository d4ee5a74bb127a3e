//! Restores a backup. Its chunks are collected beside the current data, and replace that data in one step.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    BackupItem, ENTRY_BYTES, KeyEntry, KeyPath, KvRefusal, KvState, LEAP, MEMBERS_MAX,
    NAME_BYTES_MAX, RESTORE_MS_MAX, Restore, RestoreId, RestorePlan, RestoreRefusal, RestoreStep,
    Restored, Scores, TOTAL_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX, Value,
    item::{chained, decode_chunk},
    path::length,
    table::KeyTable,
};

/// The highest revision that a backup may have. It leaves room for more revisions than a cluster can ever use.
const REVISION_MAX: u64 = u64::MAX / 4;

type Done = Result<Option<Restored>, RestoreRefusal>;

/// The restore in progress, and the result of the last one.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct RestoreState {
    staged: Option<StagedItems>,
    /// If the last step is applied again, it gets the same answer.
    last: Option<Restored>,
}

/// The collected data of a restore in progress.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
struct StagedItems {
    plan: RestorePlan,
    /// The logical time at which the data is discarded, in milliseconds.
    until_ms: u64,
    /// The revision that all restored keys get. No client has seen it before, so a write that expects an earlier
    /// revision fails after the restore.
    revision: u64,
    next: u32,
    digest: [u8; 32],
    table: KeyTable,
}

impl RestoreState {
    /// When the collected data is discarded, as logical time in milliseconds.
    pub(super) fn until_ms(&self) -> Option<u64> {
        self.staged.as_ref().map(|staged| staged.until_ms)
    }

    /// The size of the collected data, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.staged.as_ref().map_or(0, |staged| staged.table.bytes())
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.staged.take_if(|staged| staged.until_ms <= now_ms);
    }

    pub(super) fn abandon(&mut self) {
        self.staged = None;
    }

    fn under_way(&mut self, id: RestoreId) -> Result<&mut StagedItems, RestoreRefusal> {
        let staged = self.staged.as_mut().filter(|staged| staged.plan.id == id);
        staged.ok_or(RestoreRefusal::NotUnderWay)
    }
}

impl KvState {
    /// Applies a step of a restore. The last step returns the result of the whole restore.
    ///
    /// # Errors
    ///
    /// [`RestoreRefusal`]. The current data has not changed.
    pub fn restore(&mut self, Restore { now_ms, step }: Restore) -> Done {
        self.pass(now_ms);
        match step {
            RestoreStep::Begin(plan) => self.begin(plan),
            RestoreStep::Chunk { id, number, chunk } => {
                let put = self.restoring.under_way(id)?.put(number, &chunk);
                if put.as_ref().is_err_and(RestoreRefusal::is_final) {
                    self.restoring.abandon();
                }
                put.map(|()| None)
            }
            RestoreStep::Finish(id) => self.finish(id).map(Some),
            RestoreStep::Abandon(id) => {
                self.restoring.staged.take_if(|staged| staged.plan.id == id);
                Ok(None)
            }
        }
    }

    fn begin(&mut self, plan: RestorePlan) -> Done {
        if self.restoring.staged.as_ref().is_some_and(|staged| staged.plan == plan) {
            return Ok(None);
        }
        if self.restoring.last.is_some_and(|last| last.id == plan.id) {
            return Err(RestoreRefusal::NotUnderWay);
        }
        if !(1..=RESTORE_MS_MAX).contains(&plan.within_ms) {
            return Err(RestoreRefusal::Within(plan.within_ms));
        }
        if plan.revision > REVISION_MAX {
            return Err(RestoreRefusal::Malformed(format!("revision {}", plan.revision)));
        }
        if plan.keys.saturating_mul(ENTRY_BYTES) > TOTAL_BYTES_MAX {
            return Err(RestoreRefusal::Full { limit: TOTAL_BYTES_MAX });
        }
        may_go(self.keys(self.locks().count()), &plan)?;
        self.restoring.staged = Some(StagedItems {
            until_ms: self.now_ms.saturating_add(plan.within_ms),
            revision: self.revision.max(plan.revision) + LEAP,
            next: 0,
            digest: plan.seed,
            table: KeyTable::default(),
            plan,
        });
        Ok(None)
    }

    fn finish(&mut self, id: RestoreId) -> Result<Restored, RestoreRefusal> {
        if let Some(last) = self.restoring.last.filter(|last| last.id == id) {
            return Ok(last);
        }
        let staged = self.restoring.under_way(id)?.clone();
        self.restoring.abandon();
        staged.check()?;
        let locks: Vec<_> = self.locks().map(|(path, lock)| (path.clone(), lock.clone())).collect();
        let replaced = self.keys(locks.len());
        may_go(replaced, &staged.plan)?;
        assert!(self.revision < staged.revision, "a recovery throws away what was put aside");
        let StagedItems { plan, revision, mut table, .. } = staged;
        let mut kept = 0;
        for (path, lock) in locks {
            // The lock stays with its holder. If the backup has a key with the same name, the lock ends.
            if table.get(&path).is_none() {
                table.place(path, lock);
                kept += 1;
            }
        }
        if table.bytes() > TOTAL_BYTES_MAX {
            return Err(RestoreRefusal::Full { limit: TOTAL_BYTES_MAX });
        }
        self.table = table;
        self.revision = revision;
        // The restored data is not part of the history, so every watch has to start again.
        self.history.forget(revision);
        let done = Restored { id, revision, keys: plan.keys, replaced, locks: kept };
        self.restoring.last = Some(done);
        Ok(done)
    }

    /// How many keys a restore would delete: all except for the `locks`.
    fn keys(&self, locks: usize) -> u64 {
        (self.table.entries().size() - locks) as u64
    }

    fn locks(&self) -> impl Iterator<Item = (&KeyPath, &KeyEntry)> {
        self.table.entries().iter().filter(|(_, entry)| matches!(entry.value, Value::Lock { .. }))
    }
}

/// Checks whether the plan allows that this many keys are deleted.
fn may_go(keys: u64, plan: &RestorePlan) -> Result<(), RestoreRefusal> {
    if keys > 0 && !plan.replace { Err(RestoreRefusal::NotEmpty { keys }) } else { Ok(()) }
}

impl StagedItems {
    /// Adds a chunk to the collected data. A chunk that was already added is ignored.
    fn put(&mut self, number: u32, chunk: &[u8]) -> Result<(), RestoreRefusal> {
        if number < self.next {
            return Ok(());
        }
        if number > self.next {
            return Err(RestoreRefusal::Missing { expected: self.next });
        }
        let malformed =
            |error: &dyn std::error::Error| RestoreRefusal::Malformed(error.to_string());
        for item in decode_chunk(chunk).map_err(|error| malformed(&error))? {
            item.path().check().map_err(|error| malformed(&error))?;
            self.add(item)?;
        }
        if self.table.bytes() > TOTAL_BYTES_MAX {
            return Err(RestoreRefusal::Full { limit: TOTAL_BYTES_MAX });
        }
        self.digest = chained(&self.digest, chunk);
        self.next += 1;
        Ok(())
    }

    fn add(&mut self, item: BackupItem) -> Result<(), RestoreRefusal> {
        let (path, value, ttl_ms) = match item {
            BackupItem::Value { path, value, ttl_ms } => {
                check(length("value", value.len(), 0, VALUE_BYTES_MAX))?;
                (path, Value::Bytes(value), ttl_ms)
            }
            BackupItem::Counter { path, value, ttl_ms } => (path, Value::Counter(value), ttl_ms),
            BackupItem::Members { path, members } => {
                let board = self.board(&path, &members)?;
                self.place(path, Value::Board(board), None);
                return Ok(());
            }
        };
        if self.table.get(&path).is_some() {
            return Err(twice(&path));
        }
        if ttl_ms.is_some_and(|ttl| ttl == 0 || ttl > TTL_MS_MAX) {
            return Err(RestoreRefusal::Malformed(format!("a time to live of {ttl_ms:?} ms")));
        }
        // The TTL is counted from the latest time at which the restore can finish, so that it is never shortened.
        let expires_at = ttl_ms.map(|ttl| self.until_ms.saturating_add(ttl));
        self.place(path, value, expires_at);
        Ok(())
    }

    /// The collected leaderboard, with these members added.
    fn board(
        &mut self,
        path: &KeyPath,
        members: &[(Arc<str>, i64)],
    ) -> Result<Scores, RestoreRefusal> {
        let mut board = match self.table.get(path).map(|entry| &entry.value) {
            None => Scores::default(),
            Some(Value::Board(board)) => board.clone(),
            Some(_) => return Err(twice(path)),
        };
        if members.is_empty() || board.len() + members.len() > MEMBERS_MAX {
            let many = board.len() + members.len();
            return Err(RestoreRefusal::Malformed(format!("a leaderboard of {many} members")));
        }
        for (member, score) in members {
            check(length("member", member.len(), 1, NAME_BYTES_MAX))?;
            if board.score(member).is_some() {
                return Err(twice(path));
            }
            board.set(member.clone(), *score);
        }
        Ok(board)
    }

    fn place(&mut self, path: KeyPath, value: Value, expires_at: Option<u64>) {
        let created = self.revision;
        let modified = self.revision;
        self.table.place(path, KeyEntry { value, created, modified, expires_at });
    }

    /// Checks that all data has arrived, and that it is what the plan says.
    fn check(&self) -> Result<(), RestoreRefusal> {
        let Self { plan, next, digest, table, .. } = self;
        if *next < plan.chunks {
            return Err(RestoreRefusal::Missing { expected: *next });
        }
        let same = *next == plan.chunks
            && *digest == plan.digest
            && table.entries().size() as u64 == plan.keys;
        if same { Ok(()) } else { Err(RestoreRefusal::Differs) }
    }
}

fn check(length: Result<(), KvRefusal>) -> Result<(), RestoreRefusal> {
    length.map_err(|refusal| RestoreRefusal::Malformed(refusal.to_string()))
}

fn twice(path: &KeyPath) -> RestoreRefusal {
    RestoreRefusal::Malformed(format!("{path} is there twice"))
}
