"""In a deploy, halts the new process at a file or port of the old one."""

from __future__ import annotations

import os
import sys

from .reports import report_of_process

# The paths and ports that a deploy's old process holds.
reserved: list[str] = []


def halt_at(path_or_port: object) -> None:
    """At a file or port of the old process, this one has shown that it can start. It waits until apolo kills it."""
    if str(path_or_port) not in reserved:
        return
    from threading import Event, current_thread

    # A bot that saves on its way out, in `atexit`, has shown the opposite.
    if hasattr(sys, "last_value") or not current_thread().is_alive():
        os._exit(1)
    report_of_process("halted")
    Event().wait()
