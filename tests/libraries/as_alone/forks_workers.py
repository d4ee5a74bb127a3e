"""Loads a large table, and later forks four workers that share it."""

import multiprocessing
import signal

from plain import age, on, post, run

table = b"x" * (100 << 20)


@on("after")
async def work(act: str) -> None:
    if act != "restart":
        return
    # `--bot-memory` renews only a process that has been below the limit after 30 s, and then above it for 10 s.
    await age(42)
    for _ in range(4):
        multiprocessing.get_context("fork").Process(target=signal.pause, daemon=True).start()
    await age(68)


on("ready")(lambda: post("notice online"))
run()
