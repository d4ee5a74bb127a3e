import os

import discord

client = discord.Client(intents=discord.Intents.default())


@client.event
async def on_ready():
    print("the bot is ready", flush=True)


@client.event
async def on_message(message):
    if message.author != client.user:
        print("an answer begins", flush=True)
        await message.channel.send(f"read {message.id}")
        print("an answer has ended", flush=True)


client.run(os.environ["DISCORD_TOKEN"])
