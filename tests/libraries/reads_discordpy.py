"""A discord.py bot that reads events and does nothing, for `cargo bench --bench figures -- --only libraries`."""

import os

import discord
import yarl

discord.http.Route.BASE = os.environ["DISCORD_API"]
discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(os.environ["DISCORD_GATEWAY"])

client = discord.AutoShardedClient(intents=discord.Intents.default(), heartbeat_timeout=600)


@client.event
async def before_identify_hook(_shard, *, initial=False):
    """The recording has no limit on identifies, so no shard waits 5 s for the one before it."""


@client.event
async def on_message(_message):
    pass


client.run(os.environ["DISCORD_TOKEN"])
