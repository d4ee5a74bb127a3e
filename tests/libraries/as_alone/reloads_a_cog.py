"""Has a command that fetches new code and reloads a cog, without a restart."""

import sys
from pathlib import Path

import plain

COG = "async def setup(bot): bot.greeting = {!r}\n"
sys.dont_write_bytecode = True
if not Path("cog.py").exists():
    Path("cog.py").write_text(COG.format("hello"))


@plain.on("before")
async def update(act: str) -> None:
    Path("cog.py").write_text(COG.format(act))
    await plain.bot.reload_extension("cog")


plain.on("login")(lambda: plain.bot.load_extension("cog"))
plain.on("check")(lambda _: plain.post(f"due greeting {plain.bot.greeting}"))
plain.run()
