//! The model of a single key whose operations happen one after another.

use std::fmt;

use super::{Answer, Ask, Expected, Held, Operation, OperationEnd, Row};

/// The state of a key between two operations. If no answer has named a revision yet, it is unknown, and later answers
/// can determine it.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Key {
    present: Option<Present>,
    /// The lowest revision that the last change can have. All keys share the revisions, which only grow, so the key's
    /// next change has a higher one.
    floor: u64,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Present {
    held: Held,
    created: Created,
    modified: Option<u64>,
}

/// The revision that created a key.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Created {
    Told(u64),
    /// Unknown, but within these limits. The upper limit comes from the first known revision after it.
    Open {
        least: u64,
        most: Option<u64>,
    },
}

impl Created {
    /// Updates this when an answer has named `revision` for this change or a later one. The revision had to be at least
    /// `floor`.
    const fn before(self, revision: u64, floor: u64) -> Self {
        match self {
            Self::Open { least, most: None } if least == floor => Self::Told(revision),
            // Changes without an answer are in between, and each has used a revision.
            Self::Open { least, most: None } => {
                Self::Open { least, most: Some(revision - (floor - least)) }
            }
            known => known,
        }
    }

    fn may_be(self, revision: u64) -> bool {
        match self {
            Self::Told(created) => created == revision,
            Self::Open { least, most } => {
                least <= revision && most.is_none_or(|most| revision <= most)
            }
        }
    }
}

impl Key {
    /// The state after an operation. `None` if the operation can't be next, or can't have this answer. An operation
    /// with an unknown outcome is assumed to change something, because otherwise it makes no difference.
    pub(super) fn after(&self, operation: &Operation) -> Option<Self> {
        match &operation.end {
            OperationEnd::Returned { answer, .. } => self.answered(&operation.ask, answer),
            OperationEnd::Unknown => self.unheard(&operation.ask),
        }
    }

    /// Whether the operation can have this answer now or later. Revisions never decrease.
    pub(super) fn may_reach(&self, operation: &Operation) -> bool {
        let OperationEnd::Returned { answer, .. } = &operation.end else { return true };
        match answer {
            Answer::Put { revision }
            | Answer::Counted { revision, .. }
            | Answer::Deleted { revision: Some(revision) } => *revision > self.floor,
            Answer::Row(Some(Row { modified: seen, .. }))
            | Answer::Mismatch { current: Some(seen) } => *seen >= self.floor,
            Answer::Row(None)
            | Answer::Deleted { revision: None }
            | Answer::Mismatch { current: None } => true,
        }
    }

    fn answered(&self, ask: &Ask, answer: &Answer) -> Option<Self> {
        match (ask, answer) {
            (Ask::Get, Answer::Row(row)) => self.shows(row.as_ref()),
            (Ask::Put { value, expected }, Answer::Put { revision }) => {
                let before = self.meets(expected)?.of_text()?;
                before.holds(Held::Text(value.clone()), Some(*revision))
            }
            (Ask::Delete { expected }, Answer::Deleted { revision }) => {
                let before = self.meets(expected)?;
                match (&before.present, revision) {
                    (Some(_), Some(revision)) => before.is_gone(Some(*revision)),
                    (None, None) => Some(before),
                    _ => None,
                }
            }
            (Ask::Increment { by }, Answer::Counted { revision, number }) => {
                let counted = self.number()?.checked_add(*by).filter(|sum| sum == number)?;
                self.holds(Held::Number(counted), Some(*revision))
            }
            (
                Ask::Put { expected, .. } | Ask::Delete { expected },
                Answer::Mismatch { current },
            ) => self.differs(expected, *current),
            _ => None,
        }
    }

    fn unheard(&self, ask: &Ask) -> Option<Self> {
        match ask {
            Ask::Get => None,
            Ask::Put { value, expected } => {
                self.meets(expected)?.of_text()?.holds(Held::Text(value.clone()), None)
            }
            Ask::Delete { expected } => {
                let before = self.meets(expected)?;
                before.present.is_some().then(|| before.is_gone(None))?
            }
            Ask::Increment { by } => {
                self.holds(Held::Number(self.number()?.checked_add(*by)?), None)
            }
        }
    }

