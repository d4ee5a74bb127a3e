"""The habit `proxy` of `careless.mjs`, in discord.py."""

import os
import time

import discord
import yarl

time.sleep(int(os.environ["START"]))
discord.http.Route.BASE = os.environ["DISCORD_API"]
discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(os.environ["APOLO_GATEWAY_URL"]).with_scheme("ws")

client = discord.Client(intents=discord.Intents(guilds=True))


@client.event
async def on_ready() -> None:
    print(f"ready {os.getpid()}", flush=True)


@client.event
async def on_interaction(command: discord.Interaction) -> None:
    print(f"began {command.id}", flush=True)
    await command.response.send_message("hello")
    print(f"finished {os.getpid()}", flush=True)


client.run(os.environ["BOTS_OWN_TOKEN"], log_level="WARNING")
