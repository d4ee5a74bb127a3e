//! The replicated state machine.
//!
//! [`State::apply`] enforces the rules for ownership, sessions and identifies. It uses no I/O, clock, randomness or
//! hash order, so equal logs give equal states, byte for byte.
//!
//! Promises:
//!
//! - A shard's (epoch, session number, sequence) only grows.
//! - A command from a former owner changes nothing.
//! - A shard leaves its owner only if the owner releases it or is lost. A lost node owns nothing.
//! - A bot shard has at most one process (`claims`).
//! - No identify permit is granted against a bucket's limit, the daily limit or a halt.
//!
//! This folder does not plan. The leader chooses a shard's owner, and [`Command::Assign`] records the choice.

#![warn(clippy::wildcard_enum_match_arm, reason = "a new command must be looked at everywhere")]

mod batches;
pub mod claims;
mod cluster_config;
mod codec;
mod command;
pub mod copies;
mod earlier;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), expect(dead_code, reason = "other crates use only a part of it"))]
pub mod fixtures;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod guild_counts;
mod identify_ledger;
pub mod jobs;
pub mod kv;
mod node;
mod nodes;
mod pieces;
pub mod resharding;
mod shard;
mod shared;
#[cfg(test)]
mod tests;
mod tokens;

pub use cluster_config::ClusterConfig;
pub use codec::{
    CodecError, decode_command, decode_state, encode_command, encode_state, take_state, write_state,
};
use command::Stale;
pub use command::{
    Command, CommandRefusal, GatewayLimits, IdentifyLimits, NodeLoss, Outcome, ShardMove,
    ShardReport,
};
pub use guild_counts::{GuildCountReport, GuildCounts, GuildSize};
pub use identify_ledger::{IdentifyHalt, IdentifyLedger, IdentifyPurpose};
pub use node::{Drain, NodePresence, NodeRecord};
pub use shard::{Assignment, Shard};
pub use tokens::{Invitation, NewToken, TOKEN_LIFETIME_MAX, TokenUse};

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use apolo_base::model::{
    ClusterId, Epoch, Format, IdentifyFields, LogIndex, NodeId, Session, SessionNumber, ShardId,
    ShardTotal, SystemHealth, TokenId, system_health,
};
use claims::{BacklogNote, Claims};
use jobs::{JobBatch, JobOutcome, JobsState};
use kv::KvState;
use shared::CopyOnWrite;

/// What all nodes of a cluster know.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct State {
    cluster: Option<ClusterId>,
    generation: u32,
    cluster_config: Option<ClusterConfig>,
    gateway: Option<GatewayLimits>,
    nodes: CopyOnWrite<BTreeMap<NodeId, NodeRecord>>,
    /// Higher than the loss count of every removed node, so that a late command about such a node can't match a new
    /// node with the same id.
    losses_before: u32,
    shards: CopyOnWrite<BTreeMap<ShardId, Shard>>,
    ledger: IdentifyLedger,
    lead: Option<Lead>,
    applied: LogIndex,
    /// Nodes that were removed, the latest last: at most [`GONE_MAX`]. Not part of version 1.
    gone: CopyOnWrite<Vec<NodeId>>,
    /// Not part of version 1.
    tokens: CopyOnWrite<BTreeMap<TokenId, Invitation>>,
    /// The guilds of the shards. Not part of version 2.
    guild_counts: CopyOnWrite<BTreeMap<ShardId, GuildCounts>>,
    /// The key-value data. Not part of version 3; version 4 lacks the staged data of a restore.
    kv: KvState,
    /// Not part of version 5.
    format: Format,
    /// Not part of version 6.
    jobs: JobsState,
    /// No shard may use a session number up to this one again: a shard that a reshard has removed, or a node that a
    /// recovery has forgotten, may have used it. Version 6 does not have this field.
    sessions_before: SessionNumber,
    /// Not part of version 7. Shared between copies, so that readers see at once whether it has changed.
    claims: Arc<Claims>,
    /// Not part of version 7.
    backlog_notes: CopyOnWrite<BTreeMap<ShardId, BacklogNote>>,
    /// Not part of version 8.
    resharding: CopyOnWrite<resharding::Resharding>,
    /// The nodes whose loss has begun. Not part of version 9.
    losing: BTreeSet<NodeId>,
    /// Not part of version 9. Shared like the claims.
    copies: Arc<copies::Copies>,
    /// Not part of version 9.
    identify_fields: Option<Arc<IdentifyFields>>,
    /// By the index of the bot shard. Not part of version 9.
    mailboxes: CopyOnWrite<BTreeMap<u32, claims::Mailbox>>,
    /// Not part of version 10.
    findings: CopyOnWrite<BTreeMap<NodeId, copies::HostFindings>>,
    /// Not part of version 11.
    releases: CopyOnWrite<copies::Releases>,
    /// Not part of version 11.
    bot_stop: CopyOnWrite<copies::BotStop>,
    /// Not part of version 12.
    bot_data: CopyOnWrite<copies::BotData>,
    /// Not part of version 13.
    homes: CopyOnWrite<copies::Homes>,
}

