//! The promise file: this node's promise to form a certain cluster together with certain nodes.
//!
//! A cluster is formed only after every member has promised to follow the same founder and to use the same cluster id.
//! So a promise is durable before any other node hears of it, and a directory never makes a second one.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, ErrorKind},
    path::Path,
};

use serde::{Deserialize, Serialize};

use apolo_base::codec::CodecError;
use apolo_base::data_dir;
use apolo_base::model::{ClusterId, NodeId};

use super::{sealed, sync};

/// The file's format.
const VERSION: u8 = 1;

/// The promise to belong to this cluster and to no other. Every member makes it before the cluster is formed.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Promise {
    /// The id of the cluster, chosen by the founder.
    pub cluster: ClusterId,
    /// The only node that may form the cluster.
    pub founder: NodeId,
    /// The first members with their names, including the founder.
    pub members: BTreeMap<NodeId, String>,
}

/// The content of a promise file.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum FoundPromise {
    Nothing,
    Promise(Promise),
    Unreadable,
    Newer(u8),
}

impl FoundPromise {
    /// The promise, if the file contains a readable one.
    pub(super) fn promise(self) -> Option<Promise> {
        match self {
            Self::Promise(promise) => Some(promise),
            Self::Nothing | Self::Unreadable | Self::Newer(_) => None,
        }
    }
}

/// Writes the promise, and returns once it is durable.
pub(super) fn save(directory: &Path, promise: &Promise) -> io::Result<()> {
    sync::replace(&directory.join(data_dir::PROMISE), &[&encode(promise)])
}

/// Reads the promise.
pub(super) fn load(directory: &Path) -> io::Result<FoundPromise> {
    match fs::read(directory.join(data_dir::PROMISE)) {
        Ok(bytes) => Ok(decode(&bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(FoundPromise::Nothing),
        Err(error) => Err(error),
    }
}

pub(super) fn encode(promise: &Promise) -> Vec<u8> {
    sealed::encode(VERSION, promise)
}

pub(super) fn decode(bytes: &[u8]) -> FoundPromise {
    match sealed::decode(VERSION, bytes) {
        Some(Ok(promise)) => FoundPromise::Promise(promise),
        Some(Err(CodecError::Newer(version))) => FoundPromise::Newer(version),
        Some(Err(_)) | None => FoundPromise::Unreadable,
    }
}