    fn shows(&self, row: Option<&Row>) -> Option<Self> {
        match (&self.present, row) {
            (None, None) => Some(self.clone()),
            (Some(present), Some(row)) if present.held == row.held => {
                let mut bound = self.bound(row.modified)?;
                let created = &mut bound.present.as_mut()?.created;
                let fits = created.may_be(row.created);
                *created = Created::Told(row.created);
                fits.then_some(bound)
            }
            _ => None,
        }
    }

    /// The state, if the condition is met.
    fn meets(&self, expected: &Expected) -> Option<Self> {
        match (expected, &self.present) {
            (Expected::Anything, _) | (Expected::Absent, None) => Some(self.clone()),
            (Expected::Revision(revision), Some(_)) => self.bound(*revision),
            (Expected::Value(value), Some(present)) => {
                (present.held == Held::Text(value.clone())).then(|| self.clone())
            }
            _ => None,
        }
    }

    /// The state, if the condition is not met, and the key's last change has the revision `current`.
    fn differs(&self, expected: &Expected, current: Option<u64>) -> Option<Self> {
        let Some(current) = current else {
            let wants_one = matches!(expected, Expected::Revision(_) | Expected::Value(_));
            return (wants_one && self.present.is_none()).then(|| self.clone());
        };
        let bound = self.bound(current)?;
        let differs = match expected {
            Expected::Anything => false,
            Expected::Absent => true,
            Expected::Revision(revision) => *revision != current,
            Expected::Value(_) => self.meets(expected).is_none(),
        };
        differs.then_some(bound)
    }

    /// The state, if the last change has this revision.
    fn bound(&self, revision: u64) -> Option<Self> {
        let present = self.present.as_ref()?;
        let fits = match present.modified {
            Some(modified) => modified == revision,
            None => revision >= self.floor,
        };
        fits.then(|| {
            let created = present.created.before(revision, self.floor);
            let present = Present { created, modified: Some(revision), ..present.clone() };
            Self { present: Some(present), floor: revision }
        })
    }

    /// The state, unless the key is a counter.
    fn of_text(self) -> Option<Self> {
        let text =
            self.present.as_ref().is_none_or(|present| matches!(present.held, Held::Text(_)));
        text.then_some(self)
    }

    fn number(&self) -> Option<i64> {
        match self.present.as_ref().map(|present| &present.held) {
            None => Some(0),
            Some(Held::Number(number)) => Some(*number),
            Some(Held::Text(_)) => None,
        }
    }

    /// The state after the key was set.
    fn holds(&self, held: Held, revision: Option<u64>) -> Option<Self> {
        let floor = self.next_floor(revision)?;
        let new = Created::Open { least: self.floor + 1, most: None };
        let mut created = self.present.as_ref().map_or(new, |present| present.created);
        if let Some(revision) = revision {
            created = created.before(revision, self.floor + 1);
        }
        Some(Self { present: Some(Present { held, created, modified: revision }), floor })
    }

    /// The state after the key was deleted.
    fn is_gone(&self, revision: Option<u64>) -> Option<Self> {
        Some(Self { present: None, floor: self.next_floor(revision)? })
    }

    fn next_floor(&self, revision: Option<u64>) -> Option<u64> {
        let least = self.floor + 1;
        (revision.unwrap_or(least) >= least).then(|| revision.unwrap_or(least))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let told = |revision: Option<u64>| {
            revision.map_or_else(|| "?".to_owned(), |revision| revision.to_string())
        };
        match &self.present {
            None => write!(f, "nothing, at revision {} or above", self.floor),
            Some(Present { held, created, modified }) => {
                let created = match created {
                    Created::Told(revision) => Some(*revision),
                    Created::Open { .. } => None,
                };
                write!(f, "{held:?}, created {}, modified {}", told(created), told(*modified))?;
                write!(f, " ({} or above)", self.floor)
            }
        }
    }
}
