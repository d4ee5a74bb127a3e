"""Installs all hooks."""

from __future__ import annotations

import os
import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec

from .children import adapt_subprocess, mark_first_process, pass_on_to_children
from .connections import follow_connections
from .discord_py import adapt_discord_py
from .environment import BOT_SHARD, FOLDER, NODE_URL
from .exits import run_exit_hooks
from .hikari import adapt_hikari, watch_started_event
from .ports import follow_ports
from .redirect import redirect
from .reports import alive_at, report
from .signals import follow_signal_handlers
from .wrappers import AdaptOnImport, before

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType


def adapt() -> None:
    adapters: dict[str, Callable[[ModuleType], None]] = {
        "aiohttp.client_reqrep": redirect,
        "aiohttp.client_ws": follow_connections,
        "socket": follow_ports,
        "subprocess": adapt_subprocess,
        **dict.fromkeys(["discord", "disnake", "nextcord"], adapt_discord_py),
        "hikari.impl.gateway_bot": adapt_hikari,
        "hikari.impl.event_manager_base": watch_started_event,
    }
    for name in adapters.keys() & sys.modules.keys():
        adapters[name](sys.modules[name])
    sys.meta_path.insert(0, AdaptOnImport(adapters))
    # These end the process without `atexit`. The other forms of `exec` call them.
    for name in ("execv", "execve", "_exit"):
        before(os, name, run_exit_hooks)
    os.register_at_fork(after_in_child=alive_at.clear)
    follow_signal_handlers()
    pass_on_to_children()
    if BOT_SHARD:
        mark_first_process()
    report(f"loaded/{os.getpid()}")


def run_hidden_sitecustomize() -> None:
    """Runs the `sitecustomize` that Python would have found without this one."""
    sys.path[:] = [entry for entry in sys.path if os.path.abspath(entry) != FOLDER]
    spec = PathFinder.find_spec("sitecustomize")
    if spec and spec.loader:
        module = sys.modules["sitecustomize"] = module_from_spec(spec)
        spec.loader.exec_module(module)


if NODE_URL:
    adapt()
run_hidden_sitecustomize()
