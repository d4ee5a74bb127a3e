"""Reports the files that the bot writes or holds in memory."""

from __future__ import annotations

import os
import sys
from time import monotonic

from .reserved import halt_at, reserved
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The most written files that a process reports.
WRITES_MAX = 1000
# The most files whose last reading it remembers. A bot reads its data early.
READS_MAX = 10_000
# A bot that replaces a file this long after it has read it holds the file in memory.
HELD_AFTER_SECONDS = 5.0

# When each file was last read.
read_at: dict[str, float] = {}


def follow_files() -> None:
    """Reports the files that this process writes, and those that it holds in memory."""
    folder = os.environ.get("APOLO_PROCESS_REPORTS")
    if not folder or not hasattr(sys, "addaudithook"):
        return
    writes, held = (os.path.abspath(os.path.join(folder, name)) for name in ("writes", "held"))
    listed: dict[str, set[str]] = {writes: set(), held: set()}

    def add(name: str, path: str) -> None:
        if path in listed[name] or len(listed[name]) >= WRITES_MAX:
            return
        # This fails until the bot has connected, so no build counts.
        descriptor = os.open(name, os.O_WRONLY | os.O_APPEND | (os.O_CREAT if name == held else 0), 0o666)
        try:
            listed[name].add(path)
            os.write(descriptor, f"{os.path.realpath(path) if name == held else path}\n".encode())
        finally:
            os.close(descriptor)

    def use(path: str, flags: int) -> None:
        if flags & os.O_TRUNC:
            if reserved:
                halt_at(os.path.realpath(path))
        elif not flags & os.O_WRONLY:
            note_reading(path)
        if flags & (os.O_WRONLY | os.O_RDWR):
            add(writes, path)
        if flags & os.O_TRUNC and path in read_at and monotonic() > read_at[path] + HELD_AFTER_SECONDS:
            add(held, path)

    def audit(event: str, args: tuple[Any, ...]) -> None:
        if event not in {"open", "os.rename", "sqlite3.connect"}:
            return
        try:
            path = os.path.abspath(os.fsdecode(args[1 if event == "os.rename" else 0]))
            if path not in listed and not path.endswith((".py", ".pyc")):
                use(path, args[2] if event == "open" else os.O_WRONLY | (os.O_TRUNC if event == "os.rename" else 0))
        except Exception:
            return  # An error here would fail the bot's own call.

    try:
        with open(os.path.join(folder, "reserved"), encoding="utf-8") as file:
            reserved.extend(file.read().split("\n"))
    except OSError:
        pass  # Only the new process of a deploy may have the file.
    sys.addaudithook(audit)
    follow_missing_files(os.path, "exists", "isfile")


def follow_missing_files(owner: Any, *names: str) -> None:
    """A bot that finds no file starts with empty data, which it may hold just the same."""

    def follow(check: Any) -> Any:
        def check_and_note(*args: Any, **options: Any) -> Any:
            is_there = check(*args, **options)
            if not is_there and args:
                try:
                    note_reading(os.path.abspath(os.fsdecode(args[0])))
                except (OSError, TypeError, ValueError):
                    pass  # That is no path.
            return is_there

        return check_and_note

    for name in names:
        replaces(owner, name)(follow(getattr(owner, name)))


def note_reading(path: str) -> None:
    if not path.endswith((".py", ".pyc")) and (len(read_at) < READS_MAX or path in read_at):
        read_at[path] = monotonic()
