"""A plain bot that answers every message. It hangs after SIGUSR2.

Files in its folder give it the habits `broken`, `busy`, `stuck`, `slow` and `fragile`, as in `answers.mjs`.
"""

import asyncio
import os
import signal
import sys
import threading
import time
from pathlib import Path


def seconds(habit: str) -> float | None:
    try:
        return float(Path(habit).read_text() or 0)
    except FileNotFoundError:
        return None


def report(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


if (takes := seconds("broken")) is not None:
    time.sleep(takes)
    raise RuntimeError("this version is broken")
signal.signal(signal.SIGUSR2, lambda *_: threading.Event().wait(seconds("busy")))
if seconds("stuck") is not None:
    os.remove("stuck")
    threading.Event().wait()
time.sleep(seconds("slow") or 0)
crashes_after = seconds("fragile")

import discord  # noqa: E402

client = discord.Client(intents=discord.Intents(guilds=True, guild_messages=True, message_content=True))


@client.event
async def on_ready() -> None:
    report(f"ready {os.getpid()}")
    if crashes_after is not None:
        await asyncio.sleep(crashes_after)
        signal.raise_signal(signal.SIGKILL)


@client.event
async def on_message(message: discord.Message) -> None:
    if message.author == client.user:
        return
    # apolo counts an event as handled after a second, even if its handler still waits.
    waits = asyncio.get_running_loop().call_later(0.8, report, f"waiting {message.id}")
    try:
        await message.channel.send("pong")
        report(f"answered {message.id}")
    except Exception as error:
        report(f"failed {message.id}: {error}")
    waits.cancel()


client.run(os.environ["BOTS_OWN_TOKEN"])
