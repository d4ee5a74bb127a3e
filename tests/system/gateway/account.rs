//! Records what comes out of a shard's feed, to compare it with what the simulator has sent.

use std::collections::{BTreeMap, BTreeSet};

use apolo::gateway::{FeedMarker, GatewayItem, LostReason, Oddity};

/// What came out of one shard's feed.
#[derive(Debug, Default)]
pub(super) struct Account {
    current: String,
    pub(super) sessions: BTreeMap<String, Yield>,
    pub(super) lost: Vec<(u64, LostReason)>,
    pub(super) resumed: usize,
    pub(super) undecodable: usize,
}

/// What came of one session.
#[derive(Debug, Default)]
pub(super) struct Yield {
    pub(super) last: u64,
    came: BTreeSet<u64>,
    /// Sequences that the feed reported as missing and that did not come later.
    pub(super) reported: BTreeSet<u64>,
}

impl Account {
    pub(super) fn note(&mut self, item: GatewayItem) {
        match item {
            GatewayItem::Marker(FeedMarker::SessionStarted(session)) => {
                self.current.clone_from(&session.id.0);
                self.sessions.insert(session.id.0, Yield::default());
            }
            GatewayItem::Dispatch(dispatch) => {
                let session = self.sessions.get_mut(&self.current).expect("a session came first");
                let sequence = dispatch.sequence.0;
                assert!(session.came.insert(sequence), "{sequence} came twice");
                session.reported.remove(&sequence);
                match dispatch.oddity {
                    Some(Oddity::Gap { after }) => {
                        session.reported.extend(after.0 + 1..sequence);
                    }
                    Some(Oddity::Undecodable) => self.undecodable += 1,
                    None => {}
                }
                session.last = session.last.max(sequence);
            }
            GatewayItem::Marker(FeedMarker::SessionLost { after, reason, .. }) => {
                let session = &self.sessions[&self.current];
                assert_eq!(after.0, session.last, "the range of the loss");
                self.lost.push((after.0, reason));
            }
            GatewayItem::Marker(FeedMarker::Connected { resumed }) => {
                self.resumed += usize::from(resumed);
            }
            GatewayItem::Marker(FeedMarker::Disconnected { .. } | FeedMarker::Rewound { .. }) => {}
        }
    }

    /// The sequences up to `last` that a session lacks and that the feed did not report as missing.
    pub(super) fn missing(&self, session: &str, last: u64) -> Vec<u64> {
        let Some(came) = self.sessions.get(session) else { return (1..=last).collect() };
        (1..=last)
            .filter(|sequence| !came.came.contains(sequence) && !came.reported.contains(sequence))
            .collect()
    }
}