/// How many removed nodes are remembered. Ids are never reused, and a node is only forgotten after this many later
/// removals.
const GONE_MAX: usize = 1_024;

/// The last leader that began to lead.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Lead {
    /// The leader.
    pub node: NodeId,
    /// Its term.
    pub term: u64,
    /// The previous leader. It had to stop its shards when it lost its quorum, long before a lease would have ended.
    pub before: Option<NodeId>,
}

impl State {
    /// The cluster's id, once it has been formed.
    #[must_use]
    pub const fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The cluster's generation. It rises when the cluster is formed, and with each recovery from a lost quorum.
    #[must_use]
    pub const fn generation(&self) -> u32 {
        self.generation
    }

    /// The cluster configuration, once it has been fixed.
    #[must_use]
    pub const fn cluster_config(&self) -> Option<ClusterConfig> {
        self.cluster_config
    }

    /// The last answer of `GET /gateway/bot`. Its limits don't count down; those of the identify ledger do.
    #[must_use]
    pub const fn gateway(&self) -> Option<&GatewayLimits> {
        self.gateway.as_ref()
    }

    /// The members, by id.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<NodeId, NodeRecord> {
        &self.nodes
    }

    /// The member with this name or id. If several have the name, one with `presence` is preferred.
    #[must_use]
    pub fn node_called(
        &self,
        wanted: &str,
        presence: NodePresence,
    ) -> Option<(NodeId, &NodeRecord)> {
        let called =
            |(id, node): &(&NodeId, &NodeRecord)| node.name == wanted || id.to_string() == wanted;
        let found = self.nodes.iter().filter(called);
        let found = found.max_by_key(|(_, node)| node.presence == presence);
        found.map(|(id, node)| (*id, node))
    }

    /// The shards that deliver events, by id. See also [`State::all_shards`].
    #[must_use]
    pub fn shards(&self) -> &BTreeMap<ShardId, Shard> {
        &self.shards
    }

    /// The identify ledger.
    #[must_use]
    pub const fn ledger(&self) -> &IdentifyLedger {
        &self.ledger
    }

    /// The latest leader, unless it has announced a transfer of the leadership.
    #[must_use]
    pub const fn lead(&self) -> Option<Lead> {
        self.lead
    }

    /// Whether the node was removed: it must not come back under this id.
    #[must_use]
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.gone.contains(&node)
    }

    /// The tokens by which nodes may join, or have joined.
    #[must_use]
    pub fn tokens(&self) -> &BTreeMap<TokenId, Invitation> {
        &self.tokens
    }

    /// The guilds of the shards that have counted any.
    #[must_use]
    pub fn guild_counts(&self) -> &BTreeMap<ShardId, GuildCounts> {
        &self.guild_counts
    }

    /// The key-value data.
    #[must_use]
    pub const fn kv(&self) -> &KvState {
        &self.kv
    }

    /// The jobs that wait, run, or have failed.
    #[must_use]
    pub const fn jobs(&self) -> &JobsState {
        &self.jobs
    }

    /// The state without key-value data and jobs: a copy that keeps none of them in memory.
    #[must_use]
    pub fn without_user(&self) -> Self {
        Self {
            cluster: self.cluster,
            generation: self.generation,
            cluster_config: self.cluster_config,
            gateway: self.gateway.clone(),
            nodes: self.nodes.clone(),
            losses_before: self.losses_before,
            shards: self.shards.clone(),
            ledger: self.ledger.clone(),
            lead: self.lead,
            applied: self.applied,
            gone: self.gone.clone(),
            tokens: self.tokens.clone(),
            guild_counts: self.guild_counts.clone(),
            kv: KvState::default(),
            format: self.format,
            jobs: JobsState::default(),
            sessions_before: self.sessions_before,
            claims: Arc::clone(&self.claims),
            backlog_notes: self.backlog_notes.clone(),
            resharding: self.resharding.clone(),
            losing: self.losing.clone(),
            copies: Arc::clone(&self.copies),
            identify_fields: self.identify_fields.clone(),
            mailboxes: self.mailboxes.clone(),
            findings: self.findings.clone(),
            releases: self.releases.clone(),
            bot_stop: self.bot_stop.clone(),
            bot_data: self.bot_data.clone(),
            homes: self.homes.clone(),
        }
    }

    /// The data format that the cluster writes. All members can read it.
    #[must_use]
    pub const fn format(&self) -> Format {
        self.format
    }

    /// The last entry that is part of this state.
    #[must_use]
    pub const fn applied(&self) -> LogIndex {
        self.applied
    }

    /// An estimate of the encoded size of the bot's data, in bytes: keys, a restore in progress, and jobs.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.kv.stored_bytes() + self.jobs.bytes() + self.jobs.failed_bytes()
    }

    /// The highest session number that a shard may have used. Its next session needs a higher one, because shard, session
    /// and sequence number identify an event for good.
    #[must_use]
    pub fn last_session(&self, shard: ShardId) -> SessionNumber {
        let known = self.shard(shard).map(|shard| shard.checkpoint().session);
        known.unwrap_or_default().max(self.sessions_before)
    }

    /// Notes that sessions up to the highest number of all shards, and `beyond` more, may have been used.
    fn note_sessions(&mut self, beyond: u64) {
        if !earlier::forgets_used_sessions(self.format) {
            let last = self.shards.values().map(|shard| shard.checkpoint().session).max();
            let last = SessionNumber(last.unwrap_or_default().0 + beyond);
            self.sessions_before = self.sessions_before.max(last);
        }
    }

    /// The shards that `node` owns, in order.
    pub fn owned_by(&self, node: NodeId) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.shards
            .iter()
            .filter(move |(_, shard)| {
                shard.assignment().is_some_and(|assigned| assigned.node == node)
            })
            .map(|(id, shard)| (*id, shard))
    }

    /// The overall health of the shards, once their total is fixed.
    #[must_use]
    pub fn health(&self) -> Option<SystemHealth> {
        let total = self.cluster_config?.total;
        Some(system_health(total, self.shards.values().map(Shard::health)))
    }

    /// Applies the committed command at `index`.
    pub fn apply(&mut self, index: LogIndex, command: Command) -> Outcome {
        assert!(index > self.applied, "entry {index} was applied already");
        self.applied = index;
        self.cancel_pause_for(&command);
        match command {
            Command::Form { cluster } => self.form(cluster),
            Command::StartNode { node, name, boot } => self.start_node(index, node, name, boot),
            Command::FixClusterConfig(cluster_config) => self.fix_cluster_config(cluster_config),
            Command::Reshard { from, cluster_config } => self.reshard(from, cluster_config),
            Command::Assign(moves) => self.assign_shards(index, &moves),
            Command::Release(reports) => self.release(index, &reports),
            Command::StartSession { shard, epoch, session } => {
                self.start_session(shard, epoch, session)
            }
            Command::LoseSession { shard, epoch, session } => {
                self.change_session(shard, |shard| shard.lose_session(epoch, session))
            }
            Command::Report(reports) => self.each(&reports, Shard::report),
            Command::ObserveGateway(gateway) => {
                self.ledger.observe(gateway.limits);
                self.gateway = Some(gateway);
                Outcome::Applied
            }
            Command::Grant { shard, epoch, purpose } => self.grant(shard, epoch, purpose),
            Command::ReopenBuckets(buckets) => {
                self.ledger.reopen(&buckets);
                Outcome::Applied
            }
            Command::Halt { code, shard } => {
                self.ledger.halt(IdentifyHalt { code, shard });
                Outcome::Applied
            }
            Command::Unhalt => {
                self.ledger.unhalt();
                Outcome::Applied
            }
            Command::Lead { node, term } => self.begin_lead(node, term),
            Command::LoseNode { loss, reports, moves } => {
                self.lose_node(index, loss, &reports, &moves)
            }
            Command::BeginLoss(life) => self.begin_loss(life),
            Command::ReturnNode(back) => self.return_node(back),
            Command::DrainNode { node, wanted } => self.drain_node(node, wanted),
            Command::StopNode { node, boot } => self.stop_node(node, boot),
            Command::RemoveNode { node } => self.remove_node(node),
            Command::HandOff(moves) => self.hand_off(&moves),
            Command::YieldLead { node, term } => self.yield_lead(node, term),
            Command::Recover { node, gone } => self.recover(node, &gone),
            Command::CreateToken(new) => self.create_token(new),
            Command::UseToken { token, name, by } => self.use_token(token, &name, by),
            Command::RevokeToken { token } => self.revoke_token(token),
            Command::CountGuilds(reports) => self.count_guilds(&reports),
            Command::Kv(batch) => match batch.sent {
                Some(sent) if self.is_gone(sent.node) => Outcome::Refused(CommandRefusal::Unknown),
                _ => Outcome::User(self.kv.apply(batch)),
            },
            Command::Restore(step) => match self.kv.restore(step) {
                Ok(None) => Outcome::Applied,
                Ok(Some(done)) => Outcome::Restored(done),
                Err(refusal) => Outcome::Refused(refusal.into()),
            },
            Command::RaiseFormat(format) => self.raise_format(format),
            Command::Jobs(batch) => match batch.sent {
                Some(sent) if self.is_gone(sent.node) => Outcome::Refused(CommandRefusal::Unknown),
                _ => Outcome::Jobs(self.apply_jobs(batch)),
            },
            Command::Claims(command) => self.apply_claims(index, command),
            Command::Resharding(command) => self.apply_resharding(index, command),
            Command::Copies(command) => self.apply_copies(command),
        }
    }

    /// Notes that the entry at `index`, which holds no command, is part of this state.
    pub fn skip(&mut self, index: LogIndex) {
        self.applied = self.applied.max(index);
    }

    fn apply_jobs(&mut self, batch: JobBatch) -> Vec<JobOutcome> {
        let Self { nodes, shards, kv, jobs, format, .. } = self;
        jobs.apply(batch, &mut jobs::Cluster { nodes, shards, kv, format: *format })
    }

    fn form(&mut self, cluster: ClusterId) -> Outcome {
        match self.cluster {
            None => {
                self.cluster = Some(cluster);
                self.generation = 1;
                Outcome::Applied
            }
            Some(formed) if formed == cluster => Outcome::Applied,
            Some(formed) => Outcome::Refused(CommandRefusal::OtherCluster(formed)),
        }
    }

    /// The format is never lowered, because entries in the higher format stay in the log.
    fn raise_format(&mut self, format: Format) -> Outcome {
        assert!(format <= Format::MAX, "format {format} is not read here, and was not decoded");
        let lacked_homes = self.format < Format::HOMES;
        self.format = self.format.max(format);
        if lacked_homes && self.format >= Format::HOMES {
            self.begin_homes();
        }
        Outcome::Applied
    }

    fn fix_cluster_config(&mut self, cluster_config: ClusterConfig) -> Outcome {
        match self.cluster_config {
            None => {
                self.cluster_config = Some(cluster_config);
                *self.shards =
                    cluster_config.total.shards().map(|id| (id, Shard::default())).collect();
                Outcome::Applied
            }
            Some(fixed) if fixed == cluster_config => Outcome::Applied,
            Some(fixed) => Outcome::Refused(CommandRefusal::ClusterConfigDiffers(fixed)),
        }
    }

    fn reshard(&mut self, from: ShardTotal, cluster_config: ClusterConfig) -> Outcome {
        let Some(fixed) = self.cluster_config else {
            return Outcome::Refused(CommandRefusal::Unknown);
        };
        if fixed.application != cluster_config.application {
            return Outcome::Refused(CommandRefusal::ClusterConfigDiffers(fixed));
        }
        if fixed.total != from {
            return Outcome::Stale;
        }
        self.abandon_resharding();
        self.note_sessions(0);
        self.shards.retain(|id, _| id.0 < cluster_config.total.get());
        for id in cluster_config.total.shards() {
            self.shards.entry(id).or_default().drop_session();
        }
        // With another total, guilds belong to other shards.
        self.guild_counts.clear();
        self.backlog_notes.clear();
        self.jobs.forget_events();
        self.cluster_config = Some(cluster_config);
        Outcome::Applied
    }

    /// Assigns orphans only. A shard leaves its owner only if the owner releases it or is lost.
    fn assign_shards(&mut self, index: LogIndex, moves: &[ShardMove]) -> Outcome {
        let mut planned = BTreeSet::new();
        for step in moves {
            let Some(shard) = self.shard(step.shard) else {
                return Outcome::Refused(CommandRefusal::Unknown);
            };
            if !planned.insert(step.shard) {
                return Outcome::Refused(CommandRefusal::MovedTwice(step.shard));
            }
            let Some(to) = self.nodes.get(&step.to) else {
                return Outcome::Refused(CommandRefusal::Unknown);
            };
            if step.from.is_some() || shard.epoch().is_some() || !to.takes_orphans() {
                return Outcome::Stale;
            }
        }
        let epoch = Epoch { generation: self.generation, index };
        for step in moves {
            if let Some(shard) = self.shard_mut(step.shard) {
                shard.assign(Assignment { node: step.to, epoch });
            }
        }
        Outcome::Applied
    }

    fn grant(&mut self, shard: ShardId, epoch: Epoch, purpose: IdentifyPurpose) -> Outcome {
        // An old shard is only kept for the calls of its session.
        let is_old = shard.is_side() && self.resharding.pending().is_none();
        if is_old {
            return Outcome::Refused(CommandRefusal::Unknown);
        }
        let Some(owned) = self.shard(shard) else {
            return Outcome::Refused(CommandRefusal::Unknown);
        };
        if owned.epoch() != Some(epoch) {
            return Outcome::Stale;
        }
        match self.ledger.grant(shard, purpose) {
            Ok(()) => Outcome::Applied,
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    /// Applies each report by itself: one shard that has moved meanwhile must not hold up the others.
    fn each(
        &mut self,
        reports: &[ShardReport],
        apply: fn(&mut Shard, &ShardReport) -> Result<(), shard::StaleCommand>,
    ) -> Outcome {
        let mut outcome = Outcome::Applied;
        for report in reports {
            let applied = self.shard_mut(report.shard).map(|shard| apply(shard, report));
            if applied != Some(Ok(())) {
                outcome = Outcome::Stale;
            }
        }
        outcome
    }

    fn count_guilds(&mut self, reports: &[GuildCountReport]) -> Outcome {
        let mut outcome = Outcome::Applied;
        for report in reports {
            let owned = self.shard(report.shard);
            let Some(shard) = owned.filter(|shard| shard.epoch() == Some(report.epoch)) else {
                outcome = Outcome::Stale;
                continue;
            };
            let current = shard.session().map(|session| session.number);
            let mut counts = self.guild_counts.get(&report.shard).cloned().unwrap_or_default();
            match counts.take_in(report, current) {
                Ok(()) => drop(self.guild_counts.insert(report.shard, counts)),
                Err(shard::StaleCommand) => outcome = Outcome::Stale,
            }
        }
        outcome
    }

    fn start_session(&mut self, shard: ShardId, epoch: Epoch, session: Session) -> Outcome {
        let outcome = self.change_session(shard, |shard| shard.start_session(epoch, session));
        if outcome == Outcome::Applied {
            self.ledger.prove();
        }
        outcome
    }

    fn change_session(
        &mut self,
        shard: ShardId,
        change: impl FnOnce(&mut Shard) -> Result<(), shard::StaleCommand>,
    ) -> Outcome {
        match self.shard_mut(shard).map(change) {
            Some(Ok(())) => {
                self.follow_side_session(shard);
                Outcome::Applied
            }
            Some(Err(shard::StaleCommand)) => Outcome::Stale,
            None => Outcome::Refused(CommandRefusal::Unknown),
        }
    }
}
