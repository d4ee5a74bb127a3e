//! Starts to watch the node's network paths, and lets REST requests take detours.

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use url::Url;

use super::{
    assemble::{Parts, Services},
    member::ClusterMember,
};
use crate::app::node::monitors::paths::PathMonitor;
use apolo_base::vital::vital;
use apolo_consensus::placement::GatewayReach;
use apolo_discord::gateway::api_origin;
use apolo_ports::paths::Probe;
use apolo_ports::proxy::serve_rest_detours;

const CHECKED: &str = "the node has accepted this URL earlier in its start";

/// The monitor runs until `stop`, on the node's own threads, so that a busy bot does not look like a broken path.
pub(super) fn start(
    parts: &Parts,
    member: &ClusterMember,
    Services { paths, registry, .. }: &Services,
    gateway_url: &str,
    planner: watch::Sender<GatewayReach>,
    stop: &CancellationToken,
) {
    let api = api_origin(&parts.config.discord_api).expect(CHECKED);
    serve_rest_detours(paths, &api, parts.token.clone()).expect(CHECKED);
    parts.endpoints.rest.paths.get_or_init(|| paths.clone());
    let monitor = PathMonitor {
        paths: paths.clone(),
        raft: member.raft.clone(),
        transport: member.transport.clone(),
        registry: registry.clone(),
        profile: parts.config.profile,
        planner,
    };
    let gateway = Probe::new(&Url::parse(gateway_url).expect(CHECKED));
    let watching = vital("the task that watches paths", monitor.run(gateway, Probe::new(&api)));
    parts.threads.spawn(stop.clone().run_until_cancelled_owned(watching));
}
