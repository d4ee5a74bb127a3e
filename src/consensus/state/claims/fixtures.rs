//! A state with claims, for tests.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

use super::*;
use crate::state::{Command, NodeLoss};
use apolo_base::model::{ClusterId, Format};

pub(super) const BOOT: BootEpoch = BootEpoch(1);

/// A cluster with the nodes 1 and 2.
#[derive(Debug)]
pub struct Cluster(pub State);

impl Cluster {
    #[expect(clippy::new_without_default, reason = "it is not empty")]
    pub fn new() -> Self {
        Self::in_format(Format::MIN)
    }

    pub fn in_format(format: Format) -> Self {
        let mut cluster = Self(State::default());
        cluster.apply(Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(7)) });
        cluster.apply(Command::RaiseFormat(format));
        for node in [1, 2] {
            let name = format!("node-{node}");
            cluster.apply(Command::StartNode { node: NodeId(node), name, boot: BOOT });
        }
        cluster
    }

    pub fn apply(&mut self, command: Command) -> Outcome {
        self.0.apply(LogIndex(self.0.applied().0 + 1), command)
    }

    pub(super) fn claims(&mut self, command: ClaimCommand) -> Outcome {
        self.apply(Command::Claims(command))
    }

    /// A process at node 1 identifies. Its session and its address are named after its ticket.
    pub fn identify(&mut self, ticket: u64, shard: (u64, u64), request: ClaimRequest) {
        self.identify_from(ticket, (1, &format!("10.0.0.{ticket}")), shard, request);
    }

    pub(super) fn identify_from(
        &mut self,
        ticket: u64,
        (node, address): (u64, &str),
        (index, total): (u64, u64),
        request: ClaimRequest,
    ) -> Outcome {
        let process = BotProcess {
            bot_shard: BotShard::new(index, total).unwrap(),
            session: SessionId(ticket.to_string()),
            address: address.to_owned(),
            library: "test".to_owned(),
            intents: 1,
            presence: None,
        };
        let waiter = Waiter { ticket: Ticket(ticket), node: NodeId(node), process, request };
        self.claims(ClaimCommand::Wait { waiter, boot: BOOT })
    }

    /// The process that has identified with the ticket `of` resumes at node 2.
    pub(super) fn resume(&mut self, ticket: u64, of: u64) {
        let ticket = Ticket(ticket);
        let session = SessionId(of.to_string());
        self.claims(ClaimCommand::Resume {
            ticket,
            node: NodeId(2),
            boot: BOOT,
            session,
            sequence: 9,
        });
    }

    pub fn change(&mut self, ticket: u64, change: ClaimChange) -> Outcome {
        self.claims(ClaimCommand::Change(Ticket(ticket), change))
    }

    pub(super) fn end(&mut self, ticket: u64) {
        self.claims(ClaimCommand::End(Ticket(ticket)));
    }

    pub(super) fn lose_first_node(&mut self) {
        let loss = NodeLoss { node: NodeId(1), boot: BOOT, losses: 0 };
        self.apply(Command::BeginLoss(loss));
        self.apply(Command::LoseNode { loss, reports: Vec::new(), moves: Vec::new() });
    }

    pub(super) fn holders(&self) -> Vec<u64> {
        self.0.claims().granted().map(|claim| claim.ticket.0).collect()
    }

    pub(super) fn claim(&self, ticket: u64) -> &Claim {
        self.0.claims().with_ticket(Ticket(ticket)).expect("it has a claim")
    }

    pub(super) fn demand(&self, ticket: u64) -> Option<Demand> {
        self.0.claims().demand(self.claim(ticket))
    }

    pub(super) fn request(&self, ticket: u64) -> Option<ClaimRequest> {
        self.0.claims().waiter(Ticket(ticket)).map(|waiter| self.0.claims().request_of(waiter))
    }
}
