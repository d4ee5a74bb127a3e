"""Sends requests for Discord's REST API and gateway to the node at APOLO_GATEWAY_URL, and changes no other request.

discord.py, its forks and hikari all use aiohttp. A request gets the node's address before aiohttp connects, so the
`Host` header names the node.
"""

from __future__ import annotations

import os
import sys

from .environment import BOT_SHARD, NODE_URL, START_ID
from .readiness import connecting
from .reports import note_post, report, report_life, report_of_process
from .signals import report_bot_process
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any

REST_HOST = r"((canary|ptb)\.)?discord(app)?\.com"
GATEWAY_HOST = r"gateway(-[a-z0-9-]+)?\.discord\.gg"


def redirect(module: ModuleType) -> None:
    """Changes aiohttp's `ClientRequest`, which is behind every request and every WebSocket."""
    node = module.URL(NODE_URL)
    initialize = module.ClientRequest.__init__

    @replaces(module.ClientRequest, "__init__")
    def initialize_for_node(self: Any, method: str, url: Any, *args: Any, **options: Any) -> None:
        headers = options.get("headers") or {}
        if goes_to_node(node, url, is_websocket="Upgrade" in headers):
            url = module.URL(f"{node.origin()}{url.raw_path_qs}", encoded=True)
            if "Upgrade" in headers and not url.path.startswith("/apolo/"):
                if START_ID:
                    url = url.update_query(apolo_start=START_ID, **name_process())
                readiness = connecting.get()
                if not readiness:
                    report_of_process("unknown")
                elif readiness.is_starting:
                    url = url.update_query(apolo_starting=1)
            note_post(method, url.raw_path)
            # These were chosen for a connection to Discord.
            headers.pop("Host", None)
            options["proxy"] = None
        initialize(self, method, url, *args, **options)


def name_process() -> dict[str, object]:
    """Lets the node tell whether two clients may run the same code. Threads share their file, so all are 0."""
    from zlib import crc32

    entry = os.fsencode(getattr(sys.modules.get("__main__"), "__file__", None) or "")
    return {"apolo_pid": os.getpid(), "apolo_thread": 0, "apolo_entry": f"{crc32(entry):08x}"}


def goes_to_node(node: Any, url: Any, is_websocket: bool) -> bool:
    """Whether a request belongs to the node. If so, `apolo exec` is told of it."""
    from re import fullmatch

    host = url.host or ""
    is_node = (host, url.port) == (node.host, node.port)
    if is_websocket:
        # A node behind a TLS proxy may call itself ws://HOST, which must not send the token to port 80.
        is_node_without_port = host == node.host and url.is_default_port() and url.path == "/" and "v" in url.query
        goes = is_node or is_node_without_port or bool(fullmatch(GATEWAY_HOST, host))
    else:
        goes = (is_node or bool(fullmatch(REST_HOST, host))) and url.raw_path.startswith("/api/")
    if goes:
        report("gateway" if is_websocket else "rest")
    if goes and is_websocket:
        report_bot_process()
    if goes and is_websocket and os.environ.get("APOLO_ALIVE_DIR"):
        report_life()
    if goes and is_websocket and BOT_SHARD:
        # Under `--bot-shards`, only the first process should connect.
        report_of_process(f"connects-{os.getpid()}")
        if os.environ.get("APOLO_FIRST_PROCESS") not in (None, str(os.getpid())):
            report_of_process("launched")
    return goes
