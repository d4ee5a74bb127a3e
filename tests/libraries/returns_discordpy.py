"""A discord.py bot that notes each shard's first message, for `cargo bench --bench figures -- --only comeback`.

Its arguments are the file for the notes, and the number of shards. Without apolo, the API's and the gateway's address
follow.
"""

import os
import sys

import discord
import yarl

_, notes, shards, *direct = sys.argv
if direct:
    discord.http.Route.BASE = direct[0]
    discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(direct[1])

client = discord.AutoShardedClient(intents=discord.Intents.default(), shard_count=int(shards))
served = set()


@client.event
async def on_message(message):
    if message.guild and message.guild.shard_id not in served:
        served.add(message.guild.shard_id)
        with open(notes, "a") as file:
            file.write(f"{os.environ.get('POD_NAME', 'alone')} {os.getpid()} {message.guild.shard_id}\n")


client.run(os.environ["DISCORD_TOKEN"])
