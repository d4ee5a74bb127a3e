"""Starts a dashboard with `multiprocessing`. It logs in after the bot, with fewer intents."""

import multiprocessing
import os

import discord
from plain import on, run

forks = multiprocessing.get_context("fork")
is_bot_ready = forks.Event()


def dashboard() -> None:
    is_bot_ready.wait()
    discord.Client(intents=discord.Intents(guilds=True)).run(os.environ["DISCORD_TOKEN"], log_handler=None)


forks.Process(target=dashboard, daemon=True).start()
on("ready")(is_bot_ready.set)
run()
