"""A plain discord.py bot with the commands of `held.mjs`."""

import io
import os

import discord

from held_habits import report, start_slowly

client = discord.Client(intents=discord.Intents(guilds=True))


class Counter(discord.ui.View):
    @discord.ui.button(label="count", custom_id="count")
    async def count(self, interaction: discord.Interaction, _: discord.ui.Button) -> None:
        await interaction.response.edit_message(content="1")


class Layout(discord.ui.LayoutView):
    text = discord.ui.TextDisplay("secret")


class Form(discord.ui.Modal, title="Form"):
    text = discord.ui.TextInput(label="Text")


async def answer(name: str, it: discord.Interaction) -> None:
    reply, file = it.response.send_message, discord.File(io.BytesIO(b"abc"), "a.txt")
    match name:
        case "public":
            await reply("hello")
        case "private":
            await reply("secret", ephemeral=True)
        case "later":
            await it.response.defer()
            await it.edit_original_response(content="hello")
            await it.followup.send("secret", ephemeral=True)
        case "hidden":
            await it.response.defer(ephemeral=True)
            await it.followup.send("secret")
            await it.followup.send("hello")
        case "fetch":
            await reply("one")
            await it.edit_original_response(content=f"{(await it.original_response()).content} two")
        case "delete":
            await reply("gone")
            await it.delete_original_response()
            await it.followup.send("hello")
        case "upload":
            await reply("hello", file=file)
        case "stash":
            await reply("secret", file=file, ephemeral=True)
        case "layout":
            await reply(view=Layout(), ephemeral=True)
        case "counter":
            await reply("0", view=Counter())
        case "form":
            await it.response.send_modal(Form())
        case "menu":
            view = discord.ui.View()
            for button in ["update", "whisper", "buy"]:
                view.add_item(discord.ui.Button(label=button, custom_id=button))
            await reply("menu", view=view)
        case "update":
            await it.response.edit_message(content=f"updated {it.id}")
        case "whisper":
            await it.response.defer(ephemeral=True, thinking=True)
            await it.edit_original_response(content="secret")
        case "buy":
            await reply("bought")


@client.event
async def on_ready() -> None:
    report(f"ready {os.getpid()}")


@client.event
async def on_interaction(it: discord.Interaction) -> None:
    report(f"began {it.id}")
    try:
        await answer(it.data.get("name") or it.data["custom_id"], it)
        report(f"finished {it.id}")
    except Exception as error:
        report(f"failed {it.id}: {error!r}")


start_slowly()
client.run(os.environ["BOTS_OWN_TOKEN"])
