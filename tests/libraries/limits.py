"""Runs the JOB for each of the IDS concurrently, and reports how long that took and how many have failed."""

import asyncio
import json
import os
import time
from collections.abc import Awaitable, Iterable

import discord
import hikari

from report import TOKEN, URL, say

IDS = [int(each) for each in json.loads(os.environ["IDS"])]


async def measure(calls: Iterable[Awaitable[object]]) -> None:
    began = time.monotonic()
    results = await asyncio.gather(*calls, return_exceptions=True)
    errors = [repr(result) for result in results if isinstance(result, BaseException)]
    say("done", seconds=time.monotonic() - began, errors=errors)


async def sync_commands() -> None:
    discord.http.Route.BASE = f"{URL}/api/v10"
    async with discord.Client(intents=discord.Intents.none()) as client:
        tree = discord.app_commands.CommandTree(client)

        async def sync(nth: int, guild: int) -> None:
            # discord.py does not keep the global limit. All at once, some would fail even without a node.
            await asyncio.sleep(nth / 30)
            await tree.sync(guild=discord.Object(guild))

        await client.login(TOKEN)
        await measure(sync(nth, guild) for nth, guild in enumerate(IDS))


async def fetch_users() -> None:
    app = hikari.RESTApp(url=f"{URL}/api/v10")
    await app.start()
    async with app.acquire(TOKEN, hikari.TokenType.BOT) as rest:
        await measure(rest.fetch_user(user) for user in IDS)
    await app.close()


asyncio.run({"sync_commands": sync_commands, "fetch_users": fetch_users}[os.environ["JOB"]]())
