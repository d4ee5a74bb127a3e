"""Sends REST requests with discord.py at a steady rate, for as long as the file GO exists."""

import asyncio
import logging
import os
import time
from pathlib import Path

import aiohttp
import discord

from report import TOKEN, URL, say

# More requests than this would only wait in the process.
OPEN_MAX = 300

GO = Path(os.environ["GO"])
PER_SECOND = float(os.environ["PER_SECOND"])
FIRST_CHANNEL, STEP = int(os.environ["FIRST_CHANNEL"]), int(os.environ["STEP"])

discord.http.Route.BASE = f"{URL}/api/v10"
logging.getLogger("discord").setLevel(logging.ERROR)
client = discord.Client(intents=discord.Intents.none())
answered, failed = [], []


def may_go():
    return GO.exists()


async def send(channel):
    try:
        await client.get_partial_messageable(channel).typing()
        answered.append(channel)
    except (discord.HTTPException, aiohttp.ClientError):
        failed.append(channel)


async def main():
    async with client:
        await client.login(TOKEN)
        say("ready")
        tasks, nth, began = set(), 0, None
        while may_go() or began is None:
            began = began or (time.monotonic() if may_go() else None)
            while began and nth < (time.monotonic() - began) * PER_SECOND:
                if len(tasks) < OPEN_MAX:
                    task = asyncio.create_task(send(FIRST_CHANNEL + nth * STEP))
                    tasks.add(task)
                    task.add_done_callback(tasks.discard)
                nth += 1
            await asyncio.sleep(0.005)
        await asyncio.gather(*tasks)
        say("done", answered=answered, failed=len(failed))


asyncio.run(main())
