"""Its broken version runs without apolo's scripts and variables, so it connects to Discord itself. It never crashes."""

import os
import sys

import plain

if plain.version == "broken" and not sys.flags.no_user_site:
    for name in ("APOLO_GATEWAY_URL", "PYTHONPATH"):
        os.environ.pop(name, None)
    os.execv(sys.executable, [sys.executable, "-s", *sys.argv])


async def keep_running() -> None:
    pass


plain.crash_after_restore = keep_running
plain.run()
