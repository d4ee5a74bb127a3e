"""Adapts hikari."""

from __future__ import annotations

from .environment import BUCKETS, PAUSE_SECONDS
from .failures import StartWork, report_failure
from .readiness import Readiness, connecting
from .redirect import GATEWAY_HOST
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any

START_EVENTS = ("StartingEvent", "StartedEvent")


def adapt_hikari(module: ModuleType) -> None:
    """hikari pauses only for lack of buckets. The node's answer has enough, but a REST proxy passes Discord's on."""
    from re import fullmatch

    try:
        rest, start = module.rest_impl.RESTClientImpl, module.GatewayBot.start
        fetch = rest.fetch_gateway_bot_info
    except AttributeError:
        return
    is_default = False

    @replaces(module.GatewayBot, "start")
    async def note_and_start(bot: Any, **options: Any) -> None:
        nonlocal is_default
        is_default = options.get("startup_window_delay", PAUSE_SECONDS) == PAUSE_SECONDS
        await start(bot, **options)

    @replaces(rest, "fetch_gateway_bot_info")
    async def fetch_with_buckets(client: Any) -> Any:
        gateway = await fetch(client)
        try:
            if is_default and fullmatch(f"wss://{GATEWAY_HOST}/?", gateway.url):
                gateway.session_start_limit.max_concurrency = BUCKETS
        except AttributeError:
            pass  # This version keeps its pauses.
        return gateway


def watch_started_event(module: ModuleType) -> None:
    """For this event, hikari's `dispatch` returns one future for all listeners. One task dispatches both events."""
    try:
        dispatch = module.EventManagerBase.dispatch
    except AttributeError:
        return

    @replaces(module.EventManagerBase, "dispatch")
    def dispatch_and_watch(manager: Any, event: Any, *args: Any, **options: Any) -> Any:
        name = type(event).__name__
        if name == "StartingEvent":
            connecting.set(Readiness())
        elif name == "ExceptionEvent" and type(event.failed_event).__name__ in START_EVENTS:
            report_failure(event.exception)
        readiness = connecting.get()
        if not readiness or name not in START_EVENTS:
            return dispatch(manager, event, *args, **options)
        with StartWork(readiness):
            listeners = dispatch(manager, event, *args, **options)
        if name == "StartedEvent":
            readiness.tasks.append(listeners)
            readiness.watch_tasks()
        return listeners
