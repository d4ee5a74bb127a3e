"""Has a function that logs in with a new client, posts and logs out. It calls that three times."""

import os

import discord
from plain import HOME, on, run


async def announce(text: str) -> None:
    client = discord.Client(intents=discord.Intents(guilds=True), guild_ready_timeout=0.2)

    @client.event
    async def on_ready() -> None:
        await client.get_partial_messageable(HOME + 2).send(text)
        await client.close()

    await client.start(os.environ["DISCORD_TOKEN"])


@on("after")
async def announce_news(act: str) -> None:
    for number in range(3 if act == "deploy" else 0):
        await announce(f"due news {number}")


run()
