"""What the user's bot needs, in a Deployment of its own or as a sidecar."""

import re
from collections.abc import Iterator
from urllib.parse import urlsplit

from .manifests import BOT, Manifests, Object, labels_of, port_of, title
from .network import connects, opens, policies_of
from .rules import GATEWAY_PORT, WEBSOCKET_API_PORT, rule

# The variables that hold an address of the nodes, with the setting that makes the nodes listen there.
ADDRESSES = {
    "DISCORD_API_URL": "APOLO_GATEWAY_ADDR",
    "DISCORD_GATEWAY_URL": "APOLO_GATEWAY_ADDR",
    "APOLO_BOT_URL": "APOLO_BOT_ADDR",
}

# Addresses for documentation, which stand for Discord's voice servers. They are only compared with the policies.
PUBLIC_ADDRESSES = ("203.0.113.7", "2001:db8::7")
VOICE_PORTS = ((443, "TCP"), (2053, "TCP"), (8443, "TCP"), (19300, "UDP"), (50001, "UDP"), (65535, "UDP"))

# What the binary does: the default of --backlog-size, how many of them a node may fill, and its shards' queues.
BACKLOG_SIZE = "32MiB"
BACKLOGS_MAX = 8
QUEUE_BYTES_MAX = 128 << 20


@rule
def bots_reach_the_gateway(m: Manifests) -> Iterator[str]:
    """The address, the Service, the node's setting and two policies must agree, or the bot's login times out."""
    services = {it["metadata"]["name"]: it for it in m.of("Service")}
    for bot in m.of("Deployment"):
        [container] = bot["spec"]["template"]["spec"]["containers"]
        urls = {it["name"]: urlsplit(it["value"]) for it in container["env"] if it["name"] in ADDRESSES}
        if "DISCORD_API_URL" not in urls or urls["DISCORD_API_URL"].path != "/api":
            yield f"{title(bot)} has no DISCORD_API_URL that ends with /api"
        if "exec" in container.get("command", []):
            # `apolo exec` redirects these two to the pods.
            del urls["DISCORD_API_URL"], urls["DISCORD_GATEWAY_URL"]
        for name, url in urls.items():
            service = services.get(url.hostname, {}).get("spec", {})
            targets = [port_of(m.node, it["targetPort"]) for it in service.get("ports", []) if it["port"] == url.port]
            if targets != [(url.port, "TCP")] or service.get("publishNotReadyAddresses"):
                yield f"{name} of {title(bot)} is {url.geturl()}, and no Service leads from there to ready nodes"
            elif m.settings().get(ADDRESSES[name]) != f"[::]:{url.port}":
                yield f"{name} of {title(bot)} has port {url.port}, and {ADDRESSES[name]} is not [::]:{url.port}"
            elif not connects(m, labels_of(bot), m.labels, url.port):
                yield f"a NetworkPolicy keeps {title(bot)} from port {url.port} of the nodes"


@rule
def only_labelled_pods_reach_the_gateway(m: Manifests) -> Iterator[str]:
    """The port is not encrypted, and a node forwards webhook requests to Discord without a token."""
    for policy in policies_of(m, m.labels):
        for opening in policy["spec"].get("ingress", []):
            labelled = [peer.get("podSelector", {}).get("matchLabels") for peer in opening.get("from", [{}])]
            for port in (GATEWAY_PORT, WEBSOCKET_API_PORT):
                if opens(opening, port, "TCP") and not (labelled and all(labelled)):
                    yield f"{title(policy)} opens port {port} to more than labelled pods"
    gateways = [it for it in m.of("Service") if any(port["port"] == GATEWAY_PORT for port in it["spec"]["ports"])]
    for ingress in m.of("Ingress"):
        paths = [path for host in ingress["spec"]["rules"] for path in host["http"]["paths"]]
        if {path["backend"]["service"]["name"] for path in paths} & {it["metadata"]["name"] for it in gateways}:
            yield f"{title(ingress)} leads to the Service of port {GATEWAY_PORT}"


