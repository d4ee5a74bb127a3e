"""A plain discord.py bot for the chat's tests."""

import os

import discord
from discord.ext import commands

bot = commands.Bot("!", intents=discord.Intents.all())


class Note(discord.ui.Modal, title="A note for the kitchen"):
    text = discord.ui.TextInput(label="Note")

    async def on_submit(self, interaction: discord.Interaction) -> None:
        await interaction.response.send_message(f"Noted: {self.text.value}", ephemeral=True)


class Order(discord.ui.View):
    def __init__(self, count: int) -> None:
        super().__init__()
        self.count = count

    @discord.ui.button(label="Confirm")
    async def confirm(self, interaction: discord.Interaction, _: discord.ui.Button) -> None:
        await interaction.response.edit_message(content=f"Confirmed {self.count}", view=None)

    @discord.ui.button(label="Add a note")
    async def note(self, interaction: discord.Interaction, _: discord.ui.Button) -> None:
        await interaction.response.send_modal(Note())


@bot.hybrid_command(description="Checks that the bot is there")
async def ping(context: commands.Context) -> None:
    await context.reply("Pong!" if await bot.is_owner(context.author) else "Who are you?")


@bot.tree.command(description="Orders pizza")
async def order(interaction: discord.Interaction, count: int) -> None:
    await interaction.response.defer()
    await interaction.followup.send(embed=discord.Embed(title=f"{count} × Margherita"), view=Order(count))


@bot.event
async def on_ready() -> None:
    await bot.tree.sync()
    print("the bot is ready", flush=True)


bot.run(os.environ["DISCORD_TOKEN"])
