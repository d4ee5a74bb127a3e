//! A client that writes values of every size as fast as it can, and reads them back after every fault.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use apolo::http::{Expected, KvAsk, KvDone, KvRequest, KvRow, KvText};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    sync::RwLock,
    time::{sleep, timeout},
};

use super::super::linear::connection::Connection;

const NAMESPACE: &str = "writes";

/// The number of keys of each client.
const KEYS: usize = 24;

/// The size of the smallest value, in bytes.
const SMALL: usize = 100;

/// The size of the largest value, close to the limit.
const LARGE: usize = 60_000;

/// The time limit of a request. It is longer than a node waits for the leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(12);

/// The pause after a failed attempt.
const BACK_OFF: Duration = Duration::from_millis(10);

/// The counts of all clients.
#[derive(Debug, Default)]
pub(super) struct WriteCounts {
    /// The number of acknowledged writes.
    pub(super) acknowledged: AtomicU64,
    /// The size of the acknowledged writes, in bytes.
    pub(super) bytes: AtomicU64,
    /// The number of values that were read back.
    pub(super) checked: AtomicU64,
    /// Descriptions of values that were wrong.
    pub(super) wrong: Mutex<Vec<String>>,
    /// Tells the clients to read everything once more, and to end.
    pub(super) stopping: AtomicBool,
    /// A restore locks this for writing, and each client locks it for reading during a request. The number counts
    /// restores.
    pub(super) restores: RwLock<u64>,
}

impl WriteCounts {
    fn complain(&self, what: String) {
        self.wrong.lock().unwrap_or_else(PoisonError::into_inner).push(what);
    }
}

/// What a client knows about one of its keys.
#[derive(Debug)]
struct Slot {
    key: String,
    /// The last version that was sent. The key may have it.
    sent: u64,
    /// The last version that was acknowledged. The key must have this or a later one.
    acknowledged: u64,
    /// The revision of the last change. The next write uses it as its condition. Without it, a write whose answer was
    /// lost could take effect after a later one.
    revision: Option<u64>,
    /// Whether the key must be read before the next write.
    doubtful: bool,
}

#[derive(Debug)]
pub(super) struct Writer {
    nodes: Vec<SocketAddr>,
    node: usize,
    connection: Option<Connection>,
    slots: Vec<Slot>,
    random: StdRng,
    restores: u64,
    counts: Arc<WriteCounts>,
}

impl Writer {
    pub(super) fn new(
        id: usize,
        seed: u64,
        nodes: Vec<SocketAddr>,
        counts: Arc<WriteCounts>,
    ) -> Self {
        let slots = (0..KEYS).map(|nth| Slot {
            key: format!("{id}/{nth}"),
            sent: 0,
            acknowledged: 0,
            revision: None,
            doubtful: false,
        });
        Self {
            node: id % nodes.len(),
            nodes,
            connection: None,
            slots: slots.collect(),
            random: StdRng::seed_from_u64(seed.wrapping_add(id as u64)),
            restores: 0,
            counts,
        }
    }

    /// Writes until it is told to stop, and then reads every key.
    pub(super) async fn run(mut self) {
        let counts = Arc::clone(&self.counts);
        let mut last_look = false;
        loop {
            let restores = counts.restores.read().await;
            let stopping = counts.stopping.load(Ordering::Relaxed);
            if *restores != self.restores || stopping && !last_look {
                self.restores = *restores;
                last_look = stopping;
                self.slots.iter_mut().for_each(|slot| slot.doubtful = true);
            }
            let doubtful = self.slots.iter().position(|slot| slot.doubtful);
            let asked = match doubtful {
                Some(nth) => self.check(nth).await,
                None if stopping => return,
                None => self.write().await,
            };
            drop(restores);
            if asked.is_err() {
                self.connection = None;
                self.node = (self.node + 1) % self.nodes.len();
                sleep(BACK_OFF).await;
            }
        }
    }

