"""Reports errors in the work of a client's start: in its first ready listeners, and in tasks that it does not await.

The library only logs such an error, so the bot would go on without its commands.
"""

from __future__ import annotations

from contextvars import ContextVar

from .readiness import Readiness
from .reports import report_of_process
from .wrappers import disguise, replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The errors that show broken code. A parser's subclass of `SyntaxError` does not.
CODE_ERRORS = {
    *("ImportError", "ModuleNotFoundError", "ExtensionNotFound"),
    *("SyntaxError", "IndentationError", "TabError"),
    *("NameError", "UnboundLocalError"),
}
# How long the bot has to take the error of a task, as it does if it awaits that task.
TAKES_ERROR_SECONDS = 0.1

# The client whose start the present task works for. The tasks of an event's handlers have none.
starting_for: ContextVar[Readiness | None] = ContextVar("apolo_start", default=None)
followed_owners: set[object] = set()


class StartWork:
    """A `with` block that follows the tasks which are created in it, and those which these create."""

    def __init__(self, readiness: Readiness) -> None:
        self.readiness = readiness

    def __enter__(self) -> None:
        import asyncio

        follow_tasks(type(asyncio.get_running_loop()), "create_task")
        follow_tasks(asyncio, "gather")
        self.earlier = starting_for.get()
        starting_for.set(self.readiness)

    def __exit__(self, *_: object) -> None:
        starting_for.set(self.earlier)


def is_start_work() -> bool:
    readiness = starting_for.get()
    return readiness is not None and readiness.has_just_started()


def follow_tasks(owner: Any, name: str) -> None:
    """Follows a function's results. asyncio logs the error of a task only when that is dropped, which may be never."""
    if owner in followed_owners:
        return
    followed_owners.add(owner)
    create = getattr(owner, name)

    def check(task: Any) -> None:
        # `exception()` would take the error, and asyncio would no longer log it.
        if getattr(task, "_log_traceback", False):
            report_failure(task._exception)

    def check_soon(task: Any) -> None:
        if getattr(task, "_log_traceback", False) and is_start_work():
            task.get_loop().call_later(TAKES_ERROR_SECONDS, check, task)

    @replaces(owner, name)
    def create_and_follow(*args: Any, **options: Any) -> Any:
        task = create(*args, **options)
        if is_start_work():
            task.add_done_callback(check_soon)
        return task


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
    """Reports only the type of an error, because its message may hold a secret."""
    causes = [error]
    while causes[-1].__cause__ and causes[-1].__cause__ not in causes:
        causes.append(causes[-1].__cause__)
    names = [type(it).__name__ for it in causes]
    broken = [it for it in names if it in CODE_ERRORS]
    report_of_process(f"broken-{broken[-1]}" if broken else f"raised-{names[-1]}")
