//! A state with hosts, for tests.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

use super::*;
use crate::state::Command;
use crate::state::claims::{BotProcess, ClaimCommand, ClaimRequest, Ticket, Waiter};
use apolo_base::model::{BootEpoch, ClusterId, Format, LogIndex, SessionId};

/// A cluster with the hosts 1, 2 and 3.
#[derive(Debug)]
pub struct Hosts(pub State);

impl Hosts {
    /// With 0 bot shards, one copy is the whole bot.
    pub fn new(bot_shards: u32, stops_first: bool) -> Self {
        Self::in_format(Format::MIN, bot_shards, stops_first)
    }

    pub fn in_format(format: Format, bot_shards: u32, stops_first: bool) -> Self {
        let mut hosts = Self(State::default());
        hosts.apply(Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(7)) });
        hosts.apply(Command::RaiseFormat(format));
        for node in 1..=3 {
            hosts.boot(node);
            hosts.offer(node, bot_shards, stops_first);
        }
        hosts
    }

    pub fn apply(&mut self, command: Command) -> Outcome {
        self.0.apply(LogIndex(self.0.applied().0 + 1), command)
    }

    pub fn change(&mut self, command: CopyCommand) -> Outcome {
        self.apply(Command::Copies(command))
    }

    pub fn boot(&mut self, node: u64) {
        let boot = BootEpoch(self.0.life(NodeId(node)).map_or(1, |life| life.boot.0 + 1));
        self.apply(Command::StartNode { node: NodeId(node), name: format!("node-{node}"), boot });
    }

    pub fn offer(&mut self, node: u64, bot_shards: u32, stops_first: bool) {
        let node = NodeId(node);
        let bot_shards = ShardTotal::new(bot_shards).ok();
        let boot = self.0.nodes()[&node].boot;
        self.change(CopyCommand::Offer(node, HostOffer { boot, bot_shards, stops_first }));
    }

    pub fn describe(&mut self, node: u64, findings: HostFindings) {
        let boot = self.0.nodes()[&NodeId(node)].boot;
        self.change(CopyCommand::Describe(NodeId(node), boot, findings));
    }

    /// A new cluster in the newest format, in which these nodes have the bot's command, and none lets the bot move.
    pub fn staying(bot_shards: u32, with_command: &[u64]) -> Self {
        let mut hosts = Self(State::default());
        hosts.apply(Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(7)) });
        hosts.apply(Command::RaiseFormat(Format::HOMES));
        (1..=3).for_each(|node| hosts.boot(node));
        with_command.iter().for_each(|node| hosts.offer_to_keep(*node, bot_shards, true));
        hosts
    }

    /// What a node with the bot's command does at its start. It `keeps_copies` unless it has `--bot-moves always`.
    pub fn offer_to_keep(&mut self, node: u64, bot_shards: u32, keeps_copies: bool) {
        self.describe(node, HostFindings { keeps_copies, ..HostFindings::default() });
        self.offer(node, bot_shards, true);
    }

    /// `apolo start --on`, for the copy with this index.
    pub fn choose(&mut self, node: u64, index: usize) -> Outcome {
        let bot_shard = self.0.copies().wanted().nth(index).unwrap();
        self.change(CopyCommand::Home(self.0.choice_of(NodeId(node), bot_shard)))
    }

    /// A node of version 0.7.0 has seen that the bot reads and replaces this file.
    pub fn note_data_file(&mut self, node: u64, path: &str, stays: bool) -> Outcome {
        let files = vec![DataFile { path: path.to_owned(), kind: DataKind::Held }];
        let data = HostData { handover: self.0.handover(), files, stays, stops_first: true };
        let boot = self.0.nodes()[&NodeId(node)].boot;
        self.change(CopyCommand::Data(DataCommand::List(NodeId(node), boot, data)))
    }

    pub fn lose(&mut self, node: u64) {
        let loss = self.0.life(NodeId(node)).unwrap();
        self.apply(Command::BeginLoss(loss));
        self.apply(Command::LoseNode { loss, reports: Vec::new(), moves: Vec::new() });
    }

    /// A process identifies at this node.
    pub fn identify(&mut self, node: NodeId, bot_shard: BotShard) -> Ticket {
        let ticket = Ticket(self.0.applied().0);
        let process = BotProcess {
            bot_shard,
            session: SessionId(ticket.0.to_string()),
            address: format!("localhost@{node}"),
            library: "test".to_owned(),
            intents: 1,
            presence: None,
        };
        let waiter = Waiter { ticket, node, process, request: ClaimRequest::Takeover };
        self.apply(Command::Claims(ClaimCommand::Wait {
            waiter,
            boot: self.0.nodes()[&node].boot,
        }));
        ticket
    }

    /// Starts all copies on this node.
    pub fn start_on(&mut self, node: u64) -> Vec<CopyId> {
        let start = |bot_shard| CopyStep::Start(NodeId(node), bot_shard, StartReason::Missing);
        let steps = self.0.copies().wanted().map(start).collect();
        self.change(CopyCommand::Plan(self.0.copies().revision, steps));
        self.0.copies().placed.keys().copied().collect()
    }
}
