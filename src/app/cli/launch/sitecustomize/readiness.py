"""Knows when a client is ready for events."""

from __future__ import annotations

from contextvars import ContextVar
from time import monotonic

from .exits import is_exiting

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# Some ready listeners never end.
READY_SECONDS_MAX = 5.0
READY_POLL_SECONDS = 0.01
# How long errors of a start's tasks count once a client is ready. This outlasts a deploy's trial.
FOLLOWS_SECONDS = 15.0


class Readiness:
    """A client of a known library is starting until the listeners of its first ready event have finished."""

    def __init__(self) -> None:
        self.is_starting = True
        self.ready_at = 0.0
        # The tasks of the ready listeners.
        self.tasks: list[Any] = []
        self.hooks: list[Callable[[], None]] = []

    def has_just_started(self) -> bool:
        return self.is_starting or monotonic() < self.ready_at + FOLLOWS_SECONDS

    def watch_tasks(self) -> None:
        """Polls, because the library may create more tasks, and because the bot would see a task that waits."""
        from asyncio import get_running_loop

        loop = get_running_loop()
        deadline = loop.time() + READY_SECONDS_MAX

        def check() -> None:
            self.tasks = [task for task in self.tasks if task and not task.done()]
            if self.tasks and loop.time() < deadline:
                loop.call_later(READY_POLL_SECONDS, check)
            elif not is_exiting():
                self.is_starting, self.ready_at, self.tasks = False, monotonic(), []
                while self.hooks:
                    self.hooks.pop()()

        loop.call_later(READY_POLL_SECONDS, check)


# That of the client which the present task connects. A process can have several.
connecting: ContextVar[Readiness | None] = ContextVar("apolo", default=None)
