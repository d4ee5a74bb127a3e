"""Loads a cog in `on_ready`. In the broken version, that cog imports a module that is not installed."""

from pathlib import Path

import plain

imports = "import not_installed\n" if plain.version == "broken" else ""
Path("cog.py").write_text(f"{imports}async def setup(bot): pass\n")
plain.on("ready")(lambda: "cog" in plain.bot.extensions or plain.bot.load_extension("cog"))
plain.run()
