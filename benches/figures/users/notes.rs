//! Reads the file in which the bot (`tests/libraries/users.mjs`) notes each run of a handler.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use apolo::UnixMillis;

use crate::Failure;

#[derive(Default)]
pub(super) struct Notes {
    /// When a handler has run for each message and command.
    runs: BTreeMap<String, Vec<u64>>,
    /// When the handlers of messages have run.
    times: Vec<u64>,
    /// The process that has run the last one, and its node.
    pub(super) last: Option<(i32, String)>,
}

impl Notes {
    pub(super) fn read(file: &Path) -> Result<Self, Failure> {
        let mut notes = Self::default();
        for line in fs::read_to_string(file)?.lines() {
            // The last line may be incomplete.
            let [kind, id, at, process, node] = line.split(' ').collect::<Vec<_>>()[..] else {
                continue;
            };
            let at = at.parse()?;
            notes.runs.entry(id.to_owned()).or_default().push(at);
            if kind == "message" {
                notes.times.push(at);
                notes.last = Some((process.parse()?, node.to_owned()));
            }
        }
        notes.times.sort_unstable();
        Ok(notes)
    }

    pub(super) fn runs(&self, id: &str) -> usize {
        self.runs.get(id).map_or(0, Vec::len)
    }

    /// How long after it was sent a command's handler has run for the last time.
    pub(super) fn delay(&self, command: u64, sent_at: UnixMillis) -> Option<Duration> {
        let at = self.runs.get(&command.to_string())?.last()?;
        Some(Duration::from_millis(at.saturating_sub(sent_at.0)))
    }

    /// The longest part of this time in which no message was handled.
    pub(super) fn longest_silence(&self, from: UnixMillis, to: UnixMillis) -> Duration {
        let within = self.times.iter().copied().filter(|at| (from.0..to.0).contains(at));
        let times: Vec<u64> = [from.0].into_iter().chain(within).chain([to.0]).collect();
        Duration::from_millis(
            times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default(),
        )
    }
}
