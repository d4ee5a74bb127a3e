//! Applies batches of operations.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    BATCH_OPS_MAX, Condition, EXPIRED_MAX, KeyChange, KeyEntry, KeyPath, KvBatch, KvEvent,
    KvOperation, KvOutcome, KvRefusal, KvState, MEMBERS_MAX, Scores, TOTAL_BYTES_MAX, TTL_MS_MAX,
    Value, ValueKind,
};

type Done = Result<KvOutcome, KvRefusal>;

impl KvState {
    /// Applies a batch, and returns the outcome of each operation, in order. A batch that was already applied returns
    /// its earlier outcomes.
    pub fn apply(&mut self, batch: KvBatch) -> Vec<KvOutcome> {
        let KvBatch { sent, now_ms, ops } = batch;
        let overtaken = || KvOutcome::Refused(KvRefusal::Overtaken);
        if let Some(answered) =
            sent.and_then(|sent| self.senders.answered(sent, ops.len(), overtaken))
        {
            return answered;
        }
        self.pass(now_ms);
        let outcomes: Vec<_> = if ops.len() > BATCH_OPS_MAX {
            let refused = KvOutcome::Refused(KvRefusal::OpsMany(ops.len()));
            vec![refused; ops.len()]
        } else {
            ops.into_iter().map(|op| self.act(op).unwrap_or_else(KvOutcome::Refused)).collect()
        };
        if let Some(sent) = sent {
            self.senders.note(sent, &outcomes);
        }
        outcomes
    }

    /// Advances the logical time, and removes what has expired.
    pub(in crate::state) fn pass(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.restoring.expire(self.now_ms);
        self.expire();
    }

    fn expire(&mut self) {
        for _ in 0..EXPIRED_MAX {
            let due = self.table.next_due().filter(|(at, _)| *at <= self.now_ms);
            let Some((_, path)) = due.cloned() else { return };
            self.remove(&path, KeyChange::Expired);
        }
    }

    /// Applies one operation at the current logical time. Only its own key can expire.
    pub(in crate::state) fn act(&mut self, op: KvOperation) -> Done {
        op.check()?;
        if self.table.get(op.path()).is_some_and(|entry| entry.is_over(self.now_ms)) {
            self.remove(op.path(), KeyChange::Expired);
        }
        match op {
            KvOperation::Put { path, value, ttl_ms, condition } => {
                self.put(path, value, ttl_ms, &condition)
            }
            KvOperation::Delete { path, condition } => {
                self.check(&path, &condition)?;
                Ok(self.remove(&path, KeyChange::Deleted))
            }
            KvOperation::Increment { path, by, ttl_ms } => self.increment(path, by, ttl_ms),
            KvOperation::AddScore { path, member, by } => self.score(path, member, |score| {
                let value = score.unwrap_or(0);
                value.checked_add(by).ok_or(KvRefusal::Overflow { value, by })
            }),
            KvOperation::SetScore { path, member, score } => {
                self.score(path, member, |_| Ok(score))
            }
            KvOperation::RemoveMember { path, member } => self.remove_member(path, member),
            KvOperation::Acquire { path, holder, ttl_ms } => self.acquire(path, holder, ttl_ms),
            KvOperation::Renew { path, token, ttl_ms } => {
                let entry = self.lock_with_token(&path, token)?.clone();
                let expires_at = self.end(Some(ttl_ms))?;
                self.table.place(path, KeyEntry { expires_at, ..entry });
                Ok(KvOutcome::Locked { token })
            }
            KvOperation::Release { path, token } => {
                self.lock_with_token(&path, token)?;
                Ok(self.remove(&path, KeyChange::Released))
            }
        }
    }

    fn put(
        &mut self,
        path: KeyPath,
        value: Bytes,
        ttl_ms: Option<u64>,
        condition: &Condition,
    ) -> Done {
        let expires_at = self.end(ttl_ms)?;
        self.check(&path, condition)?;
        self.of_kind(&path, ValueKind::Value)?;
        let change = KeyChange::Put(value.clone());
        let revision = self.write(path, Value::Bytes(value), expires_at, change)?;
        Ok(KvOutcome::Changed { revision })
    }

    fn increment(&mut self, path: KeyPath, by: i64, ttl_ms: Option<u64>) -> Done {
        let ends = self.end(ttl_ms)?;
        let (value, expires_at) = match self.of_kind(&path, ValueKind::Counter)? {
            Some(KeyEntry { value: Value::Counter(value), expires_at, .. }) => {
                (*value, *expires_at)
            }
            _ => (0, ends),
        };
        let sum = value.checked_add(by).ok_or(KvRefusal::Overflow { value, by })?;
        let change = KeyChange::Count(sum);
        let revision = self.write(path, Value::Counter(sum), expires_at, change)?;
        Ok(KvOutcome::Number { revision, value: sum })
    }

    fn score(
        &mut self,
        path: KeyPath,
        member: Arc<str>,
        score: impl FnOnce(Option<i64>) -> Result<i64, KvRefusal>,
    ) -> Done {
        let mut board = self.board(&path)?;
        let before = board.score(&member);
        if before.is_none() && board.len() >= MEMBERS_MAX {
            return Err(KvRefusal::MembersMany(MEMBERS_MAX));
        }
        let value = score(before)?;
        board.set(Arc::clone(&member), value);
        let change = KeyChange::Score(member, Some(value));
        let revision = self.write(path, Value::Board(board), None, change)?;
        Ok(KvOutcome::Number { revision, value })
    }

