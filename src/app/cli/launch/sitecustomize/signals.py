"""Reports the signal at which this process ends in order. See `supervise/recipients.rs`."""

from __future__ import annotations

import os

from .reports import report_of_process, report_value, reported
from .wrappers import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

is_following_signals = False
# Whether the main thread has ended, and Python waits for the others.
is_joining_threads = False


def report_bot_process() -> None:
    """This process has logged in. So it gets its signal ahead of wrappers such as uv."""
    global is_following_signals
    if not is_following_signals:
        is_following_signals = True
        follow_signal_handlers()
        follow_main_thread()
    report_of_process(f"bot-{os.getpid()}")
    report_handled_signal()


def follow_signal_handlers() -> None:
    """`signal.signal` and the event loops all end in `_signal`, however they were imported."""
    native: Any = __import__("_signal")
    install = native.signal

    @replaces(native, "signal")
    def install_and_report(number: Any, handler: Any) -> Any:
        previous = install(number, handler)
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

    # A fork keeps the hooks, but may never log in.
    if f"bot-{os.getpid()}" not in reported:
        return
    if callable(getsignal(SIGTERM)):
        handled = "SIGTERM"
    elif is_joining_threads:
        handled = "threads"
    elif callable(getsignal(SIGINT)):
        handled = "SIGINT"
    else:
        # A shell starts its background jobs with SIGINT ignored.
        handled = "SIGTERM"
    report_value(f"handles-{os.getpid()}", handled)
