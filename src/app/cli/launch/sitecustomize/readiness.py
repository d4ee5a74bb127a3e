"""Knows when a client is ready for events, and reports an error of its ready listeners."""

from __future__ import annotations

from contextvars import ContextVar

from .exits import is_exiting
from .reports import report_of_process
from .wrappers import disguise

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# Some ready listeners never end.
READY_SECONDS_MAX = 5.0
READY_POLL_SECONDS = 0.01
# The errors of a ready listener that show broken code. A parser's subclass of `SyntaxError` does not.
CODE_ERRORS = {
    *("ImportError", "ModuleNotFoundError", "ExtensionNotFound"),
    *("SyntaxError", "IndentationError", "TabError"),
    *("NameError", "UnboundLocalError"),
}


class Readiness:
    """A client of a known library is starting until the listeners of its first ready event have finished."""

    def __init__(self) -> None:
        self.is_starting = True
        # The tasks of the ready listeners.
        self.tasks: list[Any] = []
        self.hooks: list[Callable[[], None]] = []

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
                self.is_starting, self.tasks = False, []
                while self.hooks:
                    self.hooks.pop()()

        loop.call_later(READY_POLL_SECONDS, check)


# That of the client which the present task connects. A process can have several.
connecting: ContextVar[Readiness | None] = ContextVar("apolo", default=None)


def with_failure_report(listener: Any) -> Any:
    """The library catches the listener's error, and the bot may handle it."""

    async def run(*args: Any, **options: Any) -> Any:
        try:
            return await listener(*args, **options)
        except Exception as error:
            report_failure(error)
            # The bot's log should not show this function.
            error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
            raise

    disguise(run, listener)
    return run


def report_failure(error: BaseException) -> None:
    """Reports only the type of a ready listener's error, because its message may hold a secret."""
    causes = [error]
    while causes[-1].__cause__ and causes[-1].__cause__ not in causes:
        causes.append(causes[-1].__cause__)
    names = [type(it).__name__ for it in causes]
    broken = [it for it in names if it in CODE_ERRORS]
    report_of_process(f"broken-{broken[-1]}" if broken else f"raised-{names[-1]}")