@rule
def one_process_runs_the_bot(m: Manifests) -> Iterator[str]:
    """Without spares, each new process takes the events away from the running one, whose timers go on."""
    for bot in m.of("Deployment"):
        if bot["spec"].get("replicas", 1) > 1 and not has_spares(m):
            yield f"{title(bot)} has {bot['spec']['replicas']} replicas, and APOLO_SPARES is not on"
        if m.sidecar:
            yield f"{title(bot)} runs the bot, and so do sidecars"


@rule
def updates_of_the_bot_fit_the_takeover(m: Manifests) -> Iterator[str]:
    """Two processes run side by side only under start-first, where the new one needs the old one until it has its
    guilds. A spare gets none until the old one ends."""
    starts_first = m.settings().get("APOLO_DEPLOY") == "start-first"
    for bot in m.of("Deployment"):
        strategy = bot["spec"].get("strategy", {})
        rolling = strategy.get("rollingUpdate", {})
        recreates = strategy.get("type") == "Recreate"
        if recreates and rolling:
            yield f"{title(bot)} has rollingUpdate with Recreate, which Kubernetes refuses"
        if not starts_first:
            if not recreates:
                yield f"{title(bot)} starts the new process beside the old one, and APOLO_DEPLOY is not start-first"
            continue
        if has_spares(m):
            yield f"{title(bot)} waits for a new process, which as a spare waits for the old one"
        if recreates or rolling.get("maxUnavailable") != 0:
            yield f"{title(bot)} stops the old process before the new one runs"
        [container] = bot["spec"]["template"]["spec"]["containers"]
        if "readinessProbe" not in container and bot["spec"].get("minReadySeconds", 0) < 10:
            yield f"{title(bot)} has neither a readiness probe nor 10 s for the new process to start"


def has_spares(m: Manifests) -> bool:
    return m.settings().get("APOLO_SPARES", "off").lower() in ("on", "true", "yes", "1")


@rule
def bots_can_write_temporary_files(m: Manifests) -> Iterator[str]:
    """The image is read-only, and programs such as ffmpeg and Python's tempfile need a directory."""
    for name, pod, container in m.containers():
        writable = {it["name"] for it in pod.get("volumes", []) if "emptyDir" in it}
        mounts = [it for it in container.get("volumeMounts", []) if it["name"] in writable and not it.get("readOnly")]
        if container["name"] == BOT and not any(it["mountPath"] == "/tmp" for it in mounts):
            yield f"{name} has no writable /tmp"


@rule
def voice_is_open_or_closed(m: Manifests) -> Iterator[str]:
    """A call needs a WebSocket and UDP, on ports that Discord chooses. If some are closed, some calls are silent."""
    closed = voice_ports_closed(m)
    if closed and len(closed) != len(PUBLIC_ADDRESSES) * (len(VOICE_PORTS) - 1):
        yield f"the bot reaches neither all voice ports nor only port 443; closed are {', '.join(closed)}"


def voice_ports_closed(m: Manifests) -> list[str]:
    bot: Object = next(iter(m.of("Deployment")), m.workload)
    return [
        f"{port}/{protocol} of {address}"
        for address in PUBLIC_ADDRESSES
        for port, protocol in VOICE_PORTS
        if not connects(m, labels_of(bot), address, port, protocol)
    ]


@rule
def backlogs_fit_in_memory(m: Manifests) -> Iterator[str]:
    """When the bot is away, all nodes fill their backlogs at once, and would all be killed at their limit. Half of the
    limit stays for the replicated state and the shards."""
    needed = BACKLOGS_MAX * size(m.settings().get("APOLO_BACKLOG_SIZE", BACKLOG_SIZE)) + QUEUE_BYTES_MAX
    limit = m.node.get("resources", {}).get("limits", {}).get("memory")
    if limit and 2 * needed > size(limit):
        yield f"waiting events may take {needed >> 20} MiB, more than half of the limit of {limit}"


def size(text: str) -> int:
    """The bytes of a size such as 32MiB or 1Gi."""
    number, unit = re.fullmatch(r"(\d+)(?:([KMG])iB?)?", text).groups()
    return int(number) << {None: 0, "K": 10, "M": 20, "G": 30}[unit]
