"""Reports the files that the bot holds: it has read them, and replaces them. See `supervise/reports.rs`.

The first use of a file decides. If the process writes a file before it has read it or looked for it, it finds only its
own data there later.
"""

from __future__ import annotations

import os

from .reports import has_bot_connected, list_file

# The most files of each kind that a process remembers. A bot reads its data early.
FILES_MAX = 10_000

# The files that it has read, or has looked for in vain.
read_files: set[str] = set()
# The files that it has created, and whether it has done so by appending.
created_files: dict[str, bool] = {}
# The files that it has held before the bot's login. A build does that too, but never logs in.
held_early: set[str] = set()


def note_reading(path: str) -> None:
    # Many bots append nothing to their file, so that they can read it at their first start.
    if created_files.get(path) and os.path.lexists(path) and os.path.getsize(path) == 0:
        del created_files[path]
    if path not in created_files and len(read_files) < FILES_MAX:
        read_files.add(path)


def note_appending(path: str) -> None:
    if path not in read_files and not os.path.lexists(path):
        note_creation(path, is_appended=True)


def note_updating(path: str) -> None:
    """The file is opened for reading and writing. Only a bot that knows it already is likely to save."""
    if path in read_files:
        note_replacing(path)
    else:
        note_reading(path)


def note_replacing(path: str) -> None:
    if path not in read_files:
        note_creation(path, is_appended=False)
    # A missing file that is written before the login gets defaults, such as settings.
    elif has_bot_connected() or os.path.lexists(path):
        list_file("replaces", path)
        hold(path)


def note_removing(path: str) -> None:
    if path not in created_files and os.path.lexists(path):
        list_file("replaces", path)
        if path in read_files:
            hold(path)


def note_renaming(path: str, target: str) -> None:
    note_removing(path)
    # Otherwise, the target has earlier data, which the bot may still read.
    if path in created_files or target in read_files:
        note_replacing(target)


def note_creation(path: str, is_appended: bool) -> None:
    if len(created_files) >= FILES_MAX:
        del created_files[next(iter(created_files))]
    created_files[path] = is_appended


def hold(path: str) -> None:
    if has_bot_connected():
        list_file("held", path)
    else:
        held_early.add(path)


def note_login() -> None:
    """This process logs in, so its earlier saves count."""
    for path in held_early.copy():
        list_file("held", path)
    held_early.clear()
