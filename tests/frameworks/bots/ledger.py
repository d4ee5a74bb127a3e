"""`python ledger.py [ENDING]` writes each message into a ledger. Every second one is a `!restart` with this ending."""

import os
import sys
from pathlib import Path

import discord
import yarl
from discord.ext import commands

if api := os.environ.get("DIRECT_API"):
    discord.http.Route.BASE = f"{api}/v10"
    discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(os.environ["DIRECT_GATEWAY"])

LEDGER = Path.home() / "ledger"
kind = commands.AutoShardedBot if "IS_SHARDED" in os.environ else commands.Bot
bot = kind("!", intents=discord.Intents.default(), guild_ready_timeout=0.1)


async def end(how: str) -> None:
    if how == "close":
        await bot.close()
    elif how == "exit":
        sys.exit(1)
    elif how == "execv":
        os.execv(sys.executable, [sys.executable, "-c", ""])
    elif how == "caught":
        try:
            raise RuntimeError("a bug")
        except RuntimeError:
            sys.exit(1)


@bot.event
async def on_ready() -> None:
    shards = ",".join(map(str, getattr(bot, "shards", [bot.shard_id or 0])))
    print(f"the bot is ready with {shards}/{bot.shard_count or 1}", flush=True)


@bot.event
async def on_message(message: discord.Message) -> None:
    with LEDGER.open("a") as ledger:
        print(message.id, file=ledger)
    if list(dict.fromkeys(LEDGER.read_text().split())).index(str(message.id)) % 2:
        await end(sys.argv[-1])


bot.run(os.environ["DISCORD_TOKEN"])
