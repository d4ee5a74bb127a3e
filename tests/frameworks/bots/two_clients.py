"""A bot whose ready listener waits for a thread, in which another client logs in and out."""

import asyncio
import os

import discord


def client_with(listener):
    client = discord.Client(intents=discord.Intents.none(), guild_ready_timeout=0.1)

    @client.event
    async def on_ready():
        await listener(client)

    return client


async def post(_):
    await asyncio.to_thread(client_with(discord.Client.close).run, os.environ["BOTS_OWN_TOKEN"], log_handler=None)
    print("posted", flush=True)
    await asyncio.sleep(1)


client_with(post).run(os.environ["BOTS_OWN_TOKEN"])
