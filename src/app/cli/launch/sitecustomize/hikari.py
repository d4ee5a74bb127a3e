"""Adapts hikari."""

from __future__ import annotations

from .environment import BUCKETS, PAUSE_SECONDS
from .readiness import Readiness, connecting, report_failure
from .redirect import GATEWAY_HOST
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Any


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
        listeners = dispatch(manager, event, *args, **options)
        readiness = connecting.get()
        if type(event).__name__ == "StartingEvent":
            connecting.set(Readiness())
        elif readiness and type(event).__name__ == "StartedEvent":
            readiness.tasks.append(listeners)
            readiness.watch_tasks()
        elif type(event).__name__ == "ExceptionEvent" and type(event.failed_event).__name__ == "StartedEvent":
            report_failure(event.exception)
        return listeners
