"""Runs the bot's handlers, so that whatever they do costs only their own job, event or message."""

from __future__ import annotations

import asyncio
import inspect
import logging
import time
from collections.abc import Callable
from typing import Any

log = logging.getLogger("apolo_client")

TICK = 1.0
# A node pings every 10 s, and disconnects after 30 s without an answer. So a shorter block costs no connection.
BLOCKED_MIN = 20.0
# How long a block counts as the reason for the end of a connection.
REASON_MAX = 5.0


def start(handler: Callable[..., Any], *arguments: Any) -> asyncio.Task[Any]:
    """Calls a handler in a task of its own."""

    async def call() -> Any:
        result = handler(*arguments)
        return await result if inspect.isawaitable(result) else result

    return asyncio.create_task(call())


async def result_of(handling: asyncio.Task[Any]) -> Any:
    """What a handler has returned. If it ends in any other way, this raises an `Exception`.

    So a `CancelledError` from here means that the caller is cancelled, as when the program ends. The caller must then
    report nothing, so that another process gets the work.
    """
    try:
        await asyncio.wait({handling})
    except asyncio.CancelledError:
        handling.cancel()
        raise
    try:
        return handling.result()
    except (Exception, KeyboardInterrupt, SystemExit):
        raise
    except asyncio.CancelledError as error:
        raise RuntimeError("the handler was cancelled") from error
    except BaseException as error:
        raise RuntimeError(f"the handler raised {type(error).__name__}") from error


class BlockWatch:
    """Notices that the event loop has stood still. Without this, a process only sees that its connection has ended."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._last = now()
        self._block: tuple[str, float] | None = None

    async def run(self) -> None:
        while True:
            await asyncio.sleep(TICK)
            self.reason()

    def reason(self) -> str | None:
        """A sentence about a block that has just ended, if there was one."""
        now = self._now()
        if now - self._last >= BLOCKED_MIN:
            self._block = f"this process was blocked for {now - self._last:.0f} s", now
            advice = "A node waits 30 s, and then gives its jobs and events to others. Use asyncio.to_thread"
            log.warning("%s, probably by a handler that does not await. %s", self._block[0], advice)
        self._last = now
        return self._block[0] if self._block and now - self._block[1] < REASON_MAX else None
