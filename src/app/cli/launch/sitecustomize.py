"""`apolo exec` has Python load this file before the bot, in every process.

It sends requests for Discord's REST API and gateway to the node at APOLO_GATEWAY_URL, and changes no other request.
discord.py, its forks and hikari all use aiohttp. A request gets the node's address before aiohttp connects, so the
`Host` header names the node.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import module_from_spec

# Every Python process loads this file, and importing `typing` would slow their start.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any

FOLDER = os.path.dirname(os.path.abspath(__file__))
NODE_URL = os.environ.get("APOLO_GATEWAY_URL")
REST_HOST = r"((canary|ptb)\.)?discord(app)?\.com"
GATEWAY_HOST = r"gateway(-[a-z0-9-]+)?\.discord\.gg"
REQUEST_MODULE = "aiohttp.client_reqrep"

reported: set[str] = set()


class RedirectOnImport:
    """An import hook that calls `redirect` once the program has imported aiohttp. Most processes never do."""

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name != REQUEST_MODULE:
            return None
        later = sys.meta_path[sys.meta_path.index(self) + 1 :]
        specs = (finder.find_spec(name, path, target) for finder in later if hasattr(finder, "find_spec"))
        spec: Any = next(filter(None, specs), None)
        if spec is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_redirect(module: ModuleType) -> None:
            execute(module)
            # The loader of a zip file serves all its modules.
            if module.__name__ == REQUEST_MODULE:
                redirect(module)

        spec.loader.exec_module = execute_and_redirect
        return spec  # type: ignore[no-any-return]


def redirect(module: ModuleType) -> None:
    """Changes aiohttp's `ClientRequest`, which is behind every request and every WebSocket."""
    node = module.URL(NODE_URL)
    initialize = module.ClientRequest.__init__

    def initialize_for_node(self: Any, method: str, url: Any, *args: Any, **options: Any) -> None:
        headers = options.get("headers") or {}
        if goes_to_node(node, url, is_websocket="Upgrade" in headers):
            url = module.URL(f"{node.origin()}{url.raw_path_qs}", encoded=True)
            # These were chosen for a connection to Discord.
            headers.pop("Host", None)
            options["proxy"] = None
        initialize(self, method, url, *args, **options)

    module.ClientRequest.__init__ = initialize_for_node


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
    return goes


def report(name: str) -> None:
    """Creates an empty file beside this one. From these files, `apolo exec` explains why a bot has not connected."""
    if name in reported:
        return
    reported.add(name)
    try:
        open(os.path.join(FOLDER, name), "w").close()
    except OSError:
        pass  # The bot works without the file.


def run_hidden_sitecustomize() -> None:
    """Runs the `sitecustomize` that Python would have found without this one."""
    sys.path[:] = [entry for entry in sys.path if os.path.abspath(entry) != FOLDER]
    spec = PathFinder.find_spec("sitecustomize")
    if spec and spec.loader:
        module = sys.modules["sitecustomize"] = module_from_spec(spec)
        spec.loader.exec_module(module)


if NODE_URL and REQUEST_MODULE in sys.modules:
    redirect(sys.modules[REQUEST_MODULE])
elif NODE_URL:
    sys.meta_path.insert(0, RedirectOnImport())
run_hidden_sitecustomize()
