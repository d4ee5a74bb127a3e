"""Tells apolo about this process, by way of files. See `supervise/reports.rs`."""

from __future__ import annotations

import os
from time import monotonic

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

ALIVE_EVERY_SECONDS = 2.0
VALUE_BYTES = 8
# An interaction's webhook has a longer token.
POST_PATH = r"/api/(v\d+/)?(channels/\d+/messages|webhooks/\d+/[\w-]{1,100})"
# A message that is posted this long after the last event is probably no answer.
UNPROMPTED_AFTER_SECONDS = 2.0
UNPROMPTED_EVERY_SECONDS = 1.0

reported: set[str] = set()
# When each event loop that has had a connection has last run.
alive_at: dict[Any, float] = {}
unprompted_from = 0.0


def report(name: str, variable: str = "APOLO_REPORTS") -> None:
    """Creates an empty file. From these files, apolo explains why a bot has not connected."""
    folder, is_new = os.environ.get(variable), name not in reported
    reported.add(name)
    if not folder or not is_new:
        return
    try:
        open(os.path.join(folder, name), "w").close()
    except OSError:
        pass  # The bot works without the file.


def report_of_process(name: str) -> None:
    report(name, "APOLO_PROCESS_REPORTS")


def report_value(name: str, value: str) -> None:
    """Sets a report that can change. Each value overwrites the whole last one, so apolo never finds the file empty."""
    folder = os.environ.get("APOLO_PROCESS_REPORTS")
    if not folder:
        return
    try:
        file = os.open(os.path.join(folder, name), os.O_WRONLY | os.O_CREAT, 0o666)
        try:
            os.write(file, value.ljust(VALUE_BYTES).encode())
        finally:
            os.close(file)
    except OSError:
        pass  # The bot works without the file.


def report_life() -> None:
    """For `apolo health --bot`. See `alive.rs`. Clients may have their own event loops, and none may be blocked."""
    from asyncio import get_running_loop

    loop, name = get_running_loop(), f"alive-{os.getpid()}"

    def again() -> None:
        now = alive_at[loop] = monotonic()
        for closed in [it for it in alive_at.copy() if it.is_closed()]:
            alive_at.pop(closed, None)
        if all(now < at + 2 * ALIVE_EVERY_SECONDS for it, at in alive_at.copy().items() if it.is_running()):
            reported.discard(name)
            report(name, "APOLO_ALIVE_DIR")
        loop.call_later(ALIVE_EVERY_SECONDS, again)

    if loop not in alive_at:
        again()


def note_event() -> None:
    global unprompted_from
    unprompted_from = monotonic() + UNPROMPTED_AFTER_SECONDS


def note_post(method: str, path: str) -> None:
    """Reports a message that no event has caused."""
    from re import fullmatch

    global unprompted_from
    if monotonic() >= unprompted_from and method.upper() == "POST" and fullmatch(POST_PATH, path):
        unprompted_from = monotonic() + UNPROMPTED_EVERY_SECONDS
        reported.discard("posted")
        report_of_process("posted")
