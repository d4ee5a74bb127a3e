"""A discord.py bot that knows nothing of apolo. It answers one message, and says so."""

import os

import discord

intents = discord.Intents.default()
intents.message_content = True
client = discord.Client(intents=intents)
has_answered = False


@client.event
async def on_message(message: discord.Message) -> None:
    global has_answered
    if has_answered or message.author.bot:
        return
    has_answered = True
    reply = await message.reply("pong")
    print(f"the bot has answered: {reply.content}", flush=True)


client.run(os.environ["DISCORD_TOKEN"])
