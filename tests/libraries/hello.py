"""A small discord.py bot that does once what small bots do, says so, and ends."""

import os
import sys
import traceback

import discord
from discord import app_commands

discord.http.Route.BASE = os.environ["DISCORD_API"]

STEPS = {"looked around", "replied", "heard itself", "answered a command"}


class Bot(discord.AutoShardedClient):
    def __init__(self) -> None:
        intents = discord.Intents.default()
        intents.message_content = True
        super().__init__(intents=intents)
        self.tree = app_commands.CommandTree(self)
        self.replied = False

    async def done(self, step: str) -> None:
        if step not in STEPS:
            return
        STEPS.discard(step)
        print(step, flush=True)
        if not STEPS:
            await self.close()

    async def setup_hook(self) -> None:
        @self.tree.command(description="Answers")
        async def ping(interaction: discord.Interaction, whom: discord.User) -> None:
            if "answered a command" not in STEPS:
                return
            response = await interaction.response.send_message(f"pong, {whom.name}")
            assert response.resource.content == f"pong, {whom.name}"
            assert (await interaction.edit_original_response(content="pong")).content == "pong"
            assert (await interaction.original_response()).content == "pong"
            assert (await interaction.followup.send("ping?", wait=True)).content == "ping?"
            await self.done("answered a command")

        assert len(await self.tree.sync()) == 1

    async def on_ready(self) -> None:
        guild = await self.fetch_guild(self.guilds[0].id)
        channels = await guild.fetch_channels()
        channel = await self.fetch_channel(channels[0].id)
        assert channel.id == channels[0].id
        owner = await guild.fetch_member(guild.owner_id)
        user = await self.fetch_user(guild.owner_id)
        assert owner.name == user.name
        await user.send("hello")
        await self.done("looked around")

    async def on_message(self, message: discord.Message) -> None:
        if message.author == self.user:
            # If the edit arrives together with the message, discord.py applies it before this handler runs.
            if message.content in {"hello back", "hello again"}:
                await self.done("heard itself")
            return
        if self.replied or message.guild is None:
            return
        self.replied = True
        reply = await message.reply("hello back")
        assert reply.reference.message_id == message.id
        assert (await reply.edit(content="hello again")).content == "hello again"
        await message.add_reaction("👋")
        await reply.delete()
        await self.done("replied")

    async def on_error(self, *_: object) -> None:
        traceback.print_exc(file=sys.stdout)
        await self.close()


Bot().run(os.environ["DISCORD_TOKEN"])
