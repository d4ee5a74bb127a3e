"""A plain bot that answers every message. It hangs after SIGUSR2."""

import os
import signal
import threading

import discord

signal.signal(signal.SIGUSR2, lambda *_: threading.Event().wait())

client = discord.Client(intents=discord.Intents(guilds=True, guild_messages=True, message_content=True))


@client.event
async def on_ready() -> None:
    print(f"ready {os.getpid()}", flush=True)


@client.event
async def on_message(message: discord.Message) -> None:
    if message.author != client.user:
        await message.channel.send("pong")
        print(f"answered {message.id}", flush=True)


client.run(os.environ["BOTS_OWN_TOKEN"])
