"""Has a loop whose turn falls into the trial of a deploy's new process."""

import asyncio

from plain import on, on_clock, post, run


async def remind(now: str) -> None:
    if now == "deploy ready":
        await asyncio.sleep(3)
        await post("due reminder")


on("ready")(lambda: on_clock(remind))
run()
