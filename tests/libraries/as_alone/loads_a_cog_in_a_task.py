"""Loads a cog in a task that `on_ready` creates. In the broken version, that cog imports a missing module."""

import asyncio
from pathlib import Path

import plain

imports = "import not_installed\n" if plain.version == "broken" else ""
Path("cog.py").write_text(f"{imports}async def setup(bot): pass\n")
plain.on("ready")(lambda: plain.loops.append(asyncio.create_task(plain.bot.load_extension("cog"))))
plain.run()
