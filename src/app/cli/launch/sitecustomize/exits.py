"""Tells how the process ends, and runs hooks before it does."""

from __future__ import annotations

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

exit_hooks: list[Callable[[], None]] = []


def is_exiting() -> bool:
    """Whether asyncio is cancelling all tasks, so that no further handler starts."""
    return isinstance(sys.exc_info()[1], (SystemExit, KeyboardInterrupt))


def run_exit_hooks(*args: Any, **options: Any) -> None:
    for hook in exit_hooks:
        hook()
