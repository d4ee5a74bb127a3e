//! Compares what the bots have recorded with what the simulator knows.

use std::fmt;

use apolo::{
    http::StatusView,
    simulator::{ConnectionTruth, ResumeTruth, SessionTruth, ShardTruth, Truth},
};

use crate::kills::Audit;

/// Enough for the shards of one node, and few enough to read.
const REFUSALS_SHOWN: usize = 10;

/// The guilds and members of all shards, as the cluster has counted them and as the simulator knows them.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Totals {
    /// The number of guilds: counted, and real.
    pub guilds: (u64, u64),
    /// The number of members: counted, and real.
    pub members: (u64, u64),
    /// The number of shards with a wrong count.
    pub wrong: usize,
}

impl Totals {
    pub(super) fn new(view: &StatusView, truth: &Truth) -> Self {
        let mut totals = Self::default();
        for ShardTruth { shard, guilds, members, .. } in &truth.shards {
            let told = view.shards.iter().find(|row| row.shard.0 == *shard);
            let told = told.map(|row| (row.guilds, row.members)).unwrap_or_default();
            totals.guilds.0 += u64::from(told.0);
            totals.guilds.1 += u64::from(*guilds);
            totals.members.0 += told.1;
            totals.members.1 += members;
            totals.wrong += usize::from(told != (*guilds, *members));
        }
        totals
    }
}

/// What happened to the events and the sessions in a scenario.
#[derive(Clone, Debug)]
pub struct Account {
    /// The number of shards.
    pub shards: usize,
    /// What happened to the events.
    pub audit: Audit,
    /// The number of IDENTIFYs.
    pub identifies: u64,
    /// The number of RESUMEs that were accepted, and that were refused.
    pub resumes: (u64, u64),
    /// What the simulator says of the first refused RESUMEs.
    refusals: Vec<String>,
    /// The number of pairs of connections that had the same shard at the same time.
    pub overlaps: usize,
    /// The connections of the first of these pairs.
    first_overlap: Vec<ConnectionTruth>,
    /// Whether owners were cut off. They keep their connections until the RESUME of the next owner replaces them.
    pub(super) has_paused_owners: bool,
    /// The rules of Discord that were broken.
    pub broken: Vec<String>,
    /// The cluster's counts of guilds and members. `None` if no node is left to ask.
    pub totals: Option<Totals>,
}

impl Account {
    pub(super) fn new(shards: usize, audit: Audit, truth: &Truth, totals: Option<Totals>) -> Self {
        let broken = truth.broken.iter();
        let overlaps = truth.overlaps(0);
        let is_first = |id| overlaps.first().is_some_and(|&(old, new)| id == old || id == new);
        Self {
            shards,
            audit,
            identifies: truth.identifies_accepted + truth.identifies_refused,
            resumes: (truth.resumes_accepted, truth.resumes_refused),
            refusals: refusals(truth),
            overlaps: overlaps.len(),
            has_paused_owners: false,
            first_overlap: truth
                .connections
                .iter()
                .filter(|connection| is_first(connection.id))
                .cloned()
                .collect(),
            totals,
            broken: broken
                .map(|(rule, broken)| format!("{rule:?} × {}: {}", broken.count, broken.last))
                .collect(),
        }
    }

    /// Whether everything held that must hold in all scenarios in which processes are killed or stopped: no event was
    /// lost, no shard identified again, no shard had two owners, every second delivery was marked, no rule was broken,
    /// and all guilds and members were counted.
    #[must_use]
    pub fn holds(&self) -> bool {
        (self.overlaps == 0 || self.has_paused_owners) && self.holds_but_for_overlaps()
    }

    /// Like [`Self::holds`], but for frozen processes. Their connections stay open, so two connections with the same
    /// shard are allowed.
    pub(super) fn holds_but_for_overlaps(&self) -> bool {
        let Audit { lost, unmarked, unknown_sessions, .. } = self.audit;
        (lost, unmarked, unknown_sessions) == (0, 0, 0)
            && self.identifies == self.shards as u64
            && self.resumes.1 == 0
            && self.broken.is_empty()
            && self.totals.is_none_or(|totals| totals.wrong == 0)
    }
}

/// The numbers show whether a heartbeat has freed the events that a RESUME needed, or whether the buffer was too small.
fn refusals(truth: &Truth) -> Vec<String> {
    let mut lines = Vec::new();
    for ResumeTruth { at_ms, session, from, outcome, .. } in &truth.resumes {
        let session = truth.sessions.iter().find(|known| known.id == *session);
        if let (Err(reason), Some(SessionTruth { shard, heartbeat, last, .. })) = (outcome, session)
        {
            lines.push(format!(
                "shard {shard} at {at_ms} ms, after event {from} of {last}, last heartbeat {heartbeat}: {reason}"
            ));
        }
    }
    lines.truncate(REFUSALS_SHOWN);
    lines
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Audit { sent, handled, lost, told, twice, unmarked, .. } = self.audit;
        writeln!(f, "events sent        {sent}")?;
        writeln!(f, "handled            {handled}, {twice} of them twice")?;
        writeln!(f, "lost               {lost}, of {told} the bot was told")?;
        writeln!(f, "twice, not marked  {unmarked}")?;
        let label = if self.has_paused_owners { "two open sockets" } else { "two owners at once" };
        writeln!(f, "{label:<18} {}", self.overlaps)?;
        for ConnectionTruth { shard, established_ms, closed_ms, end, .. } in &self.first_overlap {
            writeln!(f, "  shard {shard:?} from {established_ms:?} to {closed_ms:?} ms: {end:?}")?;
        }
        writeln!(f, "identifies         {} for {} shards", self.identifies, self.shards)?;
        writeln!(f, "resumes            {} accepted, {} refused", self.resumes.0, self.resumes.1)?;
        for refusal in &self.refusals {
            writeln!(f, "  {refusal}")?;
        }
        if let Some(Totals { guilds, members, wrong }) = self.totals {
            writeln!(f, "guilds             {} counted, {} in truth", guilds.0, guilds.1)?;
            writeln!(f, "members            {} counted, {} in truth", members.0, members.1)?;
            writeln!(f, "shards miscounted  {wrong}")?;
        }
        for rule in &self.broken {
            writeln!(f, "rule broken        {rule}")?;
        }
        Ok(())
    }
}
