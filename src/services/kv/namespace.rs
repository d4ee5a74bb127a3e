//! The keys of one namespace.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{Condition, Kv, KvError, KvRefusal, Leaderboard, ValueKind, Watch};
use apolo_consensus::state::{
    State,
    kv::{KeyEntry, KeyPath, KvOperation, KvOutcome, Value},
};

/// Which writes a read must see.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Consistency {
    /// All writes that were answered before the read began, on any node.
    #[default]
    Linearizable,
    /// Those that this node has applied, so the data may be outdated. This needs neither a quorum nor a round trip.
    Local,
}

/// Options of [`Namespace::put_with`].
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct PutOptions {
    /// How long the value lives; `None` means forever. Time without a leader does not count, so the value may live
    /// longer, but never shorter.
    pub ttl: Option<Duration>,
    /// The condition under which the value is set.
    pub condition: Condition,
}

/// A value with its revisions.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The value.
    pub value: Bytes,
    /// The revision that created the key.
    pub created: u64,
    /// The revision of the key's last change, for [`Namespace::compare_and_set`].
    pub modified: u64,
    /// How long the value still lives, if it expires.
    pub ttl: Option<Duration>,
}

/// The keys of one namespace. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Namespace {
    pub(super) kv: Kv,
    name: Arc<str>,
    consistency: Consistency,
}

impl Namespace {
    pub(super) const fn new(kv: Kv, name: Arc<str>) -> Self {
        Self { kv, name, consistency: Consistency::Linearizable }
    }

    /// The same namespace, with reads from this node's own copy, which may be outdated.
    #[must_use]
    pub fn local(&self) -> Self {
        Self { consistency: Consistency::Local, ..self.clone() }
    }

    /// Reads a value.
    ///
    /// # Errors
    ///
    /// [`KvError`]; [`KvRefusal::WrongKind`] if the key holds something other than a value.
    pub async fn get(&self, key: &str) -> Result<Option<Found>, KvError> {
        let state = self.state().await?;
        let Some(entry) = state.kv().get(&self.path(key)) else { return Ok(None) };
        match &entry.value {
            Value::Bytes(value) => Ok(Some(found(&state, entry, value))),
            other => Err(wrong_kind(other, ValueKind::Value)),
        }
    }

