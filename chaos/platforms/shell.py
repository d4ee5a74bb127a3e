"""Runs programs, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent


class Failure(Exception):
    """A command has failed, or a promise does not hold."""


def run(command: str, stdin: str = "", shown: str = "") -> str:
    """Runs a line of bash, and returns its output."""
    done = subprocess.run(["bash", "-ec", command], input=stdin, capture_output=True, text=True, check=False)
    require(done.returncode == 0, f"{shown or command}\n{done.stdout}{done.stderr}")
    return done.stdout


def start(command: str, log: Path) -> subprocess.Popen[bytes]:
    with log.open("a") as file:
        return subprocess.Popen(["bash", "-ec", command], stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def require(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failure(otherwise)


def until(what: str, condition: Callable[[], object], seconds: float = 180) -> None:
    """Waits for a true value. A command that fails counts as false."""
    end, last, pause = time.monotonic() + seconds, "", 0.25
    while time.monotonic() < end:
        try:
            if condition():
                return
        except (Failure, OSError) as error:
            last = f"\n{error}"
        time.sleep(pause)
        # Asking costs processor time, which the machines need.
        pause = min(pause * 2, 3)
    raise Failure(f"not within {seconds} s: {what}{last}")
