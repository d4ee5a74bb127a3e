//! Starts everything that runs in a node once it is a member of a cluster.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::{FutureExt as _, join, join4};
use tokio::{
    runtime,
    sync::{Notify, watch},
    task::{JoinHandle, spawn_blocking},
    time::{Instant, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    bot_links::BotLinks,
    discord::DiscordApi,
    member::ClusterMember,
    paths, presence,
    queries::{Queries, ipc_options},
    resharder,
};
use crate::app::kubernetes::Pod;
use crate::app::node::admin::reshard::ReshardAdmin;
use crate::app::node::{
    Node, NodeError, Stops,
    admin::{
        bot_shards::OwnGateway,
        copies::OwnHost,
        jobs::JobsApi,
        kv,
        peer_status::{self, PeerStatus},
        startup_status::{NodeCore, StartupStatus},
        view::NodeView,
    },
    consumers::{self, BotPort},
    endpoint::Endpoints,
    monitors::{
        cluster_time::ClusterTime,
        groups::{self, OwnGroups},
        health::HealthMonitor,
        story, target,
    },
    stop,
    threads::Threads,
};
use apolo_base::config::Config;
use apolo_base::log::warn;
use apolo_base::model::{ShardId, ShardTotal, Token};
use apolo_base::telemetry::Metrics;
use apolo_base::vital::vital;
use apolo_consensus::cluster::Waiting;
use apolo_consensus::placement::HostMemory;
use apolo_consensus::promises::Voter;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::Command;
use apolo_discord::gateway::{self, Hosts, IdentifyProfile, Intents};
use apolo_discord::guilds::Guilds;
use apolo_ports::consumer::Consumers;
use apolo_ports::http;
use apolo_ports::paths::Paths;
use apolo_services::ipc::{Handlers, Ipc};
use apolo_services::jobs::{self, Jobs, Workers};
use apolo_services::kv::Kv;
use apolo_shards::agent::{self, Agent, ShardRegistry, TokenStanding};
use apolo_shards::bot::DynBot;
use apolo_shards::control::{self, AdminServer, LeaderLoop};
use apolo_shards::identify::ClusterPermits;

/// How often collected metric samples are summarised.
const METRICS_FOLD_EVERY: Duration = Duration::from_secs(5);

/// The parts of a node that exist before it is a member.
pub(in crate::app::node) struct Parts {
    pub(crate) threads: Threads,
    pub(crate) config: Config,
    pub(crate) bot: Arc<dyn DynBot>,
    pub(crate) handlers: Handlers,
    pub(crate) workers: Workers,
    pub(crate) metrics: Option<Metrics>,
    pub(crate) token: Token,
    pub(crate) startup_status: Arc<StartupStatus>,
    pub(crate) http: http::HttpServer,
    pub(crate) http_addr: SocketAddr,
    pub(crate) endpoints: Endpoints,
    pub(crate) consumers: Option<Consumers>,
}

/// The services that the parts of a node share.
#[derive(Debug)]
pub(in crate::app::node) struct Services {
    pub(crate) registry: ShardRegistry,
    pub(crate) ipc: Ipc,
    pub(crate) queries: Queries,
    pub(crate) kv: Kv,
    pub(crate) jobs: Jobs,
    pub(crate) resharder: ReshardAdmin,
    pub(super) paths: Paths,
}

/// What shards need to connect to Discord.
struct DiscordAccess {
    gateway: gateway::GatewayOptions,
    permits: ClusterPermits,
    token: TokenStanding,
}

/// What a node shares with its view, so that it can be drained and told to leave.
#[derive(Clone)]
struct AdminHandles {
    server: AdminServer,
    draining: CancellationToken,
    leave: Arc<Notify>,
}

impl AdminHandles {
    fn new(server: AdminServer) -> Self {
        Self { server, draining: CancellationToken::new(), leave: Arc::default() }
    }
}

impl Parts {
    pub(in crate::app::node) async fn assemble(
        self,
        member: ClusterMember,
        mut discord: DiscordApi,
        waiting: &watch::Sender<Option<Waiting>>,
    ) -> Result<Node, NodeError> {
        let raft = member.raft.clone();
        let stop = Stops::default();
        // 1. Start the leader's loop first, because a leader without it would grant and plan nothing.
        let options = control::ControlOptions {
            spawn_delay: self.config.shard_spawn_delay,
            voters: self.config.voters,
        };
        let transport = Some(member.transport.clone());
        let voter = Voter::start(raft.clone(), member.boot, member.lease.clone(), transport);
        let (control, handles) = LeaderLoop::new(&voter, options);
        let heard_groups = control.groups();
        let heard_reach = control.reach();
        let control = self.threads.spawn(control.run(stop.rest.clone()));
        // 2. Wait until shards can connect to Discord.
        let (gateway, bot_token) = match self.wait_for_discord(&member, &mut discord, waiting).await
        {
            Ok(settled) => settled,
            Err(error) => {
                return Err(Box::pin(self.give_up(member, raft, control, stop, error)).await);
            }
        };
        let here: Arc<dyn gateway::Permits> = Arc::new(handles.permits);
        let permits = ClusterPermits::new(raft.clone(), Some(member.transport.clone()), here);
        let token = discord.token();
        let gateway_url = gateway.url.clone();
        let access = DiscordAccess { gateway, permits: permits.clone(), token: token.clone() };
        // 3. Start what the shards use, and build their agent.
        let (services, committing) = self.start_services(&member, &discord, &stop.rest);
        paths::start(&self, &member, &services, &gateway_url, heard_reach, &stop.rest);
        let links = self.start_bot_links(&member, &services, &stop.rest);
        let agent = self.agent(&member, access, voter, handles.reports, &services, &links);
        // 4. Open the node to operators and bots.
        let admin = AdminHandles::new(handles.admin);
        let view = self.view(&member, &discord, &services, admin.clone(), &links);
        self.show(view, &member, &stop.rest);
        self.threads.spawn(self.endpoints.rest.share(&member, &stop.rest));
        self.let_bots_in(&member, bot_token, &services, links);
        // 5. Start the node's tasks.
        let group_reports =
            groups::ask(&member, self.own_groups(), heard_groups, stop.rest.clone());
        let tasks = join(committing, group_reports).map(drop);
        let upkeep = self.start_background_tasks(&member, tasks, &stop.rest);
        let pod = self.pod();
        let discord_rest = Arc::clone(&discord.rest);
        let watching = discord.watch(raft, stop.rest.clone());
        let permits = permits.run(stop.rest.clone());
        Ok(Node {
            #[cfg(feature = "simulation")]
            api: Arc::downgrade(&self.startup_status),
            services,
            http: self.http,
            http_addr: self.http_addr,
            endpoints: self.endpoints,
            handover: agent.handover(),
            agent: self.threads.spawn(agent.run(stop.agent.clone())),
            control,
            discord: tokio::spawn(vital("the task that asks Discord", watching)),
            upkeep,
            history: None,
            permits: self.threads.spawn(vital("the task that gets identify permits", permits)),
            token,
            discord_rest,
            draining: admin.draining,
            admin: admin.server,
            leave: admin.leave,
            pod,
            stop,
            member,
            _threads: self.threads,
        })
    }

    /// Waits until shards can start. Returns how they connect, and the token of consumers.
    async fn wait_for_discord(
        &self,
        member: &ClusterMember,
        discord: &mut DiscordApi,
        waiting: &watch::Sender<Option<Waiting>>,
    ) -> Result<(gateway::GatewayOptions, Option<Token>), NodeError> {
        let url = tokio::select! {
            settled = Box::pin(discord.learn_about_bot(&member.raft, waiting)) => settled?,
            ended = member.ended() => return Err(ended),
        };
        let gateway = connection(&self.config, &self.token, url)?;
        let interactions = self.endpoints.rest.interactions.clone();
        let gateway = gateway::GatewayOptions { interactions, ..gateway };
        let token = self.endpoints.bot_port.as_ref().map(|_| consumers::token(&self.config));
        Ok((gateway, token.transpose()?))
    }

    /// Starts the services. The returned future must run until `stop`.
    fn start_services(
        &self,
        member: &ClusterMember,
        discord: &DiscordApi,
        stop: &CancellationToken,
    ) -> (Services, impl Future<Output = ()> + Send + use<>) {
        let registry = ShardRegistry::default();
        let ipc = Ipc::new(ipc_options(member, &registry, self.handlers.clone()));
        let queries = Queries::start(self, member, &registry);
        let (kv, jobs, committing) = self.open_kv_and_jobs(member, stop);
        let resharder = resharder::start(self, member, &registry, discord.renews_sessions(), stop);
        let paths = Paths::serve(&member.transport);
        (Services { registry, ipc, queries, kv, jobs, resharder, paths }, committing)
    }

    /// Opens the key-value store and the job queue. The returned future must run until `stop`.
    fn open_kv_and_jobs(
        &self,
        member: &ClusterMember,
        stop: &CancellationToken,
    ) -> (Kv, Jobs, impl Future<Output = ()> + Send + use<>) {
        let (kv, committing) = kv::open(member, stop.clone());
        let heard = self.startup_status.clocks().heard;
        let options = jobs::Options {
            raft: member.raft.clone(),
            boot: member.boot,
            lease: member.lease.clone(),
            clock: Arc::new(ClusterTime::new(member.me, member.raft.members(), heard)),
        };
        let (jobs, working) = Jobs::new(options, stop.clone());
        self.workers.start(&jobs, &kv, &runtime::Handle::current());
        (kv, jobs, join(committing, working).map(drop))
    }

    /// This node's pod, if it may run on Kubernetes.
    fn pod(&self) -> Option<Pod> {
        let Config { name, kubernetes_api, service_account_dir, .. } = &self.config;
        let pod = Pod::named(name, kubernetes_api.clone(), service_account_dir.clone())?;
        tokio::spawn(stop::check_rights(pod.clone()));
        Some(pod)
    }

    /// Stops a member that can't run shards.
    async fn give_up(
        self,
        member: ClusterMember,
        raft: RaftHandle,
        control: JoinHandle<()>,
        stop: Stops,
        error: NodeError,
    ) -> NodeError {
        let is_member =
            !matches!(error, NodeError::Failed(_) | NodeError::Removed | NodeError::OldCopy(_));
        if is_member {
            // The cluster knows that this node is running, and would give it shards until it counts as lost.
            let stops = Command::StopNode { node: member.me, boot: member.boot };
            if let Err(error) = raft.propose_at_the_end(stops).await {
                warn!(%error, "could not tell the cluster that this node is stopping");
            }
        }
        stop.rest.cancel();
        let _ = control.await;
        self.http.stop().await;
        // These hold the store open, which has to be closed now.
        drop((raft, self.startup_status));
        if let NodeError::OldCopy(reason) = error {
            return member.set_aside(reason).await;
        }
        member.leave().await;
        error
    }

    fn view(
        &self,
        member: &ClusterMember,
        discord: &DiscordApi,
        Services { registry, queries, kv, jobs, resharder, paths, .. }: &Services,
        admin: AdminHandles,
        links: &BotLinks,
    ) -> NodeView {
        NodeView {
            me: member.me,
            name: self.config.name.clone(),
            raft: member.raft.clone(),
            lease: member.lease.clone(),
            admin: admin.server,
            leave: admin.leave,
            kv: kv.clone(),
            jobs: JobsApi::new(jobs, kv, member.raft.clone()),
            credentials: Arc::clone(&member.credentials),
            registry: registry.clone(),
            lookup: queries.lookup.clone(),
            peer_status: PeerStatus::new(member.me, member.transport.clone()),
            paths: paths.clone(),
            metrics: self.metrics.clone(),
            started: Instant::now(),
            health: HealthMonitor::new(
                member,
                &self.endpoints.rest,
                OwnGroups(self.consumers.clone()),
                self.endpoints.supervised.clone(),
                self.endpoints.copy_signs.clone(),
                registry.clone(),
                // `apolo dev` sets the flag by itself.
                discord.renews_sessions()
                    && !self.config.token.iter().any(|token| token.is_simulated()),
            ),
            core: NodeCore {
                raft: member.raft.clone(),
                ticks: member.ticks.clone(),
                space: member.space.clone(),
                vital: member.vital,
            },
            clocks: self.startup_status.clocks(),
            draining: admin.draining,
            shards_per_pod: self.config.shards_per_pod,
            learns_intents: self.config.takes_bots_intents,
            bot_port: self.endpoints.bot_port.as_ref().map(BotPort::shown),
            rest: self.endpoints.rest.own.clone(),
            resharder: resharder.clone(),
            output: self.endpoints.output.clone(),
            gateway: OwnGateway {
                address: self.endpoints.gateway.as_ref().map(|endpoint| endpoint.address),
                last_refusal: self
                    .endpoints
                    .gateway
                    .as_ref()
                    .map(|endpoint| endpoint.server.last_refusal()),
                backlogs: links.backlogs(),
                connections: self.endpoints.supervised.clone(),
                host: OwnHost::new(member.me, &self.config),
            },
        }
    }

    /// The background tasks, which run until `stop`.
    fn start_background_tasks(
        &self,
        member: &ClusterMember,
        committing: impl Future<Output = ()> + Send + 'static,
        stop: &CancellationToken,
    ) -> JoinHandle<()> {
        let raft = member.raft.clone();
        let stop = || stop.clone();
        let timeline = story::record_timeline(
            raft.clone(),
            self.startup_status.told(),
            self.config.profile,
            stop(),
        );
        let shard_target = target::watch(raft, member.me, self.config.shards_per_pod, stop());
        let committing = AbortOnDropHandle::new(
            self.threads.spawn(vital("the task that commits keys and jobs", committing)),
        );
        let upkeep = upkeep(self.metrics.clone(), self.config.data_dir.clone(), stop());
        tokio::spawn(vital(
            "the background task",
            join4(upkeep, shard_target, committing, timeline).map(drop),
        ))
    }

    /// Shows the node over HTTP and to the other nodes.
    fn show(&self, view: NodeView, member: &ClusterMember, stop: &CancellationToken) {
        let health = view.health.clone();
        health.start(member, &view, &self.config, self.startup_status.told(), &self.threads, stop);
        let signs = health.clone();
        let exchange = move |last_start| signs.exchange(last_start);
        let memory = HostMemory::new(self.config.hang_timeout, self.config.expect);
        control::place_bot_copies(&member.raft, &member.lease, memory, exchange, stop);
        if !self.config.runs_bot {
            control::decline_bot_copies(&member.raft, member.boot, stop);
        }
        let registry = view.registry.clone();
        let gateway = view.gateway.clone();
        self.startup_status.open(view);
        // Weak, because the status holds the transport, which in turn would hold the status.
        let shown = Arc::downgrade(&self.startup_status);
        let own_status = move || {
            shown.upgrade().map(|startup_status| startup_status.own_status()).unwrap_or_default()
        };
        let groups = self.own_groups();
        let output = self.endpoints.output.clone();
        peer_status::serve(
            &member.transport,
            registry,
            groups,
            gateway,
            health,
            output,
            own_status,
        );
    }

    fn own_groups(&self) -> OwnGroups {
        let has_port = self.endpoints.bot_port.is_some() || self.endpoints.gateway.is_some();
        OwnGroups(if has_port { self.consumers.clone() } else { None })
    }

    /// The copies of the shards' guilds, if the bot wants them.
    fn guilds(&self) -> Option<Guilds> {
        let wanted = self.config.guild_state && self.bot.introductions().is_some();
        wanted.then(|| Guilds::open(&self.config.data_dir))
    }

    fn agent(
        &self,
        member: &ClusterMember,
        DiscordAccess { gateway, permits, token }: DiscordAccess,
        voter: Voter,
        local: agent::LocalReports,
        services: &Services,
        links: &BotLinks,
    ) -> Agent {
        let options = agent::AgentOptions {
            me: member.me,
            boot: member.boot,
            bot: Arc::clone(&self.bot),
            gateway,
            permits: Arc::new(permits),
            lease: member.lease.clone(),
            transport: Some(member.transport.clone()),
            voter,
            local,
            registry: services.registry.clone(),
            ipc: services.ipc.clone(),
            lookup: services.queries.lookup.clone(),
            bots: runtime::Handle::current(),
            kv: services.kv.clone(),
            jobs: services.jobs.clone(),
            guilds: self.guilds(),
            health_check_interval: self.config.health_check_interval,
            shard_timeout: self.config.shard_timeout,
            token,
            backlogs: links.backlogs(),
            may_start: links.intents.as_ref().map(|intents| intents.may_start.clone()),
            learns_intents: self.config.takes_bots_intents,
        };
        Agent::new(member.raft.clone(), options)
    }
}

fn connection(
    config: &Config,
    token: &Token,
    url: String,
) -> Result<gateway::GatewayOptions, NodeError> {
    let intents = Intents::from_bits_truncate(config.intents.bits());
    let mut profile = IdentifyProfile::new(token, intents);
    if let Some(presence) = &config.presence {
        profile = profile.presence(presence::payload(presence));
    }
    let hosts = Hosts::of_api(&config.discord_api).with_gateway(&url)?;
    let options = gateway::GatewayOptions::new(ShardId(0), ShardTotal::ONE, profile, url);
    Ok(gateway::GatewayOptions {
        hosts,
        names_last_event: config.names_last_event,
        turns: Some(gateway::ReconnectTurns::default()),
        ..options
    })
}

/// Summarises metric samples, so that their memory stays bounded between two scrapes. Also measures the data directory,
/// because a scrape should not have to wait for that.
async fn upkeep(metrics: Option<Metrics>, directory: PathBuf, stop: CancellationToken) {
    let Some(metrics) = metrics else {
        return;
    };
    let mut measuring: Option<JoinHandle<()>> = None;
    while timeout(METRICS_FOLD_EVERY, stop.cancelled()).await.is_err() {
        metrics.fold();
        // Not awaited, because the disk may hang.
        if measuring.as_ref().is_none_or(JoinHandle::is_finished) {
            let directory = directory.clone();
            let size = metrics::gauge!("apolo_store_bytes");
            measuring = Some(spawn_blocking(move || size.set(bytes_in(&directory) as f64)));
        }
    }
}

/// The size of a data directory. Files that are deleted in the meantime count as empty.
pub(super) fn bytes_in(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    });
    bytes.sum()
}