    /// Writes the next version of a random key. After an error, the outcome is unknown.
    async fn write(&mut self) -> io::Result<()> {
        let nth = self.random.random_range(0..self.slots.len());
        let length = match self.random.random_range(0..4) {
            0 | 1 => SMALL,
            2 => LARGE,
            _ => self.random.random_range(SMALL..LARGE),
        };
        let slot = &mut self.slots[nth];
        slot.sent += 1;
        // The outcome is unknown until the answer arrives.
        slot.doubtful = true;
        let version = slot.sent;
        let ask = KvAsk::Put {
            key: slot.key.clone(),
            value: KvText::Text(value(&slot.key, version, length)),
            ttl_ms: None,
            expected: slot.revision.map_or(Expected::Absent, Expected::Revision),
        };
        let (status, body) = self.ask(ask).await?;
        if status != 200 {
            sleep(BACK_OFF).await;
            return Ok(());
        }
        let done: KvDone = serde_json::from_slice(&body)?;
        let slot = &mut self.slots[nth];
        (slot.acknowledged, slot.revision, slot.doubtful) = (version, done.revision, false);
        self.counts.acknowledged.fetch_add(1, Ordering::Relaxed);
        self.counts.bytes.fetch_add(length as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Reads a key, and compares it with the acknowledged versions.
    async fn check(&mut self, nth: usize) -> io::Result<()> {
        let key = self.slots[nth].key.clone();
        let (status, body) = self.ask(KvAsk::Get { key: key.clone(), local: false }).await?;
        if status != 200 {
            sleep(BACK_OFF).await;
            return Ok(());
        }
        let row: Option<KvRow> = serde_json::from_slice(&body)?;
        let revision = row.as_ref().map(|row| row.modified);
        let text = match row.and_then(|row| row.value) {
            Some(KvText::Text(text)) => text,
            _ => String::new(),
        };
        let slot = &mut self.slots[nth];
        let version = version(&key, &text);
        match version {
            Some(found) if (slot.acknowledged..=slot.sent).contains(&found) => {
                slot.acknowledged = found;
            }
            found => {
                let Slot { acknowledged, sent, .. } = slot;
                let found = found.map(|version| version.to_string());
                let length = text.len();
                let found = found.unwrap_or_else(|| "none".to_owned());
                self.counts.complain(format!(
                    "{key}: version {found} of {length} bytes, but {acknowledged} was acknowledged and {sent} sent"
                ));
                slot.acknowledged = 0;
            }
        }
        (slot.revision, slot.doubtful) = (revision, false);
        self.counts.checked.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn ask(&mut self, ask: KvAsk) -> io::Result<(u16, Vec<u8>)> {
        let request = KvRequest { namespace: NAMESPACE.to_owned(), ask };
        let asked = async {
            let mut connection = match self.connection.take() {
                Some(open) => open,
                None => Connection::open(self.nodes[self.node]).await?,
            };
            let answer = connection.ask(&request).await?;
            self.connection = Some(connection);
            Ok(answer)
        };
        timeout(ANSWER_WITHIN, asked).await?
    }
}

/// A value that repeats its key and version, so that a mixture of two versions is noticed.
fn value(key: &str, version: u64, length: usize) -> String {
    let part = format!("{key}={version};");
    let mut text = part.repeat(length / part.len() + 1);
    text.truncate(length);
    text
}

/// The version of a value. 0 if the key is empty, and `None` for a value that was never written.
fn version(key: &str, text: &str) -> Option<u64> {
    if text.is_empty() {
        return Some(0);
    }
    let version = text.split_once('=')?.1.split_once(';')?.0.parse().ok()?;
    (text == value(key, version, text.len())).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_intact_value_has_a_version_and_a_torn_one_has_none() {
        let whole = value("3/7", 12, LARGE);

        assert_eq!((whole.len(), version("3/7", &whole)), (LARGE, Some(12)));
        assert_eq!(version("3/7", ""), Some(0));
        assert_eq!(version("3/8", &whole), None);
        let mixed = whole[..LARGE / 2].to_owned() + &value("3/7", 13, LARGE / 2);
        assert_eq!(version("3/7", &mixed), None);
    }
}
