"""The Compose files: the bot is a container of its own, and reaches every node under one name."""

from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from .manifests import Loader, Object
from .rules import GATEWAY_PORT, HTTP_PORT


def checks(directory: Path) -> Iterator[tuple[str, Iterator[str]]]:
    def services(file: str) -> Object:
        return yaml.load((directory / file).read_text(), Loader)["services"]

    nodes = {name: it for name, it in services("compose.yaml").items() if name.startswith("node-")}
    yield "compose: the bot reaches every node", unreached(services("compose.app.yaml")["app"], nodes)
    yield "compose: the discord.js bot reaches its node", unreached_alone(services("discordjs/compose.yaml"))
    others = [services("discordjs/compose.yaml")["apolo"], services("own-image/compose.yaml")["bot"]]
    graces = (it.get("stop_grace_period") for it in [*nodes.values(), *others])
    yield "compose: a node has 90 s to stop", (f"a node has {it}" for it in graces if it != "90s")
    yield "compose: only a published port 3000 has an address", misaddressed(*nodes.values(), *others)


def misaddressed(*nodes: Object) -> Iterator[str]:
    """A published port does not reach the container's loopback. On the host's network, any other address is public."""
    for node in nodes:
        is_published = any(port.endswith(f":{HTTP_PORT}") for port in node.get("ports", []))
        address = node["environment"].get("APOLO_HTTP_ADDR")
        if address != (f"0.0.0.0:{HTTP_PORT}" if is_published else None):
            yield f"a node with the ports {node.get('ports', [])} has APOLO_HTTP_ADDR {address}"


def unreached_alone(services: Object) -> Iterator[str]:
    url = urlsplit(services["bot"]["environment"]["DISCORD_API_URL"])
    for name, service in services.items():
        if "network_mode" in service:
            yield f"{name} has a network_mode, so it is not on the project's network"
        if any(it.endswith(f":{url.port}") for it in service.get("ports", [])):
            yield f"{name} publishes port {url.port}, which is not encrypted"
    if services.get(url.hostname, {}).get("environment", {}).get("APOLO_GATEWAY_ADDR") != f"[::]:{url.port}":
        yield f"no service {url.hostname} listens on [::]:{url.port}"


def unreached(bot: Object, nodes: dict[str, Object]) -> Iterator[str]:
    if "network_mode" in bot:
        yield "the bot has a network_mode, so it loses its network together with one node"
    urls = [urlsplit(bot["environment"][name]) for name in ("DISCORD_API_URL", "DISCORD_GATEWAY_URL")]
    for name, node in nodes.items():
        for url in urls:
            if url.hostname not in node.get("networks", {}).get("default", {}).get("aliases", []):
                yield f"{name} does not have the alias {url.hostname}"
            if node["environment"].get("APOLO_GATEWAY_ADDR") != f"[::]:{url.port}":
                yield f"{name} does not listen on [::]:{url.port}"
        if any(it.endswith(f":{GATEWAY_PORT}") for it in node.get("ports", [])):
            yield f"{name} publishes port {GATEWAY_PORT}, which is not encrypted"
