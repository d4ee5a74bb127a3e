//! The events that a new shard must not deliver, because an old shard has.

use serde::{Deserialize, Serialize};

use apolo_base::model::Sequence;

/// How far after the checkpoint an event can be added. That is many more than Discord can repeat.
const SPAN_MAX: u64 = 1 << 17;

/// A set of sequences of one session: all before `first_kept`, and some later ones.
///
/// The old shards stop one after the other, so a new shard has delivered and undelivered events side by side. At one bit
/// each, a second of the largest bots takes some 10 KB.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SkippedEvents {
    first_kept: Sequence,
    /// A bit for each sequence from `first_kept` on, the lowest first. The last byte is not 0.
    bits: Vec<u8>,
}

impl SkippedEvents {
    /// All events up to `last`, except for those in `kept`, which is in ascending order.
    #[must_use]
    pub fn new(last: Sequence, kept: &[Sequence]) -> Self {
        let first_kept = kept.first().map_or_else(|| last.next(), |first| last.next().min(*first));
        let mut bits = Vec::new();
        for sequence in (first_kept.0..=last.0).map(Sequence) {
            if kept.binary_search(&sequence).is_err() {
                let nth = (sequence.0 - first_kept.0) as usize;
                bits.resize(nth / 8 + 1, 0);
                bits[nth / 8] |= 1 << (nth % 8);
            }
        }
        Self { first_kept, bits }
    }

    /// These events and `more`, which is in ascending order, for a shard that resumes after `checkpoint`.
    #[must_use]
    pub fn with(&self, checkpoint: Sequence, more: &[Sequence]) -> Self {
        let last = self.last().max(more.last().copied().unwrap_or_default());
        let last = Sequence(last.0.min(checkpoint.0.saturating_add(SPAN_MAX)));
        let after = (checkpoint.next().0..=last.0).map(Sequence);
        let kept: Vec<_> = after
            .filter(|sequence| !self.contains(*sequence) && more.binary_search(sequence).is_err())
            .collect();
        Self::new(last, &kept)
    }

    /// Whether the event is skipped.
    #[must_use]
    pub fn contains(&self, sequence: Sequence) -> bool {
        let Some(nth) = sequence.0.checked_sub(self.first_kept.0) else { return true };
        let byte = usize::try_from(nth / 8).ok().and_then(|at| self.bits.get(at));
        byte.is_some_and(|byte| byte >> (nth % 8) & 1 == 1)
    }

    /// The first event that is delivered. The shard must resume before it.
    #[must_use]
    pub const fn first_kept(&self) -> Sequence {
        self.first_kept
    }

    /// The last skipped event.
    #[must_use]
    pub fn last(&self) -> Sequence {
        let unused = self.bits.last().map_or(0, |byte| byte.leading_zeros());
        let span = self.bits.len() as u64 * 8 - u64::from(unused);
        Sequence(self.first_kept.0.saturating_add(span).saturating_sub(1))
    }
}
