"""Saves in `cog_unload`, which takes a while. Its arguments are further habits."""

import asyncio
import atexit
import multiprocessing
import os
import signal
import sys
import threading
import time

import discord
from discord.ext import commands

HABITS = sys.argv[1:]
SAVE_SECONDS = 0.5
# Longer than apolo lets other threads outlast the main one.
EXIT_SECONDS = 3


def report(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def capture_signals() -> None:
    """As uvicorn does: takes both signals, and raises each again for the handler that it has replaced."""

    def pass_on(number: int, _frame: object) -> None:
        signal.signal(number, replaced[number])
        signal.raise_signal(number)

    replaced = {number: signal.signal(number, pass_on) for number in (signal.SIGINT, signal.SIGTERM)}


class Coins(commands.Cog):
    async def cog_unload(self) -> None:
        report("step unload")
        await asyncio.sleep(SAVE_SECONDS)
        report("step saved")


class Bot(commands.Bot):
    async def setup_hook(self) -> None:
        await self.add_cog(Coins())

    async def on_ready(self) -> None:
        if "handles-sigterm" in HABITS:
            self.loop.add_signal_handler(signal.SIGTERM, self.terminate)
        if "sets-sigterm" in HABITS:
            signal.signal(signal.SIGTERM, lambda *_: self.loop.call_soon_threadsafe(self.terminate))
        if "logs-sigterm" in HABITS:
            signal.signal(signal.SIGTERM, lambda *_: report("step logged"))
        if "web-server" in HABITS:
            capture_signals()
        report(f"ready {os.getpid()}")

    def terminate(self) -> None:
        report("step SIGTERM")
        self.closing = asyncio.create_task(self.close())


def work() -> None:
    try:
        signal.pause()
    except KeyboardInterrupt:
        report("flushed at SIGINT")


def clean_up() -> None:
    time.sleep(EXIT_SECONDS)
    report("step atexit")


if "keep-alive-thread" in HABITS:
    threading.Thread(target=threading.Event().wait).start()
if "keep-alive-process" in HABITS:
    multiprocessing.get_context("fork").Process(target=work).start()
if "slow-atexit" in HABITS:
    atexit.register(clean_up)
bot = Bot("!", intents=discord.Intents(guilds=True), guild_ready_timeout=0.1)
bot.run(os.environ["DISCORD_TOKEN"], log_handler=None)
