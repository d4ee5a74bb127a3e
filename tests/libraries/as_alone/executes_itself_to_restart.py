"""Its restart command replaces the process with `os.execv`."""

import os
import sys

from plain import on, post, run


@on("end")
async def restart(_: str) -> None:
    await post("due restarting")
    os.execv(sys.executable, [sys.executable, *sys.argv])


run()
