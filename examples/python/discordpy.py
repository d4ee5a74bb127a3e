"""Answers "!ping" with discord.py's REST client. Events come from apolo, and REST calls go through it.

pip install discord.py ./clients/python; DISCORD_TOKEN=… APOLO_BOT_TOKEN=… python discordpy.py, beside `apolo run`.
"""

import asyncio
import os
import signal

import discord

import apolo_client

discord.http.Route.BASE = os.environ.get("DISCORD_REST_API", "http://127.0.0.1:7420/api") + "/v10"
client = discord.Client(intents=discord.Intents.none())  # for REST only: it never connects to the gateway


async def message_create(message, event):
    if message["content"] == "!ping":
        await client.get_partial_messageable(int(message["channel_id"])).send(f"pong from shard {event.shard}")
        print("answered", message["id"], flush=True)


async def main():
    async with client, await apolo_client.connect() as apolo:
        await client.login(os.environ["DISCORD_TOKEN"])
        # An event counts as handled when its handler has returned.
        await apolo.subscribe({"MESSAGE_CREATE": message_create})
        # Kubernetes stops a sidecar after its node: the bot ends once its connection has ended.
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, apolo.stop_reconnecting)
        await apolo.wait_closed()


asyncio.run(main())
