"""The slow start and the slow end of the bots that are like `held.mjs`."""

import os
import signal
import time
from pathlib import Path


def report(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def end(*_: object) -> None:
    report(f"ending {os.getpid()}")
    time.sleep(3)
    os._exit(0)


def start_slowly() -> None:
    slow = Path(os.environ["SLOW"])
    time.sleep(float(slow.read_text()) if slow.exists() else 0)
    signal.signal(signal.SIGTERM, end)