    fn remove_member(&mut self, path: KeyPath, member: Arc<str>) -> Done {
        let mut board = self.board(&path)?;
        if !board.remove(&member) {
            return Ok(KvOutcome::Unchanged);
        }
        let change = KeyChange::Score(member, None);
        if board.is_empty() {
            return Ok(self.remove(&path, change));
        }
        let revision = self.write(path, Value::Board(board), None, change)?;
        Ok(KvOutcome::Changed { revision })
    }

    fn board(&self, path: &KeyPath) -> Result<Scores, KvRefusal> {
        Ok(match self.of_kind(path, ValueKind::Leaderboard)?.map(|entry| &entry.value) {
            Some(Value::Board(board)) => board.clone(),
            _ => Scores::default(),
        })
    }

    fn acquire(&mut self, path: KeyPath, holder: Arc<str>, ttl_ms: u64) -> Done {
        let expires_at = self.end(Some(ttl_ms))?;
        let Some(entry) = self.of_kind(&path, ValueKind::Lock)?.cloned() else {
            let value = Value::Lock { holder: Arc::clone(&holder) };
            let token = self.write(path, value, expires_at, KeyChange::Acquired(holder))?;
            return Ok(KvOutcome::Locked { token });
        };
        if let Value::Lock { holder: other } = &entry.value
            && *other != holder
        {
            let until = entry.expires_at.unwrap_or(self.now_ms);
            let for_ms = until.saturating_sub(self.now_ms);
            return Err(KvRefusal::Taken { holder: Arc::clone(other), for_ms });
        }
        let token = entry.created;
        self.table.place(path, KeyEntry { expires_at, ..entry });
        Ok(KvOutcome::Locked { token })
    }

    /// The lock, if it is held with this token.
    fn lock_with_token(&self, path: &KeyPath, token: u64) -> Result<&KeyEntry, KvRefusal> {
        let entry = self.of_kind(path, ValueKind::Lock)?;
        entry.filter(|entry| entry.created == token).ok_or(KvRefusal::NotHeld { token })
    }

    fn of_kind(&self, path: &KeyPath, wanted: ValueKind) -> Result<Option<&KeyEntry>, KvRefusal> {
        match self.table.get(path) {
            Some(entry) if entry.value.kind() != wanted => {
                Err(KvRefusal::WrongKind { is: entry.value.kind(), wanted })
            }
            found => Ok(found),
        }
    }

    fn check(&self, path: &KeyPath, condition: &Condition) -> Result<(), KvRefusal> {
        let found = self.table.get(path);
        let holds = match condition {
            Condition::Always => true,
            Condition::Absent => found.is_none(),
            Condition::Revision(revision) => found.is_some_and(|entry| entry.modified == *revision),
            Condition::Value(expected) => {
                let found = self.of_kind(path, ValueKind::Value)?;
                found.is_some_and(|entry| entry.value == Value::Bytes(expected.clone()))
            }
        };
        let current = found.map(|entry| entry.modified);
        if holds { Ok(()) } else { Err(KvRefusal::Mismatch { current }) }
    }

    fn end(&self, ttl_ms: Option<u64>) -> Result<Option<u64>, KvRefusal> {
        match ttl_ms {
            Some(ttl) if ttl == 0 || ttl > TTL_MS_MAX => Err(KvRefusal::Ttl(ttl)),
            ttl => Ok(ttl.map(|ttl| self.now_ms.saturating_add(ttl))),
        }
    }

    /// Writes a key if there is enough space. Returns the revision of the change.
    fn write(
        &mut self,
        path: KeyPath,
        value: Value,
        expires_at: Option<u64>,
        change: KeyChange,
    ) -> Result<u64, KvRefusal> {
        let before = self.table.get(&path);
        let revision = self.revision + 1;
        let created = before.map_or(revision, |entry| entry.created);
        let entry = KeyEntry { value, created, modified: revision, expires_at };
        let more =
            entry.bytes(&path).saturating_sub(before.map_or(0, |before| before.bytes(&path)));
        // A write that adds nothing is always allowed. An earlier version may have allowed more data.
        if more > 0 && self.bytes() + more > TOTAL_BYTES_MAX {
            return Err(KvRefusal::Full { used: self.bytes(), limit: TOTAL_BYTES_MAX, more });
        }
        self.table.place(path.clone(), entry);
        Ok(self.remember(path, change))
    }

    /// Removes a key if it exists.
    fn remove(&mut self, path: &KeyPath, change: KeyChange) -> KvOutcome {
        if !self.table.take(path) {
            return KvOutcome::Unchanged;
        }
        KvOutcome::Changed { revision: self.remember(path.clone(), change) }
    }

    fn remember(&mut self, path: KeyPath, change: KeyChange) -> u64 {
        self.revision += 1;
        self.history.add(self.revision, KvEvent { path, change });
        self.revision
    }
}
