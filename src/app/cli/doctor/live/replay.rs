//! Compares a replay with the events that it should bring again. Pure.

use std::{collections::BTreeMap, fmt};

/// The numbered events of a connection, except for READY and RESUMED.
pub(super) type NumberedEvents = BTreeMap<u64, NumberedEvent>;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct NumberedEvent {
    /// A hash of its data.
    pub(super) hash: u32,
    /// Whether it answers a request for members.
    pub(super) is_answer: bool,
}

/// What a RESUME has brought.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Replay {
    Came { came: usize, wanted: usize },
    Refused(String),
}

impl Replay {
    /// Checkpoints are sequence numbers, so an event must come again with the same one.
    pub(super) fn of(wanted: &NumberedEvents, replayed: &NumberedEvents) -> Self {
        let came = wanted.iter().filter(|(sequence, event)| replayed.get(sequence) == Some(event));
        Self::Came { came: came.count(), wanted: wanted.len() }
    }

    pub(super) const fn is_complete(&self) -> bool {
        matches!(self, Self::Came { came, wanted } if *came == *wanted)
    }
}

/// The words that follow "a RESUME".
impl fmt::Display for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Came { came, wanted } if came == wanted => {
                write!(f, "was complete, and brought all {wanted} events again")
            }
            Self::Came { came, wanted } => {
                write!(f, "was shortened, and brought {came} of {wanted} events again")
            }
            Self::Refused(reason) => write!(f, "was refused: {reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_is_not_complete_if_it_leaves_out_or_renumbers_an_event() {
        let events = |all: [(u64, u32); 2]| {
            all.map(|(sequence, hash)| (sequence, NumberedEvent { hash, is_answer: false })).into()
        };
        let of = |replayed| Replay::of(&events([(2, 20), (3, 30)]), &events(replayed));

        assert!(of([(3, 30), (2, 20)]).is_complete());
        assert_eq!(of([(3, 30), (4, 40)]), Replay::Came { came: 1, wanted: 2 });
        assert_eq!(of([(4, 20), (5, 30)]), Replay::Came { came: 0, wanted: 2 });
    }
}
