//! The full name of a key: its namespace and the key itself.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    KvRefusal,
    limits::{KEY_BYTES_MAX, NAMESPACE_BYTES_MAX},
};

/// A key in its namespace. Cheap to clone. Paths are ordered by their bytes, namespace by namespace.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct KeyPath {
    /// 1 to [`NAMESPACE_BYTES_MAX`] bytes.
    pub namespace: Arc<str>,
    /// 1 to [`KEY_BYTES_MAX`] bytes.
    pub key: Arc<str>,
}

impl KeyPath {
    /// The path of a key in a namespace.
    #[must_use]
    pub fn new(namespace: impl Into<Arc<str>>, key: impl Into<Arc<str>>) -> Self {
        Self { namespace: namespace.into(), key: key.into() }
    }

    /// The length of both parts together, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.namespace.len() + self.key.len()
    }

    /// Checks the length of both parts.
    ///
    /// # Errors
    ///
    /// [`KvRefusal::Length`].
    pub fn check(&self) -> Result<(), KvRefusal> {
        length("namespace", self.namespace.len(), 1, NAMESPACE_BYTES_MAX)?;
        length("key", self.key.len(), 1, KEY_BYTES_MAX)
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.key)
    }
}

pub(super) fn length(what: &str, bytes: usize, least: usize, most: usize) -> Result<(), KvRefusal> {
    if (least..=most).contains(&bytes) {
        Ok(())
    } else {
        Err(KvRefusal::Length { what: what.to_owned(), bytes, least, most })
    }
}
