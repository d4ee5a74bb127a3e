//! Measures failovers and handoffs: the time from the first step until all affected shards are ready again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Fact, FactKind,
    diff::{MovedShard, name},
};
use apolo_base::model::{NodeId, ShardId, ShardStatus};
use apolo_consensus::state::{NodePresence, State};

/// A failover of one node's shards, or a handoff from one node to another.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum SpanKind {
    Failover { from: NodeId },
    Handoff { from: NodeId, to: NodeId },
}

#[derive(Debug)]
struct OpenSpan {
    began: Instant,
    /// How long the old owner had been silent by then.
    silence: Duration,
    /// The name of the old owner. It is stored here, because the state no longer has it after the node was removed.
    from: String,
    shards: BTreeSet<ShardId>,
    waiting: BTreeSet<ShardId>,
}

/// The failovers and handoffs in progress, at most one for each pair of nodes.
#[derive(Debug, Default)]
pub(super) struct OpenSpans(BTreeMap<SpanKind, OpenSpan>);

impl OpenSpans {
    /// Begins the failover of a lost node's shards.
    pub(super) fn lose(&mut self, before: &State, from: NodeId, silence: Duration, now: Instant) {
        let shards: BTreeSet<_> = before.owned_by(from).map(|(shard, _)| shard).collect();
        // Handoffs to the lost node can't succeed. Their shards are now part of the failover.
        self.0.retain(|what, _| !matches!(what, SpanKind::Handoff { to, .. } if *to == from));
        if !shards.is_empty() {
            self.add(SpanKind::Failover { from }, name(before, from), shards, now).silence =
                silence;
        }
    }

    /// Begins a handoff, or adds a shard to it. The shards of a lost node are ignored, because they belong to its
    /// failover.
    pub(super) fn moved(&mut self, before: &State, after: &State, step: MovedShard, now: Instant) {
        let (Some(from), Some(to)) = (step.from, step.to) else { return };
        // The shard goes to another node than an earlier handoff intended, so that handoff no longer waits for it.
        for (what, span) in &mut self.0 {
            if matches!(what, SpanKind::Handoff { to: meant, .. } if *meant != to) {
                span.waiting.remove(&step.shard);
                span.shards.remove(&step.shard);
            }
        }
        let known = after.nodes().get(&from).or_else(|| before.nodes().get(&from));
        let lost = known.is_none_or(|node| node.presence == NodePresence::Lost);
        if !lost {
            let what = SpanKind::Handoff { from, to };
            self.add(what, name(before, from), BTreeSet::from([step.shard]), now);
        }
    }

    fn add(
        &mut self,
        what: SpanKind,
        from: String,
        shards: BTreeSet<ShardId>,
        now: Instant,
    ) -> &mut OpenSpan {
        let span = self.0.entry(what).or_insert_with(|| OpenSpan {
            began: now,
            silence: Duration::ZERO,
            from,
            shards: BTreeSet::new(),
            waiting: BTreeSet::new(),
        });
        span.waiting.extend(&shards);
        span.shards.extend(shards);
        span
    }

    /// Ends everything that is complete in this state, and returns it as facts.
    pub(super) fn finish(&mut self, state: &State, now: Instant) -> Vec<Fact> {
        let mut facts = Vec::new();
        self.0.retain(|what, span| {
            span.waiting.retain(|shard| !runs(state, *shard));
            // A change of the shard total may have removed some shards. They are no longer waited for, and don't count
            // as moved.
            span.shards.retain(|shard| state.shards().contains_key(shard));
            if !span.waiting.is_empty() {
                return true;
            }
            if !span.shards.is_empty() {
                facts.push(done(state, *what, span, now));
            }
            false
        });
        facts
    }
}

fn runs(state: &State, shard: ShardId) -> bool {
    state.shards().get(&shard).is_none_or(|shard| {
        shard.assignment().is_some() && shard.health().status == ShardStatus::Ready
    })
}

fn done(state: &State, what: SpanKind, span: &OpenSpan, now: Instant) -> Fact {
    let fact = match what {
        SpanKind::Failover { .. } => Fact::at(FactKind::Failover, span.from.clone()),
        SpanKind::Handoff { to, .. } => {
            Fact { from: Some(span.from.clone()), ..Fact::at(FactKind::Handoff, name(state, to)) }
        }
    };
    Fact {
        shards: span.shards.iter().copied().collect(),
        took: Some(now.saturating_duration_since(span.began)),
        silence: span.silence,
        ..fact
    }
}