    /// Sets a value, and returns the revision.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn put(&self, key: &str, value: impl Into<Bytes>) -> Result<u64, KvError> {
        self.put_with(key, value, PutOptions::default()).await
    }

    /// Sets a value with a time to live or a condition, and returns the revision.
    ///
    /// # Errors
    ///
    /// [`KvError`]; [`KvRefusal::Mismatch`] if the condition does not hold.
    pub async fn put_with(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        options: PutOptions,
    ) -> Result<u64, KvError> {
        let PutOptions { ttl, condition } = options;
        let path = self.path(key);
        let value = value.into();
        let ttl_ms = ttl.map(millis);
        let put = KvOperation::Put { path, value, ttl_ms, condition };
        Ok(self.kv.submit(put).await?.revision().unwrap_or_default())
    }

    /// Sets a value if the key is as expected: absent, at a revision, or with a certain value. Returns the new
    /// revision.
    ///
    /// # Errors
    ///
    /// [`KvError`]; [`KvRefusal::Mismatch`] if the key is not as expected.
    pub async fn compare_and_set(
        &self,
        key: &str,
        expected: Condition,
        value: impl Into<Bytes>,
    ) -> Result<u64, KvError> {
        self.put_with(key, value, PutOptions { ttl: None, condition: expected }).await
    }

    /// Deletes a key of any kind. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn delete(&self, key: &str) -> Result<bool, KvError> {
        self.delete_if(key, Condition::Always).await
    }

    /// Deletes a key under a condition. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// [`KvError`]; [`KvRefusal::Mismatch`] if the condition does not hold.
    pub async fn delete_if(&self, key: &str, condition: Condition) -> Result<bool, KvError> {
        let delete = KvOperation::Delete { path: self.path(key), condition };
        Ok(self.kv.submit(delete).await?.revision().is_some())
    }

    /// Adds to a counter, and returns the new number. A new counter starts at 0.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn increment(&self, key: &str, by: i64) -> Result<i64, KvError> {
        self.count(key, by, None).await
    }

    /// Adds to a counter that expires `window` after its first increment, for example to limit a rate.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn increment_within(
        &self,
        key: &str,
        by: i64,
        window: Duration,
    ) -> Result<i64, KvError> {
        self.count(key, by, Some(millis(window))).await
    }

    async fn count(&self, key: &str, by: i64, ttl_ms: Option<u64>) -> Result<i64, KvError> {
        self.number(KvOperation::Increment { path: self.path(key), by, ttl_ms }).await
    }

    pub(super) async fn number(&self, op: KvOperation) -> Result<i64, KvError> {
        match self.kv.submit(op).await? {
            KvOutcome::Number { value, .. } => Ok(value),
            other => unreachable!("{other:?} does not answer it"),
        }
    }

    /// Reads a counter; 0 if it does not exist.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn counter(&self, key: &str) -> Result<i64, KvError> {
        let state = self.state().await?;
        match state.kv().get(&self.path(key)).map(|entry| &entry.value) {
            None => Ok(0),
            Some(Value::Counter(value)) => Ok(*value),
            Some(other) => Err(wrong_kind(other, ValueKind::Counter)),
        }
    }

    /// Lists the values whose keys begin with `prefix`, in order, at most `most` of them, all from the same moment.
    /// Keys of other kinds are left out. If you get `most` values, there may be more: pass the last key as `after` to
    /// continue.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn scan(
        &self,
        prefix: &str,
        after: Option<&str>,
        most: usize,
    ) -> Result<Vec<(Arc<str>, Found)>, KvError> {
        let state = self.state().await?;
        let values = state.kv().scan(&self.name, prefix, after).filter_map(|(path, entry)| {
            let Value::Bytes(value) = &entry.value else { return None };
            Some((Arc::clone(&path.key), found(&state, entry, value)))
        });
        Ok(values.take(most).collect())
    }

    /// Watches keys that begin with `prefix`, from now on.
    #[must_use]
    pub fn watch(&self, prefix: &str) -> Watch {
        let next = self.kv.states.borrow().kv().revision() + 1;
        self.watch_from(prefix, next)
    }

    /// Watches keys that begin with `prefix`, from a revision on. The last 8,192 changes are available, up to 8 MiB.
    #[must_use]
    pub fn watch_from(&self, prefix: &str, revision: u64) -> Watch {
        Watch::new(self.kv.clone(), Arc::clone(&self.name), prefix.into(), revision)
    }

    /// A leaderboard.
    #[must_use]
    pub fn leaderboard(&self, name: &str) -> Leaderboard {
        Leaderboard::new(self.clone(), self.path(name))
    }

    pub(super) fn path(&self, key: &str) -> KeyPath {
        KeyPath::new(Arc::clone(&self.name), key)
    }

    pub(super) async fn state(&self) -> Result<Arc<State>, KvError> {
        self.kv.read(self.consistency).await
    }
}

fn found(state: &State, entry: &KeyEntry, value: &Bytes) -> Found {
    let left = |at: u64| Duration::from_millis(at.saturating_sub(state.kv().now_ms()));
    Found {
        value: value.clone(),
        created: entry.created,
        modified: entry.modified,
        ttl: entry.expires_at.map(left),
    }
}

pub(super) const fn wrong_kind(value: &Value, wanted: ValueKind) -> KvError {
    KvError::Refused(KvRefusal::WrongKind { is: value.kind(), wanted })
}

/// Converts a duration to milliseconds. Rounds up, so that nothing expires early.
pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
