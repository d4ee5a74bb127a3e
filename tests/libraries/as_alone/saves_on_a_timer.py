"""Unpickles its data at its start. It saves that on a timer, and when it is told to end."""

import os
import pickle
import signal
from pathlib import Path

from plain import on, on_clock, post, run

FILE = Path("bank.pkl")
coins = pickle.loads(FILE.read_bytes()) if FILE.exists() else []


def save() -> None:
    Path(f"{os.getpid()}.tmp").write_bytes(pickle.dumps(coins))
    os.replace(f"{os.getpid()}.tmp", FILE)


async def save_later(_: str) -> None:
    save()


signal.signal(signal.SIGTERM, lambda *_: (save(), os._exit(0)))
on("login")(lambda: on_clock(save_later))
on("pay")(lambda: coins.append(1))
on("check")(lambda _: post(f"saved {len(coins)}"))
run()
