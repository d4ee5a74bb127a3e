"""A bot whose ready listener fails as the argument says."""

import os
import sys
from pathlib import Path

if sys.argv[1] == "hikari":
    import hikari

    async def on_started(_):
        __import__("no_such_module")

    bot = hikari.GatewayBot(os.environ["BOTS_OWN_TOKEN"], banner=None)
    bot.subscribe(hikari.StartedEvent, on_started)
    bot.run(shard_count=1, check_for_updates=False)
else:
    import discord
    from discord.ext import commands

    bot = commands.Bot("!", intents=discord.Intents.none(), guild_ready_timeout=0.1)

    @bot.event
    async def on_ready():
        if sys.argv[1] == "cog":
            Path("cog.py").write_text("import no_such_module")
            sys.path.append(".")
            await bot.load_extension("cog")
        await bot.get_channel(1).send("online")

    bot.run(os.environ["BOTS_OWN_TOKEN"])
