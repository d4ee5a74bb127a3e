"""Reports the signal at which this process ends in order. See `supervise/recipients.rs`."""

from __future__ import annotations

import os

from .reports import report_of_process, report_value, reported
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

is_following_main_thread = False
# Whether the present handler of SIGTERM has replaced another one.
has_earlier_sigterm_handler = False
# Whether the main thread has ended, and Python waits for the others.
is_joining_threads = False


def report_bot_process() -> None:
    """This process has logged in. So it gets its signal ahead of wrappers such as uv."""
    global is_following_main_thread
    if not is_following_main_thread:
        is_following_main_thread = True
        follow_main_thread()
    report_of_process(f"bot-{os.getpid()}")
    report_handled_signal()


def follow_signal_handlers() -> None:
    """`signal.signal` and the event loops all end in `_signal`, however they were imported."""
    native: Any = __import__("_signal")
    install = native.signal

    @replaces(native, "signal")
    def install_and_report(number: Any, handler: Any) -> Any:
        global has_earlier_sigterm_handler
        previous = install(number, handler)
        if number == native.SIGTERM:
            has_earlier_sigterm_handler = callable(previous)
        if number in (native.SIGINT, native.SIGTERM):
            report_handled_signal()
        return previous


def follow_main_thread() -> None:
    """Python calls `_shutdown` after the main thread, and runs the `atexit` functions only once that has returned."""
    threading: Any = __import__("threading")
    join = threading._shutdown

    @replaces(threading, "_shutdown")
    def join_and_report() -> None:
        global is_joining_threads
        try:
            is_joining_threads = True
            report_handled_signal()
            join()
        finally:
            is_joining_threads = False
            report_handled_signal()


def report_handled_signal() -> None:
    from signal import SIGINT, SIGTERM, getsignal

    # A library such as uvicorn takes both signals, and afterwards passes each on to the handler that it has replaced.
    is_shared = getsignal(SIGTERM) == getsignal(SIGINT)
    if callable(getsignal(SIGTERM)) and (has_earlier_sigterm_handler or not is_shared):
        handled = "SIGTERM"
    elif f"bot-{os.getpid()}" not in reported:
        # A worker of the bot gets the bot's signal, and a wrapper gets its own after the bot's end.
        handled = ""
    elif is_joining_threads:
        handled = "threads"
    elif callable(getsignal(SIGINT)):
        handled = "SIGINT"
    else:
        # A shell starts its background jobs with SIGINT ignored.
        handled = "SIGTERM"
    report_value(f"handles-{os.getpid()}", handled)
    differ = callable(getsignal(SIGTERM)) and callable(getsignal(SIGINT)) and not is_shared
    report_value(f"differs-{os.getpid()}", "yes" if differ else "")
