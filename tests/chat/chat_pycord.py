"""A plain py-cord bot for the chat's tests. It has its own folder, because its package has the name of discord.py's."""

import os

import discord
from discord.ext import commands

bot = commands.Bot("!", intents=discord.Intents.all())


class Note(discord.ui.Modal):
    async def callback(self, interaction: discord.Interaction) -> None:
        await interaction.response.send_message(f"Noted: {self.children[0].value}", ephemeral=True)


class Order(discord.ui.View):
    def __init__(self, count: int) -> None:
        super().__init__()
        self.count = count

    @discord.ui.button(label="Confirm")
    async def confirm(self, _: discord.ui.Button, interaction: discord.Interaction) -> None:
        await interaction.response.edit_message(content=f"Confirmed {self.count}", view=None)

    @discord.ui.button(label="Add a note")
    async def note(self, _: discord.ui.Button, interaction: discord.Interaction) -> None:
        await interaction.response.send_modal(Note(discord.ui.InputText(label="Note"), title="A note for the kitchen"))


@bot.command(name="ping")
@commands.is_owner()
async def prefixed(context: commands.Context) -> None:
    await context.reply("Pong!")


@bot.slash_command(description="Checks that the bot is there")
async def ping(context: discord.ApplicationContext) -> None:
    await context.respond("Pong!")


@bot.slash_command(description="Orders pizza")
async def order(context: discord.ApplicationContext, count: int) -> None:
    await context.respond(embed=discord.Embed(title=f"{count} × Margherita"), view=Order(count))


@bot.event
async def on_ready() -> None:
    print("the bot is ready", flush=True)


bot.run(os.environ["DISCORD_TOKEN"])
