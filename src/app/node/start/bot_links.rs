//! Starts what serves bots in other processes: the relay, the gateway and the port of apolo's own protocol.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    assemble::{Parts, Services},
    member::ClusterMember,
    presence,
};
use crate::app::node::{consumers::BotPort, intents::LearnedIntents};
use apolo_base::config::host_name;
use apolo_base::model::Token;
use apolo_base::vital::vital;
use apolo_consensus::state::State;
use apolo_ports::api;
use apolo_ports::consumer::ConsumerHub;
use apolo_ports::proxy;
use apolo_ports::relay::{Relay, RelayOptions};
use apolo_shards::backlog::Backlogs;

/// What links the node's shards to bots in other processes.
pub(super) struct BotLinks {
    pub(super) relay: Option<Relay>,
    pub(super) intents: Option<LearnedIntents>,
}

impl BotLinks {
    pub(super) fn backlogs(&self) -> Option<Backlogs> {
        self.relay.as_ref().map(|relay| relay.backlogs().clone())
    }
}

impl Parts {
    /// Starts the links, which run until `stop`.
    pub(super) fn start_bot_links(
        &self,
        member: &ClusterMember,
        services: &Services,
        stop: &CancellationToken,
    ) -> BotLinks {
        let connections = self.endpoints.supervised.clone();
        BotLinks {
            relay: self.start_relay(member, services, stop),
            intents: LearnedIntents::follow(&self.config, &services.resharder, connections, stop),
        }
    }

    /// Lets bots connect, through apolo's own protocol and through Discord's.
    pub(super) fn let_bots_in(
        &self,
        member: &ClusterMember,
        token: Option<Token>,
        services: &Services,
        BotLinks { relay, intents }: BotLinks,
    ) {
        if let Some((port, token)) = self.endpoints.bot_port.as_ref().zip(token) {
            port.open(&self.config, self.hub(port, token, services, member.raft.states()));
        }
        let Some(relay) = relay else { return };
        let gateway = proxy::GatewayPort {
            relay,
            lookup: services.queries.lookup.clone(),
            messages: services.queries.messages.clone(),
            interactions: self.endpoints.rest.interactions.clone(),
            counters: self.endpoints.rest.counters.clone(),
            lease: member.lease.clone(),
            token: self.token.clone(),
            held: self.endpoints.rest.held.clone(),
            ending: self.endpoints.ending.clone(),
            supervised: self.endpoints.supervised.clone(),
            loading_at: Default::default(),
            runs_bot: self.config.runs_bot,
            has_spares: self.config.spares,
            presence: self.config.presence.as_ref().and_then(presence::json),
            machine: host_name(),
            verdicts: intents.map(|intents| intents.verdicts),
        };
        self.endpoints.open(gateway);
    }

    /// Starts the relay, if the node passes its events on to other processes. It runs until `stop`. A node needs it
    /// even without a gateway port, because processes at other nodes get the events of its shards.
    fn start_relay(
        &self,
        member: &ClusterMember,
        Services { registry, paths, .. }: &Services,
        stop: &CancellationToken,
    ) -> Option<Relay> {
        let relay = Relay::new(RelayOptions {
            groups: self.consumers.as_ref()?.all_groups().clone(),
            boot: member.boot,
            raft: member.raft.clone(),
            transport: member.transport.clone(),
            registry: registry.clone(),
            paths: paths.clone(),
            backlog_size: usize::try_from(self.config.backlog_size).unwrap_or(usize::MAX),
            stop: stop.clone(),
        });
        relay.backlogs().keep_for(self.config.backlog_time);
        relay.backlogs().follow_answers(self.endpoints.rest.interactions.clone());
        if !self.config.repeats {
            relay.forbid_repeats(&self.config.data_dir);
            let saving = relay.clone().save_served_times(self.config.data_dir.clone());
            tokio::spawn(vital("the saving of the time", saving));
        }
        if let Some(held) = self.endpoints.rest.held.clone() {
            relay.backlogs().hold_commands(held);
        }
        tokio::spawn(vital("the relay", relay.clone().run()));
        Some(relay)
    }

    /// Builds the hub through which consumers reach the node's services.
    fn hub(
        &self,
        port: &BotPort,
        token: Token,
        Services { registry, ipc, jobs, .. }: &Services,
        states: watch::Receiver<Arc<State>>,
    ) -> ConsumerHub {
        ConsumerHub {
            consumers: port.consumers.clone(),
            ipc: ipc.clone(),
            jobs: jobs.clone(),
            registry: registry.clone(),
            source: Arc::clone(&self.startup_status) as Arc<dyn api::Source>,
            states,
            handlers: self.handlers.clone(),
            token,
        }
    }
}
